package sqldbtest

import (
	"database/sql"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/sqldb"
)

// An ownTable is a table of locks that a user or a restore has made.
type ownTable struct {
	t       *testing.T
	db      *sql.DB
	dialect sqldb.Dialect
	name    string
}

func eachOwnTable(t *testing.T, test func(*testing.T, ownTable)) {
	for name, source := range Sources(t) {
		if name == "cockroach" { // Its tables always have a primary key.
			continue
		}
		t.Run(name, func(t *testing.T) {
			db, dialect, err := Open(source)
			require.NoError(t, err)
			table := ownTable{t, db, dialect, uniqueName()}
			t.Cleanup(func() {
				execute(t, db, "DROP TABLE IF EXISTS "+table.name)
				db.Close()
			})
			test(t, table)
		})
	}
}

// recreate replaces the table by one without the usual key, but with more columns and constraints.
func (o ownTable) recreate(more string) {
	edit := strings.NewReplacer(" PRIMARY KEY", " NOT NULL", " WITHOUT ROWID", "", "NOT NULL)", "NOT NULL"+more+")")
	execute(o.t, o.db, "DROP TABLE IF EXISTS "+o.name, edit.Replace(sqldb.TableSQL(o.dialect, o.name)))
}

func (o ownTable) open() *sqldb.Provider {
	p, err := sqldb.New(o.db, o.dialect, &sqldb.Options{Table: o.name})
	require.NoError(o.t, err)
	o.t.Cleanup(func() { p.Close() })
	return p
}

func (o ownTable) count(where string) (n int) {
	require.NoError(o.t, o.db.QueryRow("SELECT count(*) FROM "+o.name+" WHERE "+where).Scan(&n))
	return n
}

// requireNoKey returns the statements that the error advises.
func requireNoKey(t *testing.T, err error) []string {
	t.Helper()
	require.ErrorContains(t, err, "no unique key")
	require.Equal(t, core.Misconfigured, core.Explain(err).Class)
	return strings.Split(core.Explain(err).Fix, "\n")[1:]
}

func TestTableWithoutItsKeyGrantsNothingUntilItIsRepaired(t *testing.T) {
	eachOwnTable(t, func(t *testing.T, table ownTable) {
		before := table.open()
		h := tryAcquire(t, before.NewLock("known"))
		require.NoError(t, core.WriteValue(t.Context(), h, "newest"))
		require.NoError(t, h.Release(t.Context()))
		require.NoError(t, before.Close())
		dump := uniqueName()
		execute(t, table.db, "CREATE TABLE "+dump+" AS SELECT * FROM "+table.name)
		table.recreate("")
		for _, version := range []string{"7", "version", "version"} {
			execute(t, table.db, "INSERT INTO "+table.name+" SELECT name, "+version+", value FROM "+dump)
		}
		execute(t, table.db, "DROP TABLE "+dump)

		rows := table.count("1 = 1")
		p := table.open()
		for _, name := range []string{"known", "new"} {
			_, err := p.NewLock(name).TryAcquire(t.Context())
			requireNoKey(t, err)
		}
		require.Equal(t, rows, table.count("1 = 1"), "a further row could keep a restore from adding the key")
		_, err := core.Check(t.Context(), p)
		require.NoError(t, p.Close())
		execute(t, table.db, requireNoKey(t, err)...)

		require.Zero(t, table.count("version = 7"))
		lock := table.open().NewLock("known")
		tryAcquire(t, lock)
		value, err := core.ReadValue(t.Context(), lock)
		require.NoError(t, err)
		require.Equal(t, "newest", value.Text)
	})
}

func TestRunningProviderNoticesThatTheKeyIsGone(t *testing.T) {
	eachOwnTable(t, func(t *testing.T, table ownTable) {
		store, err := sqldb.NewStore(table.db, table.dialect, &sqldb.Options{Table: table.name})
		require.NoError(t, err)
		defer store.Close()
		insert := func() error {
			_, _, err := store.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
			return err
		}
		require.NoError(t, insert())
		table.recreate("")
		if table.dialect == sqldb.MySQL { // Otherwise the next check comes after a minute.
			_, err := store.Examine(t.Context())
			requireNoKey(t, err)
		}
		execute(t, table.db, requireNoKey(t, insert())...)
		require.Zero(t, table.count("1 = 1"))
		require.NoError(t, insert())
	})
}

func TestAnyKeyThatKeepsNamesUniqueWorks(t *testing.T) {
	eachOwnTable(t, func(t *testing.T, table ownTable) {
		id := map[sqldb.Dialect]string{
			sqldb.PostgreSQL: ", id serial PRIMARY KEY", sqldb.MySQL: ", id int AUTO_INCREMENT PRIMARY KEY", sqldb.SQLite: ", id INTEGER PRIMARY KEY",
		}[table.dialect]
		for keys, works := range map[string]bool{
			id + ", UNIQUE (name)": true,
			", tenant int NOT NULL DEFAULT 1, PRIMARY KEY (tenant, name)": true,
			id:                              false,
			id + ", UNIQUE (name, id)":      false,
			", PRIMARY KEY (name, version)": false,

			", created timestamp DEFAULT CURRENT_TIMESTAMP, PRIMARY KEY (name, created)":                      false,
			", created timestamp DEFAULT CURRENT_TIMESTAMP, tenant int DEFAULT 1, PRIMARY KEY (tenant, name)": true,
		} {
			table.recreate(keys)
			p := table.open()
			if err := lockOnce(t.Context(), p); works {
				require.NoError(t, err, keys)
			} else {
				requireNoKey(t, err)
			}
			require.NoError(t, p.Close())
			require.Zero(t, table.count("version < 3"), "the rows of the trial")
		}
	})
}

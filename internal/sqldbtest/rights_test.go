package sqldbtest

import (
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/sqldb"
)

func execute(t *testing.T, db *sql.DB, statements ...string) {
	t.Helper()
	for _, text := range statements {
		_, err := db.Exec(text)
		require.NoError(t, err, text)
	}
}

// in returns a provider whose table is in a schema.
func in(t *testing.T, source, table string) (*sql.DB, *sqldb.Provider) {
	t.Helper()
	db, dialect, err := Open(source)
	require.NoError(t, err)
	p, err := sqldb.New(db, dialect, &sqldb.Options{Table: table, CloseDB: true})
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return db, p
}

// The table may be in a schema, which MySQL calls a database. A login that lacks rights to it is told
// which ones, and those are enough.
func TestSchemaAndRights(t *testing.T) {
	for name, source := range Sources(t.TempDir()) {
		t.Run(name, func(t *testing.T) {
			schema := "distlock_" + strings.ToLower(rand.Text()[:16]) // A login of MySQL has 32 characters at most.
			login, table := schema, schema+".locks"
			if name == "sqlite" {
				table = "main.locks"
			}
			db, p := in(t, source, table)
			if name != "sqlite" {
				_, err := p.NewLock("a").TryAcquire(t.Context())
				require.ErrorIs(t, err, errors.ErrUnsupported)
				execute(t, db, "CREATE SCHEMA "+schema)
			}
			h, err := p.NewLock("a").TryAcquire(t.Context())
			require.NoError(t, err)
			all, err := p.List(t.Context(), "")
			require.NoError(t, err)
			require.Len(t, all, 1)
			require.NoError(t, h.Release(t.Context()))

			var grants []string
			switch name {
			case "mariadb":
				execute(t, db, "CREATE USER "+login+"@'127.0.0.1'", "GRANT SELECT ON "+table+" TO "+login+"@'127.0.0.1'")
				grants = []string{"GRANT SELECT, INSERT, UPDATE, DELETE ON " + table + " TO " + login + "@'127.0.0.1'"}
				// Only MariaDB lets everybody into the database test.
				source = strings.NewReplacer("root@", login+"@", ")/test", ")/"+schema).Replace(source)
			case "postgres":
				execute(t, db, "CREATE ROLE "+login+" LOGIN", "GRANT SELECT ON "+table+" TO "+login)
				grants = []string{"GRANT USAGE ON SCHEMA " + schema + " TO " + login, "GRANT SELECT, INSERT, UPDATE, DELETE ON " + table + " TO " + login}
				source = strings.Replace(source, "postgres@", login+"@", 1)
			default: // SQLite has no logins, and a pooler needs a list of them.
				return
			}
			_, user := in(t, source, table)
			_, err = user.Check(t.Context())
			require.ErrorIs(t, err, fs.ErrPermission)
			require.ErrorContains(t, err, "SELECT, INSERT, UPDATE and DELETE")
			execute(t, db, grants...)
			_, err = user.Check(t.Context())
			require.NoError(t, err)
			_, err = user.Sweep(t.Context())
			require.NoError(t, err)
		})
	}
}

// A server that is a replica is named as such. One of MySQL lets some logins write all the same.
func TestReplicasAreTold(t *testing.T) {
	t.Run("mariadb", func(t *testing.T) {
		t.Parallel()
		server := testenv.NewMariaDB(t, testenv.MariaDBConfig{Settings: map[string]string{"read_only": "ON"}})
		db, p := in(t, "mysql "+server.DSN(), "")
		r, err := p.Check(t.Context())
		require.NoError(t, err)
		require.Contains(t, fmt.Sprint(r.Warnings), "connect to the primary")
		execute(t, db, "CREATE USER app@'127.0.0.1'", "GRANT ALL ON test.* TO app@'127.0.0.1'")
		_, p = in(t, "mysql "+strings.Replace(server.DSN(), "root@", "app@", 1), "")
		_, err = p.NewLock("a").TryAcquire(t.Context())
		require.ErrorIs(t, err, core.ErrUnavailable)
		require.ErrorContains(t, err, "connect to the primary")
	})
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		primary := testenv.NewPostgres(t, testenv.PostgresConfig{})
		_, p := in(t, "postgres "+primary.URL(), "")
		h, err := p.NewLock("a").TryAcquire(t.Context())
		require.NoError(t, err)
		require.NoError(t, h.Release(t.Context()))
		standby := testenv.NewPostgres(t, testenv.PostgresConfig{StandbyOf: primary})
		_, p = in(t, "postgres "+standby.URL(), "")
		_, err = p.Check(t.Context())
		require.ErrorIs(t, err, core.ErrUnavailable)
		require.ErrorContains(t, err, "connect to the primary")
	})
}

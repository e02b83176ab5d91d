package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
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

// providerWithTable returns a provider with that table, and its database.
func providerWithTable(t *testing.T, source, table string) (*sql.DB, *sqldb.Provider) {
	t.Helper()
	db, dialect, err := Open(source)
	require.NoError(t, err)
	p, err := sqldb.New(db, dialect, &sqldb.Options{Table: table, CloseDB: true})
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return db, p
}

// The table may be in a schema, which MySQL calls a database. A login that lacks privileges on it gets an
// error that lists them, and those are enough.
func TestSchemaAndRights(t *testing.T) {
	for name, source := range Sources(t) {
		t.Run(name, func(t *testing.T) {
			schema := "distlock_" + strings.ToLower(rand.Text()[:16]) // A login of MySQL has 32 characters at most.
			login, table := schema, schema+".locks"
			if name == "sqlite" {
				table = "main.locks"
			}
			db, p := providerWithTable(t, source, table)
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
			_, user := providerWithTable(t, source, table)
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

// A server that is a replica is reported as such, and grants nothing. That includes root, whom MySQL lets
// write on a read-only server.
func TestReplicasAreReported(t *testing.T) {
	t.Parallel()
	t.Run("mariadb", func(t *testing.T) {
		t.Parallel()
		server := testenv.NewMariaDB(t, testenv.MariaDBConfig{Settings: map[string]string{"read_only": "ON"}})
		db, p := providerWithTable(t, "mysql "+server.DSN(), "")
		refused := func(name, why string) {
			t.Helper()
			_, err := p.NewLock(name).TryAcquire(t.Context())
			require.ErrorIs(t, err, core.ErrUnavailable)
			require.ErrorContains(t, err, why)
		}
		refused("no table", "connect to the primary")
		for _, format := range []string{"MIXED", "STATEMENT"} {
			execute(t, db, "SET GLOBAL read_only = OFF", "SET GLOBAL binlog_format = "+format)
			db, p = providerWithTable(t, "mysql "+server.DSN(), "")
			require.NoError(t, core.Do(t.Context(), p.NewLock("used"), func(context.Context) error { return nil }))
			execute(t, db, "SET GLOBAL read_only = ON")
			refused("used", "connect to the primary")
			refused("new", "connect to the primary")
		}

		execute(t, db, "CREATE USER app@'127.0.0.1'", "GRANT ALL ON test.* TO app@'127.0.0.1'")
		_, p = providerWithTable(t, "mysql "+strings.Replace(server.DSN(), "root@", "app@", 1), "")
		refused("a", "connect to the primary")
	})
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		primary := testenv.NewPostgres(t, testenv.PostgresConfig{})
		_, p := providerWithTable(t, "postgres "+primary.URL(), "")
		h, err := p.NewLock("a").TryAcquire(t.Context())
		require.NoError(t, err)
		require.NoError(t, h.Release(t.Context()))
		standby := testenv.NewPostgres(t, testenv.PostgresConfig{StandbyOf: primary})
		_, p = providerWithTable(t, "postgres "+standby.URL(), "")
		_, err = p.Check(t.Context())
		require.ErrorIs(t, err, core.ErrUnavailable)
		require.ErrorContains(t, err, "connect to the primary")
	})
}

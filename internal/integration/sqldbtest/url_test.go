package sqldbtest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/distlock"
)

// urls returns the databases of [Sources] as URLs for distlock.Open.
func urls(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{"sqlite": "sqlite://" + t.TempDir() + "/a%20b.db"}
	for name, address := range servers(t) {
		if name == "mariadb" { // root@tcp(127.0.0.1:3306)/test
			all[name] = "mysql://" + strings.NewReplacer("tcp(", "", ")", "").Replace(address)
		} else {
			all[name] = address + "&mode=table"
		}
	}
	return all
}

func open(t *testing.T, url string) distlock.Provider {
	t.Helper()
	p, err := distlock.Open(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

// A URL opens locks in each database, and a parameter of one names the table.
func TestURLs(t *testing.T) {
	for name, url := range urls(t) {
		t.Run(name, func(t *testing.T) {
			with := "?"
			if strings.Contains(url, "?") {
				with = "&"
			}
			p, q, other := open(t, url+with+"lease=5s"), open(t, url), open(t, url+with+"table=distlock_others")
			h, err := p.NewLock("url").TryAcquire(t.Context())
			require.NoError(t, err)
			_, err = q.NewLock("url").TryAcquire(t.Context())
			require.ErrorIs(t, err, distlock.ErrNotAcquired)
			apart, err := other.NewLock("url").TryAcquire(t.Context())
			require.NoError(t, err)
			require.NoError(t, apart.Release(t.Context()))
			require.NoError(t, h.Release(t.Context()))
			h, err = q.NewLock("url").TryAcquire(t.Context())
			require.NoError(t, err)
			require.NoError(t, h.Release(t.Context()))
		})
	}
}

func TestABusyProviderPreparesStatementsExceptBehindAPooler(t *testing.T) {
	for name, prepares := range map[string]bool{"postgres": true, "pgbouncer": false} {
		t.Run(name, func(t *testing.T) {
			url := urls(t)[name]
			if url == "" {
				t.Skip("no such server")
			}
			db, err := sql.Open("pgx", os.Getenv("DISTLOCK_TEST_POSTGRES"))
			require.NoError(t, err)
			defer db.Close()
			schema := "prepared_" + strings.ToLower(rand.Text())
			_, err = db.ExecContext(t.Context(), strings.ReplaceAll(`CREATE SCHEMA S_;
				CREATE TABLE S_.locks (name bytea PRIMARY KEY, version bigint NOT NULL, value bytea NOT NULL);
				CREATE TABLE S_.prepared (statement text);
				CREATE FUNCTION S_.note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
					INSERT INTO S_.prepared SELECT statement FROM pg_prepared_statements WHERE statement LIKE 'UPDATE%S_%';
					RETURN NULL;
				END$$;
				CREATE TRIGGER note AFTER UPDATE ON S_.locks EXECUTE FUNCTION S_.note()`, "S_", schema))
			require.NoError(t, err)
			defer db.ExecContext(t.Context(), "DROP SCHEMA "+schema+" CASCADE")

			p := open(t, url+"&table="+schema+".locks")
			for range 50 {
				require.NoError(t, distlock.Do(t.Context(), p.NewLock("a"), func(context.Context) error { return nil }))
			}
			require.NoError(t, p.Close())
			var prepared bool
			require.NoError(t, db.QueryRowContext(t.Context(), "SELECT count(*) > 0 FROM "+schema+".prepared").Scan(&prepared))
			require.Equal(t, prepares, prepared)
		})
	}
}

// A permanent error is marked as such, has its fix, and does not show the password.
func TestErrorsOfURLs(t *testing.T) {
	fails := func(url string, kind error, want string) {
		t.Helper()
		_, err := open(t, url).NewLock("a").TryAcquire(t.Context())
		require.ErrorIs(t, err, distlock.ErrUnavailable)
		require.ErrorIs(t, err, kind)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "hunter2")
	}
	fails("sqlite://"+filepath.ToSlash(t.TempDir())+"/none/locks.db", fs.ErrPermission, "see that the directory exists")
	all := urls(t)
	if url := all["mariadb"]; url != "" {
		fails(strings.Replace(url, "root@", "nobody:hunter2@", 1), fs.ErrPermission, "check the login")
		fails(url+"?sql_mod=ansi", errors.ErrUnsupported, "correct the parameters")
		fails(url+"_none", errors.ErrUnsupported, "create the database")
		fails(url+"?table=missing&no_create=true", errors.ErrUnsupported, "CREATE TABLE IF NOT EXISTS `missing`")
	}
	if url := all["postgres"]; url != "" {
		fails(strings.Replace(url, "postgres@", "nobody:hunter2@", 1), fs.ErrPermission, "check the login")
		fails(url+"&serach_path=a", errors.ErrUnsupported, "correct the parameters")
		fails(url+"&table=missing&no_create=true", errors.ErrUnsupported, `CREATE TABLE "missing"`)
	}
}

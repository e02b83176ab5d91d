//go:build unix

package tooltest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql" // for mysql: URLs
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // for sqlite: URLs

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/redis"
)

// sharedServer returns the value of DISTLOCK_TEST_name, or skips the test.
func sharedServer(t *testing.T, name string) string {
	t.Helper()
	return backends.Variable(t, "DISTLOCK_TEST_"+name)
}

// mysqlURL returns the plain URL of the shared MariaDB server.
func mysqlURL(t *testing.T) string {
	t.Helper()
	return backends.Named("mysql").Shared(t)
}

// queryText returns the text that a query selects.
func queryText(t *testing.T, driver, dsn, query string) (text string) {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, db.QueryRowContext(t.Context(), query).Scan(&text))
	return text
}

// withScheme replaces the scheme of a URL.
func withScheme(scheme, rawURL string) string {
	_, rest, _ := strings.Cut(rawURL, ":")
	return scheme + ":" + rest
}

func postgresSpellings(t *testing.T, plain string) []string {
	t.Helper()
	all := []string{
		plain, withScheme("postgresql", plain), withScheme("postgresql+psycopg", plain),
		with(plain, "pool_max_conns=10&keepalives=1&gssencmode=disable&fallback_application_name=app"),
	}
	dir := queryText(t, "pgx", sharedServer(t, "POSTGRES"), "SHOW unix_socket_directories")
	if sockets, _ := filepath.Glob(dir + "/.s.PGSQL.*"); len(sockets) > 0 { // not in a container
		all = append(all, strings.Replace(plain, "127.0.0.1", url.PathEscape(dir), 1))
	}
	return all
}

type openFunc func(ctx context.Context, url string) (distlock.Provider, error)

// Every spelling of a URL names the same locks as the plain one: a lock that is held there is
// found held.
func TestSpellings(t *testing.T) {
	t.Parallel()
	for _, backend := range []struct {
		name      string
		spellings func(t *testing.T) []string // the plain URL first
		open      openFunc                    // the backend's own function, or nil
	}{
		{name: "file", spellings: func(t *testing.T) []string {
			dir := t.TempDir() + "/locks"
			return []string{"file://" + dir, "file:" + dir, "file://localhost" + dir, "file://" + dir + "/"}
		}},
		{name: "postgres", spellings: func(t *testing.T) []string { return postgresSpellings(t, sharedServer(t, "POSTGRES")) },
			open: func(ctx context.Context, url string) (distlock.Provider, error) { return postgres.Open(ctx, url, nil) }},
		{name: "postgres namespace", spellings: func(t *testing.T) []string {
			return []string{with(sharedServer(t, "POSTGRES"), "namespace=app")}
		}},
		{name: "postgres table", spellings: func(t *testing.T) []string {
			plain := with(sharedServer(t, "POSTGRES"), "mode=table")
			return append(postgresSpellings(t, plain), with(sharedServer(t, "PGBOUNCER_TRANSACTION"), "pgbouncer=true&mode=table"))
		}},
		{name: "mysql", spellings: func(t *testing.T) []string {
			plain, dsn := mysqlURL(t), sharedServer(t, "MARIADB")
			all := []string{
				plain, withScheme("mariadb", plain), withScheme("mysql+pymysql", plain), "mysql://" + dsn, plain + "?mode=table",
				plain + "?charset=utf8mb4,utf8&parseTime=true", plain + "?ssl-mode=PREFERRED", plain + "?ssl-mode=DISABLED",
			}
			socket := queryText(t, "mysql", dsn, "SELECT @@socket")
			if _, err := os.Stat(socket); err == nil { // not in a container
				all = append(all, "mysql://root@unix("+socket+")/test", "mysql://root@localhost/test?socket="+socket, "mysql://root@"+url.PathEscape(socket)+"/test")
			}
			return all
		}},
		{name: "sqlite", spellings: func(t *testing.T) []string {
			path := t.TempDir() + "/locks.db"
			return []string{"sqlite://" + path, "sqlite:///" + path, "sqlite3://" + path, "sqlite:" + path + "?mode=table"}
		}},
		{name: "redis", spellings: func(t *testing.T) []string {
			plain := with(sharedServer(t, "REDIS"), "namespace=app")
			return []string{plain, withScheme("valkey", plain)}
		}, open: openRedis},
		{name: "sentinel", spellings: func(t *testing.T) []string {
			master, hosts, _ := strings.Cut(sharedServer(t, "REDIS_SENTINEL"), "@")
			return []string{
				"redis://" + hosts + "/1?mode=sentinel&master=" + master, "redis+sentinel://" + hosts + "/" + master + "/1",
				"valkey+sentinel://" + hosts + "/1?master=" + master,
			}
		}, open: openRedis},
		{name: "redlock", spellings: func(t *testing.T) []string {
			plain := "redis://" + sharedServer(t, "REDIS_NODES") + "/?mode=redlock&lease=2s&claim=1s&namespace=spellings"
			return []string{plain, withScheme("valkey", plain)}
		}},
	} {
		t.Run(backend.name, func(t *testing.T) {
			t.Parallel()
			spellings, name := backend.spellings(t), rand.Text()
			plain := spellings[0]
			scheme, _, _ := strings.Cut(plain, ":")
			spellings = append(spellings, plain+"\n", plain+"\r", " "+plain+" ", "\uFEFF"+plain, `"`+plain+"\"\r\n", "'"+plain+"'",
				withScheme(strings.ToUpper(scheme), plain))

			holder, err := distlock.Open(t.Context(), plain)
			require.NoError(t, err)
			defer holder.Close()
			h, err := holder.NewLock(name).Acquire(t.Context())
			require.NoError(t, err)
			for _, spelling := range spellings {
				for _, open := range []openFunc{distlock.Open, backend.open} {
					if open == nil {
						continue
					}
					p, err := open(t.Context(), spelling)
					require.NoError(t, err, "%q", spelling)
					_, err = p.NewLock(name).TryAcquire(t.Context())
					require.NoError(t, p.Close())
					require.ErrorIs(t, err, distlock.ErrNotAcquired, "%q", spelling)
				}
			}
			require.NoError(t, h.Release(t.Context()))
		})
	}
}

func openRedis(ctx context.Context, url string) (distlock.Provider, error) {
	return redis.Open(ctx, url, nil)
}

// A server quotes what it refuses, at Open or at the first request. That may be a password which
// a typing mistake has put into another part of the URL. None of these errors is retried.
func TestLaterErrorsShowNoPassword(t *testing.T) {
	t.Parallel()
	pg, my := sharedServer(t, "POSTGRES"), mysqlURL(t)
	acquire := func(p distlock.Provider, err error) error {
		if err == nil {
			defer p.Close()
			_, err = p.NewLock(rand.Text()).Acquire(t.Context())
		}
		return err
	}
	hidden := func(rawURL string, err error) {
		require.Error(t, err, rawURL)
		for ; err != nil; err = errors.Unwrap(err) {
			require.NotContains(t, err.Error(), "ter2", rawURL)
		}
	}
	for _, rawURL := range []string{
		with(pg, "password=hun&ter2=1"), with(pg, "password=hun&ter2=1&mode=table"), with(pg, "mode=table&password=hun&aater2"),
		with(pg, "mode=table&statement_timeout=5?password=hunter2"), strings.Replace(with(pg, "mode=table"), "postgres@", "nobody%3Ahunter2@", 1),
		strings.Replace(pg, "postgres@", "nobody;hunter2@", 1), strings.Replace(my, "root@", "nobody;hunter2@", 1),
		my + "?password=hunter2", my + "?password=hun&ter2=1", my + "?sql_mode=ansi?password=hunter2", my + ";password=hunter2",
	} {
		hidden(rawURL, acquire(distlock.Open(t.Context(), rawURL)))
	}
	for _, dsn := range []string{with(pg, "password=hun&ter2=1"), strings.Replace(pg, "?", ";password=hunter2?", 1)} {
		_, err := postgres.Open(t.Context(), dsn, nil)
		hidden(dsn, err)
	}
}

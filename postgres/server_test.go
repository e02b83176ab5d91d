package postgres_test

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/postgres"
)

// serverURL returns the URL of the server for tests, or skips the test.
func serverURL(t testing.TB) string {
	t.Helper()
	return urlIn(t, "DISTLOCK_TEST_POSTGRES")
}

// urlIn returns the URL in a variable. Without one it skips the test, or fails it if servers are required.
func urlIn(t testing.TB, variable string) string {
	t.Helper()
	url := os.Getenv(variable)
	if url == "" {
		if os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
			t.Fatalf("%s is not set, and DISTLOCK_REQUIRE_SERVERS is", variable)
		}
		t.Skipf("%s is not set: it is the URL of a server for tests", variable)
	}
	return url
}

// database returns the URL of a new database, which is dropped when the test ends. Advisory locks
// are per database, and other tests, also of other packages, use the database of serverURL
// concurrently. So a test that counts locks or connections needs its own.
func database(t testing.TB) string {
	t.Helper()
	u, err := url.Parse(serverURL(t))
	if err != nil {
		t.Fatal(err)
	}
	name := fmt.Sprintf("test_%d", time.Now().UnixNano())
	run := func(sql string) {
		withConn(t, serverURL(t), func(c *pgx.Conn) {
			if _, err := c.Exec(context.WithoutCancel(t.Context()), sql); err != nil {
				t.Fatalf("%s: %v", sql, err)
			}
		})
	}
	run("create database " + name)
	t.Cleanup(func() { run("drop database " + name + " with (force)") })
	u.Path = "/" + name
	return u.String()
}

// withConn calls f with a short-lived plain connection. On a long-lived one the driver would
// start a background reader after a slow write, and the suite would report that goroutine as a
// leak.
func withConn(t testing.TB, url string, f func(c *pgx.Conn)) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context())
	c, err := pgx.Connect(ctx, url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close(ctx) }()
	f(c)
}

// withLongTimeouts returns options with which a busy server is not considered dead, unless o sets
// its own timeouts.
func withLongTimeouts(o *postgres.Options) *postgres.Options {
	var c postgres.Options
	if o != nil {
		c = *o
	}
	if c.PingInterval == 0 && c.PingTimeout == 0 && c.ServerTimeout == 0 {
		c.PingTimeout, c.ServerTimeout = 30*time.Second, time.Minute
	}
	return &c
}

// open returns a provider that is closed when the test ends.
func open(t testing.TB, o *postgres.Options) *postgres.Provider {
	t.Helper()
	return openAt(t, serverURL(t), o)
}

// openAt is open for the database of that URL.
func openAt(t testing.TB, url string, o *postgres.Options) *postgres.Provider {
	t.Helper()
	p, err := postgres.Open(t.Context(), url, withLongTimeouts(o))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return p
}

// admin returns an ordinary connection to the server.
func admin(t testing.TB) *pgx.Conn {
	t.Helper()
	return adminAt(t, serverURL(t))
}

// adminAt is admin for the database of that URL.
func adminAt(t testing.TB, url string) *pgx.Conn {
	t.Helper()
	c, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.WithoutCancel(t.Context())) })
	return c
}

// query returns the one value that a query returns.
func query[T any](t testing.TB, c *pgx.Conn, sql string, args ...any) (v T) {
	t.Helper()
	if err := c.QueryRow(context.WithoutCancel(t.Context()), sql, args...).Scan(&v); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return v
}

// eventually waits until a condition is true.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for: %s", what)
		}
	}
}

// countUsage counts the connections and the advisory locks of this library's sessions in the
// database of c, which must be private to the test; see database.
func countUsage(t testing.TB, c *pgx.Conn) (connections, locks int) {
	t.Helper()
	return query[int](t, c, `select count(*) from pg_stat_activity where application_name like 'distlock %' and datname = current_database()`),
		query[int](t, c, `select count(*) from pg_locks l join pg_stat_activity a using (pid)
			where locktype = 'advisory' and a.application_name like 'distlock %' and a.datname = current_database()`)
}

// checkNoLeaks checks that the closed providers have left no connection or lock on the server.
func checkNoLeaks(t testing.TB, c *pgx.Conn) {
	t.Helper()
	eventually(t, "no connection and no lock of the library is left", func() bool {
		connections, locks := countUsage(t, c)
		return connections == 0 && locks == 0
	})
}

func postgresConfig(t testing.TB) (*pgx.ConnConfig, error) { return pgx.ParseConfig(serverURL(t)) }

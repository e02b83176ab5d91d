//go:build unix

package postgrestest

import (
	"context"
	"errors"
	"net/url"
	"runtime"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/postgres"
)

// proxyURL returns the URL of a server with the proxy's address in it.
func proxyURL(t testing.TB, serverURL string, p *faultproxy.Proxy) string {
	t.Helper()
	u, err := url.Parse(serverURL)
	if err != nil {
		t.Fatal(err)
	}
	u.Host = p.Addr()
	return u.String()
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

// defaultTimeouts are the options for tests of a silent network or a delayed reply.
var defaultTimeouts = &postgres.Options{PingInterval: 2 * time.Second, PingTimeout: 3 * time.Second}

// open returns a provider that is closed when the test ends.
func open(t testing.TB, url string, o *postgres.Options) *postgres.Provider {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	p, err := postgres.Open(ctx, url, withLongTimeouts(o))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func connect(t testing.TB, url string) *pgx.Conn {
	t.Helper()
	c, err := pgx.Connect(context.Background(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	return c
}

// tokenSequence is the default sequence for fencing tokens.
const tokenSequence = "public.distlock_token"

func exec(t testing.TB, c *pgx.Conn, sql string, args ...any) {
	t.Helper()
	if _, err := c.Exec(context.Background(), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

func query[T any](t testing.TB, c *pgx.Conn, sql string, args ...any) (v T) {
	t.Helper()
	if err := c.QueryRow(context.Background(), sql, args...).Scan(&v); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return v
}

func acquire(t testing.TB, l core.Lock) core.Handle {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	h, err := l.Acquire(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { runtime.KeepAlive(h) }) // The garbage collector would release the hold of a dropped handle.
	return h
}

func release(t testing.TB, h core.Handle) {
	t.Helper()
	if err := h.Release(context.Background()); err != nil {
		t.Fatal(err)
	}
}

// awaitLoss waits until a hold is lost, and returns when the loss was reported.
func awaitLoss(t testing.TB, h core.Handle) time.Time {
	t.Helper()
	select {
	case <-h.Done():
	case <-time.After(time.Minute):
		t.Fatal("the loss is not reported")
	}
	lostAt := time.Now()
	if !errors.Is(h.Err(), core.ErrLost) {
		t.Errorf("the hold ended by %v", h.Err())
	}
	return lostAt
}

// Conditions are polled once per tick. The timeout only ends a test that hangs.
const (
	hangs = time.Minute
	tick  = 5 * time.Millisecond
)

// waitingFor counts the sessions that wait for an advisory lock.
func waitingFor(t testing.TB, c *pgx.Conn) int {
	t.Helper()
	return query[int](t, c, "select count(*) from pg_locks where locktype = 'advisory' and not granted")
}

// locks counts the advisory locks.
func locks(t testing.TB, c *pgx.Conn) int {
	t.Helper()
	return query[int](t, c, "select count(*) from pg_locks where locktype = 'advisory'")
}

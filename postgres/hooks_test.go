package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
)

// poolHooks are the hooks and the tracer of a user's pool. They count their calls.
type poolHooks struct {
	role string

	connects, traced, afterConnects, closes atomic.Int64
	open                                    atomic.Int64 // statements that have started and not ended
	statements                              sync.Map     // by the value of callerKey in their context
}

type (
	callerKey struct{}
	spanKey   struct{}
)

func (h *poolHooks) TraceConnectStart(ctx context.Context, _ pgx.TraceConnectStartData) context.Context {
	h.traced.Add(1)
	return ctx
}

func (h *poolHooks) TraceConnectEnd(context.Context, pgx.TraceConnectEndData) {}

func (h *poolHooks) TraceQueryStart(ctx context.Context, c *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	_, _ = c.Config(), c.PgConn().PID() // As tracers do.
	h.open.Add(1)
	if caller := ctx.Value(callerKey{}); caller != nil {
		h.statements.Store(caller, data.SQL)
	}
	return context.WithValue(ctx, spanKey{}, true)
}

func (h *poolHooks) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	if ctx.Value(spanKey{}) != nil {
		h.open.Add(-1)
	}
}

// pool returns a pool that has the hooks, and options that would break a lock if they applied.
func (h *poolHooks) pool(t testing.TB, url string) *pgxpool.Pool {
	t.Helper()
	config, err := pgxpool.ParseConfig(url + "&pool_max_conns=1&pool_max_conn_lifetime=1ms&default_query_exec_mode=simple_protocol&statement_timeout=60000")
	if err != nil {
		t.Fatal(err)
	}
	config.ConnConfig.Tracer = h
	user := config.ConnConfig.User
	config.ConnConfig.User = "nobody"
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		h.connects.Add(1)
		c.User = user
		return nil
	}
	config.AfterConnect = func(ctx context.Context, c *pgx.Conn) error {
		_, err := c.Exec(ctx, "set role "+h.role+"; set search_path = ''; set default_transaction_read_only = on; set lock_timeout = 1; listen other")
		if err == nil {
			h.afterConnects.Add(1)
		}
		return err
	}
	config.BeforeClose = func(*pgx.Conn) { h.closes.Add(1) }
	config.BeforeAcquire = func(context.Context, *pgx.Conn) bool { //nolint:staticcheck // The oldest pgx has no PrepareConn.
		t.Error("a connection of the pool was used")
		return true
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

// checkBalanced checks that every start that the hooks saw has a matching end. Call it after the
// providers are closed.
func (h *poolHooks) checkBalanced(t testing.TB) {
	t.Helper()
	if h.closes.Load() != h.afterConnects.Load() || h.traced.Load() != h.connects.Load() || h.open.Load() != 0 {
		t.Errorf("BeforeConnect %d, traced connects %d, AfterConnect %d, BeforeClose %d, unfinished statements %d",
			h.connects.Load(), h.traced.Load(), h.afterConnects.Load(), h.closes.Load(), h.open.Load())
	}
}

// hookedDatabase returns a new database, and hooks whose role owns it.
func hookedDatabase(t testing.TB) (url string, hooks *poolHooks) {
	t.Helper()
	hooks = &poolHooks{}
	run := func(sql string) {
		withConn(t, serverURL(t), func(c *pgx.Conn) {
			if _, err := c.Exec(context.WithoutCancel(t.Context()), sql); err != nil {
				t.Fatalf("%s: %v", sql, err)
			}
		})
	}
	t.Cleanup(func() { run("drop role if exists " + hooks.role) }) // After the database.
	url = database(t)
	withConn(t, url, func(c *pgx.Conn) { hooks.role = query[string](t, c, "select current_database()") })
	run(fmt.Sprintf("create role %[1]s superuser; alter database %[1]s owner to %[1]s", hooks.role))
	return url, hooks
}

func TestPoolHooksApply(t *testing.T) {
	t.Parallel()
	url, hooks := hookedDatabase(t)
	c := adminAt(t, url)
	openAt(t, url, nil) // It creates the sequence.
	if _, err := c.Exec(t.Context(), "revoke all on sequence distlock_token from public; alter sequence distlock_token owner to current_user; alter role "+hooks.role+" nosuperuser"); err != nil {
		t.Fatal(err)
	}
	p, err := postgres.NewFromPool(hooks.pool(t, url), withLongTimeouts(nil))
	if err != nil {
		t.Fatal(err)
	}
	as := func(caller string) context.Context { return context.WithValue(t.Context(), callerKey{}, caller) }
	for _, l := range []core.Lock{p.NewLock("a"), p.NewSemaphore("a", 2)} {
		hooks.statements.Clear()
		h, err := l.Acquire(as("acquire"))
		if err != nil {
			t.Fatal(err)
		}
		if h.Token() == 0 { // TestBreakAfterSetRoleNamesBothRoles shows that the role applies otherwise.
			t.Error("no token, although the login role may use the sequence that the role of AfterConnect may not")
		}
		if err := h.Release(as("release")); err != nil {
			t.Fatal(err)
		}
		for caller, function := range map[string]string{"acquire": "pg_try_advisory_lock", "release": "pg_advisory_unlock"} {
			if sql, _ := hooks.statements.Load(caller); !strings.Contains(fmt.Sprint(sql), function) {
				t.Errorf("with the context of the %s the tracer saw %v", caller, sql)
			}
		}
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	hooks.checkBalanced(t)
}

func TestAfterConnectThatFails(t *testing.T) {
	t.Parallel()
	for sql, want := range map[string]error{"set role nobody_at_all": core.ErrUnavailable, "begin": core.ErrInvalid} {
		config, err := pgxpool.ParseConfig(serverURL(t))
		if err != nil {
			t.Fatal(err)
		}
		config.AfterConnect = func(ctx context.Context, c *pgx.Conn) error {
			_, err := c.Exec(ctx, sql)
			return err
		}
		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		defer pool.Close()
		p, err := postgres.NewFromPool(pool, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		if _, err := p.NewLock(t.Name()).Acquire(t.Context()); !errors.Is(err, want) || !strings.Contains(err.Error(), "AfterConnect") {
			t.Errorf("after %q: %v; want %v", sql, err, want)
		}
	}
}

// What AfterConnect has set up for a connection, BeforeClose frees. So BeforeClose is called exactly if
// AfterConnect has succeeded, even if the provider never uses the connection.
func TestBeforeCloseFollowsAfterConnectOfAnUnusedConnection(t *testing.T) {
	t.Parallel()
	cases := map[string]struct {
		afterConnect func(context.Context, *pgx.Conn) error
		closesEarly  bool // the provider is closed while the hook runs
		wantCloses   int64
	}{
		"the provider closes": {
			afterConnect: func(ctx context.Context, _ *pgx.Conn) error {
				<-ctx.Done()
				return nil
			},
			closesEarly: true,
			wantCloses:  1,
		},
		"the hook leaves a transaction open": {
			afterConnect: func(ctx context.Context, c *pgx.Conn) error {
				_, err := c.Exec(ctx, "begin")
				return err
			},
			wantCloses: 1,
		},
		"the hook fails": {
			afterConnect: func(context.Context, *pgx.Conn) error { return errors.New("refused") },
			wantCloses:   0,
		},
	}
	for name, tc := range cases {
		t.Run(name, func(t *testing.T) {
			config, err := pgxpool.ParseConfig(serverURL(t))
			if err != nil {
				t.Fatal(err)
			}
			var closes atomic.Int64
			inHook := make(chan struct{})
			enterHook := sync.OnceFunc(func() { close(inHook) })
			config.AfterConnect = func(ctx context.Context, c *pgx.Conn) error {
				enterHook()
				return tc.afterConnect(ctx, c)
			}
			config.BeforeClose = func(*pgx.Conn) { closes.Add(1) }
			pool, err := pgxpool.NewWithConfig(t.Context(), config)
			if err != nil {
				t.Fatal(err)
			}
			defer pool.Close()
			p, err := postgres.NewFromPool(pool, withLongTimeouts(nil))
			if err != nil {
				t.Fatal(err)
			}
			attempt := make(chan error, 1)
			go func() {
				_, err := p.NewLock(t.Name()).TryAcquire(t.Context())
				attempt <- err
			}()
			if tc.closesEarly {
				select {
				case <-inHook:
				case err := <-attempt:
					t.Fatalf("the attempt ended before the hook ran: %v", err)
				}
				if err := p.Close(); err != nil {
					t.Fatal(err)
				}
			}
			if err := <-attempt; err == nil {
				t.Error("the attempt succeeded")
			}
			if err := p.Close(); err != nil {
				t.Fatal(err)
			}
			if got := closes.Load(); got != tc.wantCloses {
				t.Errorf("BeforeClose was called %d times; want %d", got, tc.wantCloses)
			}
		})
	}
}

// A session belongs to the role that logged in, and Break acts as the role that AfterConnect has
// set. The refusal names both, and is no error of the server.
func TestBreakAfterSetRoleNamesBothRoles(t *testing.T) {
	t.Parallel()
	url, hooks := hookedDatabase(t)
	login := query[string](t, adminAt(t, url), "select session_user::text")
	if _, err := adminAt(t, url).Exec(t.Context(), "alter role "+hooks.role+" nosuperuser"); err != nil {
		t.Fatal(err)
	}
	p, err := postgres.NewFromPool(hooks.pool(t, url), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	h, err := p.NewLock("a").Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer h.Release(t.Context())
	_, err = p.Break(t.Context(), core.KindLock, "a")
	want := fmt.Sprintf("role %q may not end the holder's session, which logged in as %q", hooks.role, login)
	if !errors.Is(err, core.ErrUnavailable) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SQLSTATE") {
		t.Errorf("Break: %v; want %s", err, want)
	}
}

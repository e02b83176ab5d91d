//go:build unix

package postgrestest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
)

// checkOpenFails opens a provider that cannot work, and checks the error.
func checkOpenFails(t *testing.T, dsn string, o *postgres.Options, targets ...error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	p, err := postgres.Open(ctx, dsn, o)
	if err == nil {
		_ = p.Close()
		t.Fatalf("Open succeeded; want an error that matches %v", targets)
	}
	if strings.Contains(err.Error(), "s3cret") || strings.Contains(fmt.Sprintf("%+v", err), "s3cret") {
		t.Errorf("the error has the password: %v", err)
	}
	for _, target := range targets {
		require.ErrorIs(t, err, target)
	}
	return err
}

func urlWith(t *testing.T, serverURL, user, password, database string) string {
	t.Helper()
	u, err := url.Parse(serverURL)
	if err != nil {
		t.Fatal(err)
	}
	if user != "" {
		u.User = url.UserPassword(user, password)
	}
	if database != "" {
		u.Path = "/" + database
	}
	return u.String()
}

func TestTheManualsQueryFindsAHolder(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	pool, err := pgxpool.New(t.Context(), db)
	require.NoError(t, err)
	defer pool.Close()
	defer release(t, acquire(t, open(t, db, nil).NewLock("invoice:42")))
	page, err := os.ReadFile("../../../docs/backends/postgres.md")
	require.NoError(t, err)
	query := regexp.MustCompile("const query = `([^`]+)`").FindSubmatch(page)
	require.NotNil(t, query)
	require.NoError(t, pool.QueryRow(t.Context(), string(query[1]), postgres.LockKey("", "invoice:42")).Scan(new(int)))
}

func TestCannotConnect(t *testing.T) {
	pg := server(t, testenv.PostgresConfig{Password: "right"})
	t.Run("wrong password", func(t *testing.T) {
		checkOpenFails(t, urlWith(t, pg.URL(), "postgres", "s3cret", ""), nil, core.ErrUnavailable, postgres.ErrAuth, fs.ErrPermission)
	})
	t.Run("wrong password without TLS", func(t *testing.T) {
		dsn := strings.Replace(urlWith(t, pg.URL(), "postgres", "s3cret", ""), "sslmode=disable", "sslmode=prefer", 1)
		for _, mode := range []string{"", "&mode=table"} {
			p, err := distlock.Open(t.Context(), dsn+mode)
			if err == nil { // A table connects at its first use.
				_, err = p.NewLock("a").TryAcquire(t.Context())
				_ = p.Close()
			}
			require.ErrorContains(t, err, "password authentication failed")
			require.NotContains(t, err.Error(), "tls error")
		}
	})
	t.Run("ttl", func(t *testing.T) {
		_, err := distlock.Open(t.Context(), strings.Replace(pg.URL(), "sslmode=disable", "sslmode=prefer&ttl=30s", 1))
		require.ErrorIs(t, err, core.ErrInvalid)
		require.ErrorContains(t, err, "an advisory lock has no lease")
		require.NotContains(t, err.Error(), "tls error")
	})
	t.Run("missing right", func(t *testing.T) {
		c := connect(t, urlWith(t, pg.URL(), "postgres", "right", ""))
		for _, sql := range []string{"create role guest login password 'right'", "create database closed", "revoke connect on database closed from public"} {
			exec(t, c, sql)
		}
		checkOpenFails(t, urlWith(t, pg.URL(), "guest", "right", "closed"), nil, core.ErrUnavailable, fs.ErrPermission)
	})
	t.Run("unknown database", func(t *testing.T) {
		checkOpenFails(t, urlWith(t, pg.URL(), "postgres", "right", "nowhere"), nil, core.ErrUnavailable)
	})
	t.Run("right password", func(t *testing.T) {
		release(t, acquire(t, open(t, pg.URL(), nil).NewLock("a")))
	})
	t.Run("unix socket", func(t *testing.T) {
		if pg.SocketURL() == "" {
			t.Skip("the server is in a container")
		}
		release(t, acquire(t, open(t, pg.SocketURL(), nil).NewLock("a")))
	})
	t.Run("several hosts", func(t *testing.T) {
		_, down, _ := strings.Cut(locktest.Refusing(t), ":")
		dsn := fmt.Sprintf("host=127.0.0.1,127.0.0.1 port=%s,%d user=postgres password=right dbname=postgres target_session_attrs=read-write", down, pg.Port())
		release(t, acquire(t, open(t, dsn, nil).NewLock("a")))
	})
	t.Run("no server", func(t *testing.T) {
		checkOpenFails(t, "postgres://u:s3cret@"+locktest.Refusing(t)+"/x", nil, core.ErrUnavailable)
	})
}

func TestMalformedConnectionStrings(t *testing.T) {
	for _, dsn := range []string{
		"postgres://u:s3cret@h:port/db", "postgres://u:s3cret@h/db?sslmode=never",
		"postgres://u:s3cret@h/db?connect_timeout=soon", "host=h password=s3cret sslmode=never", "password='s3cret", "nonsense s3cret",
		"postgres://u:s3cret%zz@h/db", "host=h password=s3cret port=x", "\x00s3cret",
	} {
		checkOpenFails(t, dsn, nil, core.ErrInvalid)
	}
	// Errors for strings that can be parsed in some way do not contain the password.
	for _, dsn := range []string{"postgres://u:s3cret#x@" + locktest.Refusing(t) + "/db", "postgres://[::1:s3cret@" + locktest.Refusing(t) + "/db", "postgres://u:s3cret@" + locktest.Refusing(t) + "/db?nonsense=1"} {
		checkOpenFails(t, dsn, nil)
	}
}

func TestTooManyConnections(t *testing.T) {
	pg := server(t, testenv.PostgresConfig{Settings: map[string]string{"max_connections": "5", "superuser_reserved_connections": "0", "max_wal_senders": "0"}})
	p := open(t, pg.URL(), &postgres.Options{HoldsPerSession: 1})
	first := acquire(t, p.NewLock("a"))
	others := 0
	require.Eventually(t, func() bool {
		// The connection that checked whether the server is up may still be open.
		c, err := pgx.Connect(context.Background(), pg.URL())
		if err == nil {
			t.Cleanup(func() { _ = c.Close(context.Background()) })
			others++
		}
		return others == 4
	}, hangs, tick, "four others take all connections")
	_, err := p.NewLock("b").TryAcquire(context.Background())
	require.ErrorIs(t, err, core.ErrUnavailable)
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	defer cancel()
	_, err = p.NewLock("b").Acquire(ctx)
	require.ErrorIs(t, err, core.ErrUnavailable)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	if errors.Is(err, core.ErrNotAcquired) {
		t.Error("a wait for a connection is reported as a wait for a holder")
	}
	got := make(chan error, 1)
	go func() {
		h, err := p.NewLock("c").Acquire(context.Background())
		if err == nil {
			err = h.Release(context.Background())
		}
		got <- err
	}()
	release(t, first) // There is room on its session now.
	if err := <-got; err != nil {
		t.Error(err)
	}
}

// A server whose lock table is full refuses one lock, and keeps the other locks of the session
// (53200). MaxHolds prevents the table from filling up.
func TestLockTableIsFull(t *testing.T) {
	pg := server(t, testenv.PostgresConfig{Settings: map[string]string{
		"max_connections": "10", "max_locks_per_transaction": "10", "max_wal_senders": "0"}})
	p := open(t, pg.URL(), &postgres.Options{MaxHolds: 10000, HoldsPerSession: 10000})
	reader := core.Reader(p.NewRWLock("read by many"))
	first := acquire(t, reader)
	var held []core.Handle
	// refused acquires one lock after another until one is refused. The server's
	// other processes use the table too, so what was full a moment ago may have
	// room again.
	refused := func(l func(name string) core.Lock) error {
		for i := range 10000 {
			h, err := l(fmt.Sprint(len(held), "-", i)).TryAcquire(context.Background())
			if err != nil {
				return err
			}
			held = append(held, h)
		}
		return nil
	}
	for kind, l := range map[string]func(string) core.Lock{
		"lock":      p.NewLock,
		"semaphore": func(name string) core.Lock { return p.NewSemaphore(name, 3) },
		"reader":    func(name string) core.Lock { return core.Reader(p.NewRWLock(name)) },
		"writer":    func(name string) core.Lock { return core.Writer(p.NewRWLock(name)) },
	} {
		err := refused(l)
		t.Logf("%d locks are held; one more %s: %v", len(held), kind, err)
		require.ErrorIs(t, err, core.ErrUnavailable)
		require.ErrorIs(t, err, postgres.ErrTooManyHolds)
	}
	var crowd sync.WaitGroup
	for i := range 4 {
		crowd.Go(func() {
			for n := range 100 {
				// If a reader fails on a session that already has the read lock, it is unknown how many times
				// the session holds the lock.
				for _, l := range []core.Lock{p.NewLock(fmt.Sprint("crowd-", i, "-", n)), reader} {
					h, err := l.TryAcquire(context.Background())
					if err == nil {
						err = h.Release(context.Background()) // The table has had room for a moment.
					}
					if err != nil && !errors.Is(err, postgres.ErrTooManyHolds) {
						t.Error(err)
					}
				}
			}
		})
	}
	crowd.Wait()
	for _, h := range held {
		if h.Err() != nil {
			t.Fatalf("a hold was lost: %v", h.Err())
		}
		release(t, h)
	}
	other := open(t, pg.URL(), nil)
	if _, err := other.NewRWLock("read by many").TryAcquireWrite(context.Background()); !errors.Is(err, core.ErrNotAcquired) || first.Err() != nil {
		t.Errorf("while a reader holds the lock (%v), a writer got %v", first.Err(), err)
	}
	release(t, first)
	c := connect(t, pg.URL())
	require.Eventually(t, func() bool { return locks(t, c) == 0 }, hangs, tick, "no lock is left")
	release(t, acquire(t, core.Writer(other.NewRWLock("read by many"))))
	release(t, acquire(t, p.NewLock("again")))

	q := open(t, pg.URL(), &postgres.Options{MaxHolds: 3})
	for i := range 3 {
		defer release(t, acquire(t, q.NewLock(fmt.Sprint(i))))
	}
	_, err := q.NewLock("one more").TryAcquire(context.Background())
	require.ErrorIs(t, err, core.ErrUnavailable)
	require.ErrorIs(t, err, postgres.ErrTooManyHolds)
}

func TestTokens(t *testing.T) {
	pg := server(t, testenv.PostgresConfig{})
	c := connect(t, pg.URL())
	exec(t, c, "create role app login; revoke create on schema public from public")
	app := urlWith(t, pg.URL(), "app", "", "")
	t.Run("no right", func(t *testing.T) {
		p := open(t, app, nil)
		h := acquire(t, p.NewLock("a"))
		if h.Token() == 0 {
			t.Error("the token is 0; there is a clock")
		}
		release(t, h)
		r, err := p.Check(context.Background())
		if err != nil || r.Facts["tokens"] != "clock" || len(r.Warnings) == 0 {
			t.Errorf("Check returned %+v, %v", r, err)
		}
		err = checkOpenFails(t, app, &postgres.Options{RequireToken: true}, core.ErrUnavailable, postgres.ErrNoToken)
		if !strings.Contains(err.Error(), postgres.TokenSQL("")) {
			t.Errorf("the error does not contain the fix: %v", err)
		}
	})
	t.Run("NoCreate", func(t *testing.T) {
		h := acquire(t, open(t, pg.URL(), &postgres.Options{NoCreate: true}).NewLock("a"))
		if h.Token() == 0 {
			t.Error("the token is 0; there is a clock")
		}
		release(t, h)
	})
	t.Run("given", func(t *testing.T) {
		exec(t, c, postgres.TokenSQL(""))
		h := acquire(t, open(t, app, &postgres.Options{RequireToken: true}).NewLock("a"))
		if h.Token() == 0 {
			t.Error("the token is 0")
		}
		release(t, h)
	})
	t.Run("wrong sequence", func(t *testing.T) {
		exec(t, c, "create sequence public.wrong cache 10")
		checkOpenFails(t, pg.URL(), &postgres.Options{TokenSequence: "public.wrong"}, core.ErrInvalid)
	})
	t.Run("own sequence", func(t *testing.T) {
		exec(t, c, `create schema "it's"`)
		p := open(t, pg.URL(), &postgres.Options{TokenSequence: "it's.Tokens", RequireToken: true})
		release(t, acquire(t, p.NewLock("a")))
		if !query[bool](t, c, `select to_regclass('"it''s"."Tokens"') is not null`) {
			t.Error("the sequence was not created")
		}
	})
	t.Run("dropped", func(t *testing.T) {
		p := open(t, pg.URL(), &postgres.Options{TokenSequence: "public.dropped", RequireToken: true})
		var held []core.Handle
		for i := range 8 {
			held = append(held, acquire(t, p.NewLock(fmt.Sprint(i))))
		}
		exec(t, c, "drop sequence public.dropped")
		var crowd sync.WaitGroup
		for i := range 4 {
			crowd.Go(func() {
				for range 20 {
					h, err := p.NewLock(fmt.Sprint("crowd-", i)).TryAcquire(context.Background())
					if err != nil || h.Token() == 0 {
						t.Error("the sequence is not recreated:", err)
						return
					}
					if err := h.Release(context.Background()); err != nil {
						t.Error(err)
					}
				}
			})
		}
		crowd.Wait()
		for _, h := range held {
			crowd.Go(func() {
				if err := errors.Join(h.Err(), h.Release(context.Background())); err != nil {
					t.Error("a hold was lost:", err)
				}
			})
		}
		crowd.Wait()
		require.Eventually(t, func() bool { return locks(t, c) == 0 }, hangs, tick, "no lock is left")
	})
}

// The sequence is 30 years ahead of the clock, which is more than a timeline is worth.
func TestStandby(t *testing.T) {
	primary := server(t, testenv.PostgresConfig{})
	p := open(t, primary.URL(), nil)
	exec(t, connect(t, primary.URL()), "select setval($1, nextval($1) + $2)", tokenSequence, (30 * 365 * 24 * time.Hour).Microseconds())
	h := acquire(t, p.NewLock("a"))
	before := h.Token()
	release(t, h)
	standby := server(t, testenv.PostgresConfig{StandbyOf: primary})
	checkOpenFails(t, standby.URL(), nil, core.ErrUnavailable, postgres.ErrStandby)
	held := acquire(t, p.NewLock("held")) // Locks are not replicated to the standby.
	if err := primary.Kill(); err != nil {
		t.Fatal(err)
	}
	awaitLoss(t, held)
	if err := standby.Promote(context.Background()); err != nil {
		t.Fatal(err)
	}
	q := open(t, standby.URL(), nil)
	next := acquire(t, q.NewLock("held"))
	if next.Token() <= held.Token() {
		t.Errorf("the token of the next holder is %d; that of the one who lost it was %d", next.Token(), held.Token())
	}
	release(t, next)
	h = acquire(t, q.NewLock("a"))
	if h.Token() <= before {
		t.Errorf("after the failover the token is %d; it was %d", h.Token(), before)
	}
	if (h.Token()-before)>>48 != 1 {
		t.Errorf("the tokens %d and %d are not one timeline apart", before, h.Token())
	}
	release(t, h)
}

func TestPooler(t *testing.T) {
	pg := server(t, testenv.PostgresConfig{})
	for _, mode := range []string{"transaction", "session"} {
		t.Run(mode, func(t *testing.T) {
			b := testenv.NewPgBouncer(t, testenv.PgBouncerConfig{Upstream: pg, Mode: mode})
			checkOpenFails(t, b.URL(), nil, core.ErrUnavailable, postgres.ErrPooler, errors.ErrUnsupported)
			c := connect(t, b.URL()+"&default_query_exec_mode=simple_protocol")
			tx, err := c.Begin(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			if err := postgres.AcquireTx(context.Background(), tx, "a"); err != nil {
				t.Fatal(err)
			}
			_, err = open(t, pg.URL(), nil).NewLock("a").TryAcquire(context.Background())
			require.ErrorIs(t, err, core.ErrNotAcquired)
			if err := tx.Commit(context.Background()); err != nil {
				t.Fatal(err)
			}
			if mode == "session" {
				p := open(t, b.URL(), &postgres.Options{AllowPooler: true})
				release(t, acquire(t, p.NewLock("a")))
			}
		})
	}
}

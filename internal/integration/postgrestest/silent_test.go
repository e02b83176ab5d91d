//go:build unix

package postgrestest

import (
	"context"
	"errors"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/postgres"
)

func hasIdleTimeout(t *testing.T, c *pgx.Conn) bool {
	return query[int](t, c, "select current_setting('server_version_num')::int") >= 140000
}

// behindProxy returns a provider whose proxy answers the server's keepalives, whatever becomes of the client.
func behindProxy(t *testing.T, db string, o *postgres.Options) (*postgres.Provider, *faultproxy.Proxy) {
	u, err := url.Parse(db)
	require.NoError(t, err)
	proxy := faultproxy.New(t, u.Host)
	p := open(t, proxyURL(t, db, proxy), o)
	t.Cleanup(proxy.Close) // Or the provider would not close before its ping timeout.
	return p, proxy
}

// Each way to a hold leaves the limit in force. The holder gives up before the server frees the lock.
func TestServerEndsSilentSessions(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	if !hasIdleTimeout(t, c) {
		t.Skip("PostgreSQL 13 has no idle_session_timeout")
	}
	type object func(p core.Provider, name string) core.Lock
	lock := object(core.Provider.NewLock)
	semaphore := func(p core.Provider, name string) core.Lock { return p.NewSemaphore(name, 1) }
	reader := func(p core.Provider, name string) core.Lock { return core.Reader(p.NewRWLock(name)) }
	writer := func(p core.Provider, name string) core.Lock { return core.Writer(p.NewRWLock(name)) }
	rival := open(t, db, nil)
	var cases sync.WaitGroup // They only wait, so -parallel should not limit them.
	defer cases.Wait()
	for name, x := range map[string]struct {
		silent, rival  object
		waits, givesUp bool
		failover       time.Duration
	}{
		"no wait":       {silent: lock, rival: lock},
		"lock":          {silent: lock, rival: lock, waits: true},
		"permit":        {silent: semaphore, rival: semaphore, waits: true},
		"reader":        {silent: reader, rival: writer, waits: true},
		"writer":        {silent: writer, rival: reader, waits: true},
		"a failed wait": {silent: semaphore, rival: semaphore, waits: true, givesUp: true},
		"failover":      {silent: lock, rival: lock, failover: 11 * time.Second},
	} {
		test := func(t *testing.T) {
			ctx, giveUp := context.WithTimeout(t.Context(), hangs)
			defer giveUp()
			options := &postgres.Options{PingTimeout: 5 * time.Second, EndSilentSessions: x.failover == 0, Failover: x.failover}
			if x.waits {
				first := acquire(t, x.rival(rival, name))
				endWait := sync.OnceFunc(func() {
					if x.givesUp {
						giveUp()
					}
					assert.NoError(t, first.Release(t.Context()))
				})
				options.Observer = core.ObserverFunc(func(_ context.Context, e core.Event) {
					if e.Type == core.EventWaiting {
						endWait()
					}
				})
			}
			p, proxy := behindProxy(t, db, options)
			h, err := x.silent(p, name).Acquire(ctx)
			if !x.givesUp {
				require.NoError(t, err)
			} else if err != nil {
				h = acquire(t, x.silent(p, name))
			}
			proxy.BlackHole()
			next := acquire(t, x.rival(rival, name))
			select {
			case <-h.Done():
			default:
				t.Error("the lock was granted before its holder gave up")
			}
			release(t, next)
		}
		cases.Go(func() { t.Run(name, test) })
	}
}

// Pings keep a holder's session, also through a pooler, and so does a statement that waits for longer than the limit.
func TestNightlyRunningClientsAreNotSilent(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	pg := server(t, testenv.PostgresConfig{})
	if !hasIdleTimeout(t, connect(t, pg.URL())) {
		t.Skip("PostgreSQL 13 has no idle_session_timeout")
	}
	options := &postgres.Options{PingTimeout: 8 * time.Second, WaitSlice: time.Hour, EndSilentSessions: true, AllowPooler: true}
	var holds []core.Handle
	var waiters sync.WaitGroup
	for name, url := range map[string]string{
		"direct":    pg.URL(),
		"PgBouncer": testenv.NewPgBouncer(t, testenv.PgBouncerConfig{Upstream: pg}).URL(),
		"Pgpool-II": testenv.NewPgpool(t, pg).URL(),
	} {
		holds = append(holds, acquire(t, open(t, url, options).NewLock(name)))
		waiter := open(t, url, options)
		waiters.Go(func() {
			assert.NoError(t, core.Do(t.Context(), waiter.NewLock(name), func(ctx context.Context) error { return core.HandleFromContext(ctx).Err() }))
		})
	}
	silent, proxy := behindProxy(t, pg.URL(), options)
	core.Keep(acquire(t, silent.NewLock("later")))
	proxy.BlackHole()
	release(t, acquire(t, open(t, pg.URL(), nil).NewLock("later"))) // So the limit has passed for the others too.
	for _, h := range holds {
		assert.NoError(t, h.Release(t.Context()))
	}
	waiters.Wait()
}

func TestServerThatCannotEndSilentSessions(t *testing.T) {
	t.Parallel()
	pg := server(t, testenv.PostgresConfig{})
	c := connect(t, pg.URL())
	exec(t, c, "create role app login; grant create on schema public to app")
	if hasIdleTimeout(t, c) {
		exec(t, c, "revoke select on pg_settings from public") // No setting can be changed.
	}
	db := "postgres://app@" + pg.Addr() + "/postgres?sslmode=disable"
	_, err := postgres.Open(t.Context(), db+"&end_silent_sessions=true", nil)
	require.ErrorIs(t, err, errors.ErrUnsupported)
	require.Equal(t, core.Option("EndSilentSessions"), core.Explain(err).Option)

	report, err := open(t, db+"&failover=20s", nil).Check(t.Context())
	require.NoError(t, err, "failover does without")
	require.NotContains(t, report.Facts, "silent_holders")
}

// By default a silent holder keeps its lock, and an operator can see why.
func TestInspectShowsSilentHolders(t *testing.T) {
	t.Parallel()
	pg := server(t, testenv.PostgresConfig{})
	c := connect(t, pg.URL())
	exec(t, c, "create role stranger login; select pg_advisory_lock(1)")
	options := &postgres.Options{Keys: postgres.Raw, PingInterval: 100 * time.Millisecond, PingTimeout: 6 * time.Second, ServerTimeout: 10 * time.Second}
	operator := open(t, pg.URL(), options)
	defer release(t, acquire(t, operator.NewLock("2")))
	p, proxy := behindProxy(t, pg.URL(), options)
	core.Keep(acquire(t, p.NewLock("3")))
	proxy.BlackHole()

	silentSince := func(p core.Provider, name string) time.Time {
		all, err := core.Inspect(t.Context(), p, name)
		require.NoError(t, err)
		require.NotEmpty(t, all, "the lock is still held")
		return all[0].Holders[0].SilentSince
	}
	require.Eventually(t, func() bool { return !silentSince(operator, "3").IsZero() }, hangs, 500*time.Millisecond)
	since := silentSince(operator, "3")
	require.Greater(t, time.Since(since), options.ServerTimeout)
	require.Zero(t, silentSince(operator, "1"), "another program need not ping")
	require.Zero(t, silentSince(operator, "2"), "a holder that only pings")
	require.Zero(t, silentSince(open(t, "postgres://stranger@"+pg.Addr()+"/postgres?sslmode=disable", options), "3"), "for a role that may not see it")
	listed, err := operator.List(t.Context(), "key 3")
	require.NoError(t, err)
	require.Equal(t, since, listed[0].Holders[0].SilentSince)
}

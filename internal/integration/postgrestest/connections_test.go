//go:build unix

package postgrestest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
)

// defaultMaxWaiters is the default of Options.MaxWaiters.
const defaultMaxWaiters = 8

// A burst is a provider that waits for defaultMaxWaiters locks, which another one holds. It also holds a lock
// itself, so each wait in the server's queue needs a new connection.
type burst struct {
	holder  *postgres.Provider
	held    []core.Handle
	results chan error
}

func beginBurst(t *testing.T, holder, p *postgres.Provider) *burst {
	b := &burst{holder: holder, results: make(chan error, defaultMaxWaiters)}
	own := acquire(t, p.NewLock("own"))
	t.Cleanup(func() { _ = own.Release(context.Background()) })
	for i := range defaultMaxWaiters {
		name := fmt.Sprint("order ", i)
		b.held = append(b.held, acquire(t, holder.NewLock(name)))
		go func() {
			b.results <- core.Do(t.Context(), p.NewLock(name), func(context.Context) error { return nil })
		}()
	}
	for i := range defaultMaxWaiters {
		awaitWaiters(t, holder, fmt.Sprint("order ", i), 1)
	}
	return b
}

// end releases the locks, and checks that each wait gets its own.
func (b *burst) end(t *testing.T) {
	for _, h := range b.held {
		release(t, h)
	}
	for range b.held {
		assert.NoError(t, receive(t, b.results))
	}
}

// requireStays reads a count eight times, 50 ms apart, and requires that it is always want.
func requireStays(t *testing.T, want int, count func() int) {
	t.Helper()
	for range 8 {
		require.Equal(t, want, count())
		time.Sleep(50 * time.Millisecond)
	}
}

func sessionsOf(t *testing.T, c *pgx.Conn, user string) int {
	return query[int](t, c, "select count(*) from pg_stat_activity where usename = $1", user)
}

// Each limit allows 16 connections, so a wait takes none beyond the twelfth. The exception is a provider's only wait.
func TestWaitsLeaveAQuarterOfTheConnections(t *testing.T) {
	t.Parallel()
	const limit = 16
	const threeQuarters = 12
	for name, x := range map[string]struct {
		setUp   string // SQL, in which the role is "app"
		server  bool   // the limit is max_connections
		inUse   int    // connections before the first wait, the provider's own included
		options postgres.Options
		queued  int // waits in the server's queue
	}{
		"role":                {setUp: "alter role app connection limit 16", inUse: 9, queued: threeQuarters - 9},
		"database":            {setUp: "alter database postgres connection limit 16", inUse: 9, queued: threeQuarters - 9},
		"server":              {server: true, inUse: 9, queued: threeQuarters - 9},
		"always nearly full":  {setUp: "alter role app connection limit 16", inUse: 13, queued: 1},
		"there is room":       {setUp: "alter role app connection limit 16", inUse: 4, queued: defaultMaxWaiters},
		"max_waiters is set":  {setUp: "alter role app connection limit 16", inUse: 8, options: postgres.Options{MaxWaiters: 8}, queued: 8},
		"the role cannot see": {setUp: "alter role app connection limit 16; revoke select on pg_stat_activity from public", inUse: 8, queued: 8},
	} {
		t.Run(name, func(t *testing.T) {
			settings := map[string]string{}
			if x.server {
				settings = map[string]string{"max_connections": fmt.Sprint(limit), "superuser_reserved_connections": "0"}
			}
			pg := testenv.NewPostgres(t, testenv.PostgresConfig{Settings: settings})
			c := connect(t, pg.URL())
			exec(t, c, "create role app login; "+x.setUp)
			app := pg.URL() + "&user=app"
			holder := open(t, pg.URL(), nil)
			others := x.inUse - 1
			if name == "database" || name == "server" {
				others -= 2 // The holder and the test count too.
			}
			for range others {
				connect(t, app)
			}
			p := open(t, app, &x.options)
			b := beginBurst(t, holder, p)
			// Inspect has had connections of its own, so a count may have been one too high, until the next.
			require.Eventually(t, func() bool { return waitingFor(t, c) >= x.queued }, hangs, tick)
			require.Eventually(t, func() bool { return sessionsOf(t, c, "app") == others+1+x.queued }, hangs, tick)
			// A wait leaves the queue for a moment between two slices, so only a greater number is a fault.
			requireStays(t, x.queued, func() int { return max(waitingFor(t, c), x.queued) })
			b.end(t)
			require.NotContains(t, pg.Log(), "ERROR")
			require.NotContains(t, pg.Log(), "too many")
		})
	}
}

// After a burst, a provider keeps the connection with its hold, and one for the next wait.
func TestSurplusConnectionsCloseAfterABurst(t *testing.T) {
	t.Parallel()
	const ping = 50 * time.Millisecond
	for idleTimeout, want := range map[time.Duration]int{0: 2, time.Hour: 1 + defaultMaxWaiters} {
		db, c := database(t)
		user, asUser := role(t, db, c, "")
		p := open(t, asUser, &postgres.Options{IdleTimeout: idleTimeout, MaxWaiters: defaultMaxWaiters, PingInterval: ping, ServerTimeout: time.Minute})
		b := beginBurst(t, open(t, db, nil), p)
		b.end(t)
		// The default of IdleTimeout is a minute.
		require.Eventually(t, func() bool { return sessionsOf(t, c, user) == want }, 30*time.Second, tick)
		requireStays(t, want, func() int { return sessionsOf(t, c, user) })
	}
}

// Each grant keeps the connection of its wait, so the next wait needs another. Those connections must not serve further
// waits afterwards, or the provider would grow by one with each grant.
func TestGrantsDoNotGrowAProviderOnANearlyFullServer(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	user, asUser := role(t, db, c, "")
	exec(t, c, "alter role "+user+" connection limit 24")
	const others = 18 // three quarters
	for range others {
		connect(t, asUser)
	}
	holder := open(t, db, nil)
	p := open(t, asUser, nil) // An unused connection stays for 2 s, in which a wait that polls would take it.
	defer release(t, acquire(t, p.NewLock("own")))

	// Three locks are granted after a wait each, and held together.
	var granted []core.Handle
	for i := range 3 {
		name := fmt.Sprint("granted ", i)
		h := acquire(t, holder.NewLock(name))
		result := make(chan core.Handle, 1)
		go func() {
			own, err := p.NewLock(name).Acquire(t.Context())
			assert.NoError(t, err)
			result <- own
		}()
		require.Eventually(t, func() bool { return blockedAt(t, c, name) == 1 }, hangs, tick)
		release(t, h)
		granted = append(granted, receive(t, result))
	}
	for i := range 4 {
		name := fmt.Sprint("awaited ", i)
		defer release(t, acquire(t, holder.NewLock(name)))
		go func() { _, _ = p.NewLock(name).Acquire(t.Context()) }()
		awaitWaiters(t, holder, name, 1)
	}
	for _, h := range granted {
		release(t, h)
	}

	const forHolds, forTheWait, unused = 1, 1, 1
	require.Eventually(t, func() bool { return sessionsOf(t, c, user) <= others+forHolds+forTheWait+unused }, hangs, tick)
}

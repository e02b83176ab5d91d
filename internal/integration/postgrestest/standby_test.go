//go:build unix

package postgrestest

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/postgres"
)

// standBy waits for a lock in the background, as the standby of an election does.
func standBy(t *testing.T, l core.Lock) <-chan core.Handle {
	granted := make(chan core.Handle, 1)
	go func() {
		if h, err := l.Acquire(driver.AsStandby(t.Context())); err == nil {
			granted <- h
		}
	}()
	return granted
}

// awaitWaiters returns when Inspect shows that many waiters of a name.
func awaitWaiters(t *testing.T, p *postgres.Provider, name string, want int) {
	t.Helper()
	require.Eventually(t, func() bool {
		all, err := p.Inspect(t.Context(), name)
		return err == nil && len(all) == 1 && len(all[0].Waiters) == want
	}, hangs, 10*tick, "%d processes wait for %q", want, name)
}

func blockedSessions(t *testing.T, c *pgx.Conn) int { return countAdvisoryLocks(t, c, false) }

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(hangs):
		t.Fatal("nothing comes")
	}
	return v
}

// A blocked statement is logged as slow, and as waiting for a lock. So a standby has none, unless an option asks for
// the server's queue. It takes over after a release, and after a crash, which sends no notification.
func TestStandbysAreNotBlockedAtTheServer(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		options postgres.Options
		blocked int
	}{
		"default":    {},
		"wait_slice": {postgres.Options{WaitSlice: time.Hour}, 1},
		"max_queue":  {postgres.Options{MaxQueue: 8}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			db, c := database(t)
			standby := open(t, db, &x.options)
			for _, crashes := range []bool{false, true} {
				leader := open(t, db, nil)
				h := acquire(t, leader.NewLock("leader"))
				granted := standBy(t, standby.NewLock("leader"))
				awaitWaiters(t, leader, "leader", 1)
				require.Eventually(t, func() bool { return blockedSessions(t, c) == x.blocked }, hangs, tick)
				if x.blocked == 0 {
					// One polling standby is no lock of its own.
					list, err := leader.List(t.Context(), "")
					require.NoError(t, err)
					require.Len(t, list, 1)
				}
				if crashes {
					_, err := standby.Break(t.Context(), core.KindLock, "leader")
					require.NoError(t, err)
				} else {
					release(t, h)
				}
				release(t, receive(t, granted))
			}
		})
	}
}

// The standby is far from the server, so the process that has just released would win any race for the lock.
func TestStandbyGoesBeforeTheProcessThatHasReleased(t *testing.T) {
	t.Parallel()
	failed := errors.New("the attempt has failed")
	slot := time.Now()
	for name, call := range map[string]func(context.Context, *postgres.Provider, func(context.Context) error) error{
		"election": func(ctx context.Context, p *postgres.Provider, fn func(context.Context) error) error {
			return core.Elect(ctx, p.NewLock("work"), fn)
		},
		"election by a semaphore": func(ctx context.Context, p *postgres.Provider, fn func(context.Context) error) error {
			return core.Elect(ctx, p.NewSemaphore("work", 1), fn)
		},
		"once": func(ctx context.Context, p *postgres.Provider, fn func(context.Context) error) error {
			return core.Once(ctx, p.NewLock("work"), slot, fn)
		},
		"job": func(ctx context.Context, p *postgres.Provider, fn func(context.Context) error) error {
			return core.NewJob(p, "work", core.Every(24*time.Hour, noonZone()), &core.JobOptions{Attempts: 5}).Run(ctx, fn)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, _ := database(t)
			near := open(t, db, nil)
			far, proxy := behindProxy(t, db, nil)
			ctx, stop := context.WithCancel(t.Context())
			var hosts sync.WaitGroup
			defer hosts.Wait()
			defer stop()

			turns := make(chan string, 10)
			stepDown := make(chan struct{})
			host := func(name string, p *postgres.Provider) {
				for ctx.Err() == nil {
					_ = call(ctx, p, func(ctx context.Context) error {
						turns <- name
						select {
						case <-stepDown:
						case <-ctx.Done():
						}
						return failed
					})
				}
			}
			hosts.Go(func() { host("near", near) })
			require.Equal(t, "near", receive(t, turns))
			hosts.Go(func() { host("far", far) })
			awaitWaiters(t, near, "work", 1)
			proxy.SetRoundTrip(30 * time.Millisecond)
			stepDown <- struct{}{}
			require.Equal(t, "far", receive(t, turns))
		})
	}
}

// noonZone returns a zone in which it is about noon, so that no day ends during a test.
func noonZone() *time.Location { return time.FixedZone("noon", (12-time.Now().UTC().Hour())*3600) }

// A standby that is paused still listens. It delays a new one, but does not keep it from a free lock.
func TestPausedStandbyKeepsNobodyOut(t *testing.T) {
	t.Parallel()
	db, _ := database(t)
	leader := open(t, db, nil)
	paused, proxy := behindProxy(t, db, nil)
	h := acquire(t, leader.NewLock("leader"))
	standBy(t, paused.NewLock("leader"))
	awaitWaiters(t, leader, "leader", 1)
	proxy.Stall(faultproxy.Up)
	release(t, h)
	release(t, receive(t, standBy(t, leader.NewLock("leader"))))
}

// Two ordinary waiters pass a lock between them in the server's queue, so that it is never free. The standby's
// provider has used up its connections for waits.
func TestStandbyGetsItsTurnAtABusyLock(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, nil)
	q := open(t, db, nil)
	own := open(t, db, &postgres.Options{MaxWaiters: 1})
	defer release(t, acquire(t, p.NewLock("long")))
	go func() { _, _ = own.NewLock("long").Acquire(t.Context()) }()
	awaitWaiters(t, p, "long", 1)
	h := acquire(t, p.NewLock("busy"))
	granted := standBy(t, own.NewLock("busy"))
	awaitWaiters(t, p, "busy", 1)
	blocked := func() int { return blockedAt(t, c, "busy") }

	for giveUp := time.Now().Add(hangs); len(granted) == 0; p, q = q, p {
		require.True(t, time.Now().Before(giveUp), "the standby gets no turn")
		before := blocked() // the standby, once it has joined the queue
		next := make(chan core.Handle, 1)
		go func(l core.Lock) {
			h, err := l.Acquire(t.Context())
			assert.NoError(t, err)
			next <- h
		}(q.NewLock("busy"))
		require.Eventually(t, func() bool { return blocked() > before }, hangs, tick)
		release(t, h)
		select {
		case h = <-next:
		case own := <-granted:
			release(t, own)
			release(t, receive(t, next))
			return
		}
	}
}

// blockedAt returns how many sessions wait in the server's queue for a lock.
func blockedAt(t *testing.T, c *pgx.Conn, name string) int {
	return query[int](t, c, `select count(*) from pg_locks where locktype = 'advisory' and not granted
		and database = (select oid from pg_database where datname = current_database())
		and (classid::bigint << 32 | objid::bigint) = $1`, postgres.LockKey("", name))
}

// The end of a transaction sends no notification. Each transaction has a new connection, and ends when the next one waits.
func TestStandbyGetsItsTurnAmongTransactions(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	locked := make(chan *pgx.Conn, 1)
	lockInTransaction := func() {
		conn := connect(t, db)
		exec(t, conn, "begin")
		go func() {
			if _, err := conn.Exec(t.Context(), "select pg_advisory_xact_lock($1)", postgres.LockKey("", "busy")); assert.NoError(t, err) {
				locked <- conn
			}
		}()
	}
	lockInTransaction()
	holder := receive(t, locked)
	granted := standBy(t, open(t, db, nil).NewLock("busy"))
	for giveUp := time.Now().Add(2 * hangs); ; {
		require.True(t, time.Now().Before(giveUp), "the standby gets no turn")
		lockInTransaction()
		require.Eventually(t, func() bool { return blockedAt(t, c, "busy") > 0 }, hangs, tick)
		time.Sleep(500 * time.Millisecond)
		require.NoError(t, holder.Close(t.Context()))
		select {
		case holder = <-locked:
		case own := <-granted:
			release(t, own)
			receive(t, locked)
			return
		}
	}
}

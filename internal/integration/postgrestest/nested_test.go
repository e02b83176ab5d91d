//go:build unix

package postgrestest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/postgres"
)

func TestTransactionThatWaitsForItsCallerSaysSo(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	p := open(t, db, nil)
	held, cancel := core.WithHandle(t.Context(), acquire(t, p.NewLock("mine")))
	defer cancel()
	core.Keep(acquire(t, p.NewLock("theirs")))
	tx, err := c.Begin(t.Context())
	require.NoError(t, err)
	for name, text := range map[string]string{"mine": "held by the caller itself", "theirs": "held elsewhere"} {
		ctx, cancel := context.WithTimeout(held, time.Second)
		err := postgres.AcquireTx(ctx, tx, name)
		cancel()
		require.ErrorIs(t, err, core.ErrNotAcquired)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, text)
	}
}

// Holds that were granted after a wait keep only a few connections, and a later waiter still passes a queue that never ends.
func TestHandedOverHoldsKeepFewConnections(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	user, userURL := role(t, db, c, "")
	opts := &postgres.Options{MaxWaiters: 1, WaitSlice: time.Hour, PingTimeout: 5 * time.Minute, ServerTimeout: 10 * time.Minute}
	const usual = 3 // one for the holds, and twice MaxWaiters

	rivals := []core.Provider{open(t, db, opts), open(t, db, opts)} // They create the token sequence, so p replaces no connection.
	p := open(t, userURL, opts)
	holding := func() int {
		return query[int](t, c, "select count(distinct pid) from pg_locks join pg_stat_activity using (pid) where locktype = 'advisory' and usename = $1", user)
	}
	awaitQueue := func(n int) {
		require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == n }, hangs, tick, "%d wait at the server", n)
	}
	wait := func(p core.Provider, name string) <-chan core.Handle {
		got := make(chan core.Handle, 1)
		go func() { got <- acquire(t, p.NewLock(name)) }()
		return got
	}
	for i := range 12 {
		theirs := acquire(t, rivals[0].NewLock(fmt.Sprint(i)))
		mine := wait(p, fmt.Sprint(i))
		awaitQueue(1)
		release(t, theirs)
		core.Keep(<-mine)
	}
	require.Equal(t, usual, holding())

	// A rival always queues behind the provider, which keeps its nth spare connection after n lost turns.
	var last core.Handle
	for spare := 1; spare <= 4; spare++ {
		name := fmt.Sprint("busy ", spare)
		theirs := acquire(t, rivals[0].NewLock(name))
		mine := wait(p, name)
		for turn := 1; turn <= spare; turn++ {
			awaitQueue(1)
			next := wait(rivals[turn%2], name)
			awaitQueue(2)
			release(t, theirs)
			theirs = <-next
		}
		awaitQueue(1)
		release(t, theirs)
		release(t, <-mine)

		// The next acquire loses no turn.
		theirs = acquire(t, rivals[0].NewLock(name))
		mine = wait(p, name)
		awaitQueue(1)
		release(t, theirs)
		last = <-mine
		core.Keep(last)
		require.Equal(t, usual+spare, holding())
	}

	// At the bound, a wait is woken by a notification.
	theirs := acquire(t, rivals[0].NewLock("beyond"))
	before := countAdvisoryLocks(t, c, true)
	mine := wait(p, "beyond")
	require.Eventually(t, func() bool {
		return countAdvisoryLocks(t, c, true)+countAdvisoryLocks(t, c, false) > before
	}, hangs, tick, "the wait has begun")
	release(t, theirs)
	core.Keep(<-mine)
	require.Equal(t, usual+4, holding())
	checkStillHeld(t, last)

	for _, kind := range []history.Kind{history.Lock, history.RWLock, history.Semaphore} {
		competeUntilServed(t, kind, p, append(rivals, open(t, db, opts), open(t, db, opts)))
	}
	require.LessOrEqual(t, holding(), usual+4)
	for _, name := range []string{"1", "2", "busy 1", "busy 2", "busy 3", "busy 4"} { // The waits have borrowed their connections.
		_, err := rivals[0].NewLock(name).TryAcquire(t.Context())
		require.ErrorIs(t, err, core.ErrNotAcquired, name)
	}
}

// competeUntilServed lets rivals keep an object busy until p has had 50 holds, and checks the history. Half of
// the acquires of p are cancelled at a random moment.
func competeUntilServed(t *testing.T, kind history.Kind, p core.Provider, rivals []core.Provider) {
	running, stop := context.WithTimeout(t.Context(), hangs)
	defer stop()
	const wanted = 50
	var clock, served atomic.Int64
	var actors sync.WaitGroup
	providers := append([]core.Provider{p, p}, rivals...)
	ops := make([][]history.Op, len(providers))
	for i, provider := range providers {
		random := rand.New(rand.NewPCG(uint64(i), 0))
		actors.Go(func() {
			for running.Err() == nil && served.Load() < wanted {
				op := history.Op{Actor: uint64(i + 1), Shared: kind == history.RWLock && random.IntN(2) == 0, Call: clock.Add(1)}
				ctx, cancel := context.WithCancel(running)
				if provider == p && random.IntN(2) == 0 {
					time.AfterFunc(time.Duration(random.IntN(10))*time.Millisecond, cancel)
				}
				h, err := sideOf(provider, kind, op.Shared).Acquire(ctx)
				if cancel(); err != nil {
					assert.ErrorIs(t, err, context.Canceled)
					continue
				}
				op.Return = clock.Add(1)
				op.Outcome = history.OK
				op.Token = h.Token()
				time.Sleep(3 * time.Millisecond)
				end := history.Op{Actor: op.Actor, Action: history.Release, Outcome: history.OK, Call: clock.Add(1)}
				assert.NoError(t, h.Release(t.Context()))
				end.Return = clock.Add(1)
				ops[i] = append(ops[i], op, end)
				if provider == p {
					served.Add(1)
				}
			}
		})
	}
	actors.Wait()
	require.GreaterOrEqual(t, served.Load(), int64(wanted))
	history.Require(t, history.Object{Name: "contended", Kind: kind, Limit: 2, Tokens: history.Following}, slices.Concat(ops...))
}

func sideOf(p core.Provider, kind history.Kind, shared bool) core.Lock {
	switch {
	case kind == history.Lock:
		return p.NewLock("contended")
	case kind == history.Semaphore:
		return p.NewSemaphore("contended", 2)
	case shared:
		return core.Reader(p.NewRWLock("contended"))
	}
	return core.Writer(p.NewRWLock("contended"))
}

//go:build unix

package postgrestest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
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
	opts := &postgres.Options{MaxWaiters: 1, WaitSlice: time.Hour, PingTimeout: 30 * time.Second, ServerTimeout: time.Minute}
	const usual = 3 // one for the holds, and twice MaxWaiters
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
	rivals := []core.Provider{open(t, db, opts), open(t, db, opts)}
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
}

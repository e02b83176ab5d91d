//go:build unix

package postgrestest

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/postgres"
)

// Holds that were granted after a wait keep only a few connections, and a later waiter still passes a queue that never ends.
func TestHandedOverHoldsKeepFewConnections(t *testing.T) {
	logged := captureLog(t)
	db, c := database(t)
	user, userURL := role(t, db, c, "")
	opts := &postgres.Options{MaxWaiters: 1, WaitSlice: time.Hour, PingTimeout: 5 * time.Minute, ServerTimeout: 10 * time.Minute}
	const usual = 2 // one for the holds, and MaxWaiters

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
		go func() { got <- acquireWithoutDeadline(t, p.NewLock(name)) }()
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

	// A waiter for a permit loses no turn, and its hold needs no connection.
	for i := range 6 {
		theirs := acquire(t, rivals[0].NewSemaphore(fmt.Sprint(i), 1))
		ctx, waits := whenWaiting(t.Context())
		go func() { <-waits; release(t, theirs) }()
		mine, err := p.NewSemaphore(fmt.Sprint(i), 1).Acquire(ctx)
		require.NoError(t, err)
		core.Keep(mine)
	}
	require.Equal(t, usual, holding())

	// A rival always queues behind the provider, which keeps one more connection after one lost turn.
	const busyLocks = 5
	for n := 1; n <= busyLocks; n++ {
		require.NotContains(t, logged(), "more connections than usual")
		name := fmt.Sprint("busy ", n)
		passOn := func(from core.Handle, rival core.Provider) <-chan core.Handle {
			awaitQueue(1)
			const waitsBesideHolds = "select count(*) from pg_locks w join pg_locks h using (pid, locktype) join pg_stat_activity using (pid) where not w.granted and h.granted and usename = $1"
			require.Zero(t, query[int](t, c, waitsBesideHolds, user), "the server could find a false deadlock")
			next := wait(rival, name)
			awaitQueue(2)
			release(t, from)
			return next
		}
		theirs := acquire(t, rivals[0].NewLock(name))
		mine := wait(p, name)
		next := passOn(<-passOn(theirs, rivals[1]), rivals[0])
		release(t, <-mine)
		theirs = <-next

		// The next acquire loses no turn.
		mine = wait(p, name)
		next = passOn(theirs, rivals[1])
		release(t, <-mine)
		theirs = <-next

		mine = wait(p, name)
		awaitQueue(1)
		release(t, theirs)
		core.Keep(<-mine)
		require.Equal(t, usual+n, holding())
	}
	require.Contains(t, logged(), "more connections than usual")

	for _, kind := range []history.Kind{history.Lock, history.RWLock, history.Semaphore} {
		competeUntilServed(t, kind, p, append(rivals, open(t, db, opts), open(t, db, opts)))
	}
	require.Eventually(t, func() bool { return holding() == usual+busyLocks }, hangs, tick)
}

func acquireWithoutDeadline(t *testing.T, l core.Lock) core.Handle {
	h, err := l.Acquire(t.Context())
	assert.NoError(t, err)
	return h
}

// A hold is moved to a shared connection only if no rival would get the lock meanwhile.
func TestWaitWithADeadlineLosesNoTurn(t *testing.T) {
	t.Parallel()
	db, c := database(t)
	user, userURL := role(t, db, c, "")
	opts := &postgres.Options{MaxWaiters: 1, WaitSlice: time.Hour}
	holder := open(t, db, opts)
	rival := open(t, db, opts)
	p := open(t, userURL, opts)
	for i, connections := range []int{1, 2, 2, 3} {
		theirs := acquire(t, holder.NewLock(fmt.Sprint(i)))
		mine := make(chan core.Handle)
		go func() { mine <- acquireWithoutDeadline(t, core.Within(p.NewLock(fmt.Sprint(i)), hangs)) }()
		require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == 1 }, hangs, tick)
		if i == 3 {
			go core.Do(t.Context(), rival.NewLock("3"), func(ctx context.Context) error { <-ctx.Done(); return nil })
			require.Eventually(t, func() bool { return countAdvisoryLocks(t, c, false) == 2 }, hangs, tick)
		}
		release(t, theirs)
		core.Keep(<-mine)
		require.Equal(t, connections, query[int](t, c, "select count(distinct pid) from pg_locks join pg_stat_activity using (pid) where locktype = 'advisory' and usename = $1", user))
	}
}

func TestWaitGoesOnIfItsConnectionIsRefused(t *testing.T) {
	for _, byProxy := range []bool{false, true} {
		logged := captureLog(t)
		db, c := database(t)
		user, userURL := role(t, db, c, "")
		theirs := acquire(t, open(t, db, nil).NewLock("a"))
		proxy := faultproxy.New(t, c.PgConn().Conn().RemoteAddr().String())
		p := open(t, proxyURL(t, userURL, proxy), nil)
		kept := acquire(t, p.NewLock("kept"))
		if proxy.Refuse(byProxy); !byProxy {
			exec(t, c, "alter role "+user+" connection limit 1")
		}
		mine := make(chan core.Handle)
		go func() { mine <- acquire(t, p.NewLock("a")) }()
		require.Eventually(t, func() bool { return strings.Contains(logged(), "a wait that has no connection") }, hangs, tick)
		release(t, theirs)
		release(t, <-mine)
		release(t, kept)
	}
}

// whenWaiting returns a context, and a channel that is closed when an acquire with that context waits.
func whenWaiting(ctx context.Context) (context.Context, <-chan struct{}) {
	waits := make(chan struct{})
	report := sync.OnceFunc(func() { close(waits) })
	return context.WithValue(ctx, core.EventWaiting, func(error) { report() }), waits
}

// captureLog returns a function that reads the default log. The test must not be parallel.
func captureLog(t *testing.T) (read func() string) {
	file, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	log.SetOutput(file)
	t.Cleanup(func() {
		log.SetOutput(os.Stderr)
		require.NoError(t, file.Close())
	})
	return func() string {
		text, err := os.ReadFile(file.Name())
		assert.NoError(t, err)
		return string(text)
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

//go:build unix

package redistest

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/simredis"
	"github.com/distlock/distlock-go/redis"
)

// A fault decides what happens to one request. do executes the request on the server.
type fault func(do func()) error

// A scriptedNetwork is a faultyNetwork on which the next requests meet the planned faults,
// in order.
type scriptedNetwork struct {
	faultyNetwork
	mu     sync.Mutex
	faults []fault
}

func (n *scriptedNetwork) plan(faults ...fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = faults
}

func (n *scriptedNetwork) Carry(ctx context.Context, do func()) error {
	n.mu.Lock()
	if len(n.faults) == 0 {
		n.mu.Unlock()
		return n.faultyNetwork.Carry(ctx, do)
	}
	next := n.faults[0]
	n.faults = n.faults[1:]
	n.mu.Unlock()
	return next(do)
}

// A simulatedServer runs in virtual time, and its clock can be set.
type simulatedServer struct {
	*simredis.Server
	ahead atomic.Int64
}

func simulate() *simulatedServer {
	s := new(simulatedServer)
	s.Server = simredis.New(func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) })
	return s
}

// process returns a provider with its own connection.
func (s *simulatedServer) process(t *testing.T, o *redis.Options) (*redis.Provider, *scriptedNetwork) {
	t.Helper()
	way := new(scriptedNetwork)
	client := s.Client("simulated:1", way)
	t.Cleanup(func() { _ = client.Close() })
	p, err := redis.New(client, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = p.Close() })
	return p, way
}

// tooLate makes the server refuse a request as too late, by setting its clock ahead for a
// moment.
func (s *simulatedServer) tooLate(do func()) error {
	defer s.ahead.Add(-int64(time.Minute))
	s.ahead.Add(int64(time.Minute))
	do()
	return nil
}

// An attempt queues and the reply is lost. Its grant expires while the message is delayed,
// and another process acquires. The retry is refused as too late, and the next retry queues
// the attempt again. That reply does not mention the grant, whose message arrives
// afterwards.
func TestExpiredGrantAfterARetryThatWasTooLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const claimTime = time.Second
		s := simulate()
		holder, _ := s.process(t, &redis.Options{Claim: claimTime})
		waiter, way := s.process(t, &redis.Options{Claim: claimTime})
		h := acquire(t, holder.NewLock("before")) // The waiter subscribes, and the server loads the scripts.
		time.AfterFunc(time.Second, func() { _ = h.Release(t.Context()) })
		release(t, acquire(t, waiter.NewLock("before")))

		first := acquire(t, holder.NewLock("a"))
		resend := make(chan struct{})
		way.plan(func(do func()) error { do(); <-resend; return io.EOF }, s.tooLate)
		served := make(chan error, 1)
		go func() {
			served <- core.Do(t.Context(), waiter.NewLock("a"), func(context.Context) error { return nil })
		}()
		synctest.Wait()

		s.ahead.Store(int64(2 * time.Second))
		way.delay.Store(int64(claimTime + 300*time.Millisecond))
		release(t, first)
		time.Sleep(claimTime + 100*time.Millisecond)
		second, err := holder.NewLock("a").TryAcquire(t.Context())
		require.NoError(t, err)
		s.ahead.Store(0)
		close(resend)
		time.Sleep(time.Second)
		require.Empty(t, served, "the waiter acquired while the lock was held")
		release(t, second)
		require.NoError(t, <-served)
	})
}

// The reply to an import is lost, and a later request finds the import done. The hold counts
// its lease from that request, so the server must too.
func TestRepeatedImportRenewsTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulate()
		exporter, _ := s.process(t, nil)
		importer, way := s.process(t, nil)
		export := func(name string) string {
			text, err := acquire(t, exporter.NewLock(name)).(core.Exporter).Export(t.Context())
			require.NoError(t, err)
			return text
		}
		h, err := importer.NewLock("before").(core.Importer).Import(t.Context(), export("before")) // The server loads the script.
		require.NoError(t, err)
		release(t, h)

		way.plan(func(do func()) error { do(); time.Sleep(2 * time.Second); return io.EOF }, s.tooLate)
		h, err = importer.NewLock("a").(core.Importer).Import(t.Context(), export("a"))
		require.NoError(t, err)
		way.closed.Store(true)
		next := acquire(t, exporter.NewLock("a"))
		require.ErrorIs(t, h.Err(), core.ErrLost, "the lock has two holders")
		way.closed.Store(false)
		release(t, next)
	})
}

// A waiter finds its grant by a poll, and exports the hold. Then the grant message arrives.
// It must not be treated as a grant for an abandoned attempt, which would release the hold.
func TestDelayedGrantMessageLeavesAnExportedHold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulate()
		other, _ := s.process(t, nil)
		exporter, way := s.process(t, &redis.Options{WaitLease: time.Second})
		first := acquire(t, other.NewLock("a"))
		time.AfterFunc(time.Second, func() {
			way.delay.Store(int64(2 * time.Second))
			_ = first.Release(t.Context())
		})
		text, err := acquire(t, exporter.NewLock("a")).(core.Exporter).Export(t.Context())
		require.NoError(t, err)
		time.Sleep(3 * time.Second)
		h, err := other.NewLock("a").(core.Importer).Import(t.Context(), text)
		require.NoError(t, err)
		release(t, h)
	})
}

// A request that writes a value is delayed, and arrives after a later write of the same hold
// was confirmed. The value stays, and the next hold can write again.
func TestDelayedWriteDoesNotReplaceALaterValue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulate()
		p, way := s.process(t, nil)
		lock := p.NewLock("a")
		for range 2 {
			h := acquire(t, lock)
			write := func(text string) {
				require.NoError(t, h.(core.WordWriter).WriteWord(t.Context(), text))
				got, err := lock.(core.WordReader).ReadWord(t.Context())
				require.NoError(t, err)
				require.Equal(t, core.Value{Text: text, Token: h.Token()}, got)
			}
			write("step 0")
			var arrive func()
			way.plan(func(do func()) error { arrive = do; return io.EOF })
			write("step 1")
			write("step 2")
			arrive()
			stored, _ := s.Members("distlock:{a}:word")
			require.Equal(t, fmt.Sprint(h.Token(), " step 2"), stored, "in the format that all releases read")
			release(t, h)
		}
	})
}

// A late copy of an acquire makes its attempt the holder again, after the hold was exported, imported and
// released. That does not let anybody import the hold a second time.
func TestALateAcquireAllowsNoSecondImport(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulate()
		p, way := s.process(t, nil)
		lock := p.NewLock("a")
		release(t, acquire(t, lock)) // The server loads the script.
		var deliverAgain func()
		way.plan(func(do func()) error { deliverAgain = do; do(); return nil })
		first, err := core.Export(t.Context(), acquire(t, lock))
		require.NoError(t, err)
		h, err := core.Import(t.Context(), lock, first)
		require.NoError(t, err)
		second, err := core.Export(t.Context(), h)
		require.NoError(t, err)
		h, err = core.Import(t.Context(), lock, second)
		require.NoError(t, err)
		release(t, h)

		deliverAgain()
		holder, _ := s.Members("distlock:{a}")
		require.NotEmpty(t, holder)
		_, err = core.Import(t.Context(), lock, first)
		require.ErrorIs(t, err, core.ErrLost)
	})
}

// An acquire that was retried is cancelled again once its first request has expired. If that cancellation overtakes
// the release, the release finds no hold, although nothing was lost.
func TestSlowReleaseAfterARetriedAcquire(t *testing.T) {
	t.Parallel()
	for held := time.Duration(0); held < 3*time.Second; held += 200 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			p, way := simulate().process(t, nil)
			release(t, acquire(t, p.NewLock("before"))) // The server loads the script.
			way.plan(func(func()) error { return io.EOF })
			h := acquire(t, p.NewLock("a"))
			time.Sleep(held)
			way.plan(func(do func()) error {
				time.Sleep(300 * time.Millisecond)
				do()
				return nil
			})
			require.NoError(t, h.Release(t.Context()), "after a hold of %v", held)
		})
	}
}

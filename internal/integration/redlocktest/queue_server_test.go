//go:build unix

package redlocktest

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// Many waiters of one process wait in the queue of the second server, because the first was
// unreachable when they arrived. The first server comes back, and while another process has
// its turn there, they get their turn on the second. They must all move to the first server
// together. Moving one by one would take half a second each, and all that time each of the
// two servers would withhold its vote from the other's waiters.
func TestWaitersReturnToTheFirstServer(t *testing.T) {
	t.Parallel()
	const waiters = 50
	f := newServerSet(t, 3)
	servers := f.sortedClients(t)
	key := f.opts.Namespace + ":{a}"
	queue := func(i int) int64 { return servers[i].ZCard(context.Background(), key+":q").Val() }
	for i, c := range servers {
		other := "another program, with a lock of its own: " + strconv.Itoa(i)
		require.NoError(t, c.Set(t.Context(), key, other, 10*time.Minute).Err())
	}
	away := f.RedisNodes[slices.IndexFunc(f.Addrs(), func(addr string) bool { return addr == servers[0].Options().Addr })]
	require.NoError(t, away.Pause())
	p := f.open(t)
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for range waiters {
		all.Go(func() {
			h, err := p.NewLock("a").Acquire(ctx)
			if err == nil {
				err = h.Release(context.Background())
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	require.Eventually(t, func() bool { return queue(1) == waiters }, hangLimit, tick, "all waiters queue at the second server")

	require.NoError(t, away.Continue())
	require.Eventually(t, func() bool {
		short, cancel := context.WithTimeout(ctx, lease/4)
		defer cancel()
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = p.NewLock("a").Acquire(short)
		}()
		defer func() { <-done }()
		for short.Err() == nil {
			if queue(0) > 0 {
				return true
			}
			time.Sleep(5 * time.Millisecond)
		}
		return false
	}, hangLimit, tick, "new waiters queue at the first server")
	require.NoError(t, servers[1].Del(t.Context(), key).Err())
	require.Eventually(t, func() bool { return queue(0) == waiters && queue(1) == 0 }, hangLimit, tick, "all waiters queue at the first server")

	for _, i := range []int{2, 0} { // Free the third server's vote first, and only then give the waiters their turn.
		require.NoError(t, servers[i].Del(t.Context(), key).Err())
	}
	all.Wait()
}

// sortedClients returns a client for each server, in the order in which processes choose the
// server to queue on.
func (ss *serverSet) sortedClients(t *testing.T) (clients []*goredis.Client) {
	t.Helper()
	for _, node := range ss.RedisNodes {
		c := node.Client()
		t.Cleanup(func() { _ = c.Close() })
		clients = append(clients, c)
	}
	slices.SortFunc(clients, func(a, b *goredis.Client) int { return strings.Compare(a.Options().Addr, b.Options().Addr) })
	return clients
}

// A writer that has queued at the second server while the first was away keeps readers out once the first is
// back, although its turn has not come.
func TestAWaitingWriterReturnsToTheFirstServer(t *testing.T) {
	t.Parallel()
	f := newServerSet(t, 3)
	servers := f.sortedClients(t)
	queued := func(i int) bool {
		return servers[i].ZCard(context.Background(), f.opts.Namespace+":{a}:rw:q").Val() > 0
	}
	for i, c := range servers { // Readers of another process, which outlast any stall.
		require.NoError(t, c.ZAdd(t.Context(), f.opts.Namespace+":{a}:rw", goredis.Z{Score: 1e15, Member: "r|ab|" + strconv.Itoa(i)}).Err())
	}
	away := f.RedisNodes[slices.IndexFunc(f.Addrs(), func(addr string) bool { return addr == servers[0].Options().Addr })]
	require.NoError(t, away.Pause())
	var writer sync.WaitGroup
	defer writer.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	lock := f.open(t).NewRWLock("a")
	writer.Go(func() { _, _ = lock.AcquireWrite(ctx) })
	require.Eventually(t, func() bool { return queued(1) }, hangLimit, tick, "the writer queues at the second server")
	require.NoError(t, away.Continue())
	require.Eventually(t, func() bool { return queued(0) && !queued(1) }, hangLimit, tick, "the writer queues at the first server")
}

//go:build unix

package etcdtest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/distlock/distlock-go/core"
)

func TestLostRepliesCostOnlyARetry(t *testing.T) {
	e := newServer(t)
	p, c := newProvider(t, e)
	other, _ := newProvider(t, e)
	ctx := testContext(t)

	c.recordNextTxn(t, true)
	h, err := p.NewLock("a").TryAcquire(ctx)
	require.NoError(t, err)
	require.Len(t, c.keys(t, "distlock/lock/a/"), 1)
	shown, err := other.Inspect(ctx, "a")
	require.NoError(t, err)
	require.Equal(t, h.Token(), shown[0].Holders[0].Token)

	c.recordNextTxn(t, true)
	require.NoError(t, core.WriteValue(ctx, h, "written"))

	text, err := core.Export(ctx, h)
	require.NoError(t, err)
	c.recordNextTxn(t, true)
	imported, err := core.Import(ctx, p.NewLock("a"), text)
	require.NoError(t, err)
	require.Greater(t, imported.Token(), h.Token())

	c.recordNextTxn(t, true)
	granted := startWait(t, other, p.NewLock("a"))
	c.recordNextTxn(t, true)
	require.NoError(t, imported.Release(ctx))
	last := granted()
	require.Greater(t, last.Token(), imported.Token())
	require.NoError(t, last.Release(ctx))
	require.Empty(t, c.keys(t, "distlock/lock/"))
}

// The waiter's key is older than the import, and its token must still be greater.
func TestTokensGrowAfterAnImport(t *testing.T) {
	p, _ := newProvider(t, newServer(t))
	h := acquire(t, p.NewLock("a"))
	granted := startWait(t, p, p.NewLock("a"))
	text, err := core.Export(t.Context(), h)
	require.NoError(t, err)
	imported, err := core.Import(t.Context(), p.NewLock("a"), text)
	require.NoError(t, err)
	require.NoError(t, imported.Release(t.Context()))
	require.Greater(t, granted().Token(), imported.Token())
}

func TestALatePutIsDeleted(t *testing.T) {
	e := newServer(t)
	p, c := newProvider(t, e)
	other, _ := newProvider(t, e)
	unrelated := acquire(t, p.NewLock("b"))
	repeat := c.recordNextTxn(t, false)
	require.NoError(t, acquire(t, p.NewLock("a")).Release(t.Context()))

	repeat()
	requireHeldElsewhere(t, other.NewLock("a"))
	require.NoError(t, renew(t, p))
	acquire(t, other.NewLock("a"))
	require.NoError(t, unrelated.Err())
}

// etcd reads every deleted key of a prefix until the next compaction, so attempts reuse their keys.
func TestLateRequestsDoNotHarmAReusedKey(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	l := p.NewRWLock("a")
	repeatPut := c.recordNextTxn(t, false)
	reader := acquire(t, core.Reader(l))
	keys := c.keys(t, "distlock/rwlock/")
	repeatDeletion := c.recordNextTxn(t, false)
	require.NoError(t, reader.Release(t.Context()))

	writer := acquire(t, core.Writer(l))
	require.Equal(t, keys, c.keys(t, "distlock/rwlock/"))
	repeatDeletion()
	requireHeldElsewhere(t, core.Reader(l))
	repeatPut()
	require.NoError(t, writer.Release(t.Context()))

	// The writer must not take the reader's key for its own.
	repeatPut()
	acquire(t, core.Writer(l))
	requireHeldElsewhere(t, core.Reader(l))
}

func TestTheKeyOfARetriedPutIsNotReused(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	c.recordNextTxn(t, true)
	h := acquire(t, p.NewLock("a"))
	keys := c.keys(t, "distlock/lock/")
	require.NoError(t, h.Release(t.Context()))
	acquire(t, p.NewLock("a"))
	require.NotEqual(t, keys, c.keys(t, "distlock/lock/"))
}

func TestALatePutDoesNotReviveABrokenHold(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	repeat := c.recordNextTxn(t, true)
	h := acquire(t, p.NewLock("a"))
	_, err := p.Break(t.Context(), core.KindLock, "a")
	require.NoError(t, err)
	repeat()
	require.NoError(t, renew(t, p))
	requireLost(t, h, "deleted or replaced")
}

func TestACancelledPutIsUndoneAfterItArrives(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	ctx, cancel := context.WithCancel(t.Context())
	returned, arrived := make(chan struct{}), make(chan struct{})
	c.nextTxn(func(_ *pb.TxnRequest, send func() error) error {
		cancel()
		<-returned
		defer close(arrived)
		return send()
	})
	_, err := p.NewLock("a").Acquire(ctx)
	require.ErrorIs(t, err, context.Canceled)
	close(returned)
	<-arrived
	eventually(t, "the key is deleted", func() bool { return len(c.keys(t, "distlock/lock/")) == 0 })
}

func TestALateValueIsNotWritten(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	ctx, lock := testContext(t), p.NewLock("a")
	requireValue := func(text string, h core.Handle) {
		t.Helper()
		value, err := core.ReadValue(ctx, lock)
		require.NoError(t, err)
		require.Equal(t, core.Value{Text: text, Token: h.Token()}, value)
	}
	first := acquire(t, lock)
	repeat := c.recordNextTxn(t, false)
	require.NoError(t, core.WriteValue(ctx, first, "z, the first"))
	require.NoError(t, core.WriteValue(ctx, first, "a, the second"))
	repeat()
	requireValue("a, the second", first)

	require.NoError(t, first.Release(ctx))
	next := acquire(t, lock)
	require.NoError(t, core.WriteValue(ctx, next, "of the next hold"))
	repeat()
	requireValue("of the next hold", next)

	stored, err := c.Get(ctx, "distlock/value/a/")
	require.NoError(t, err)
	require.Zero(t, stored.Kvs[0].Lease, "a value must not expire")
}

func TestAPairTakesTwoRequests(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	require.NoError(t, acquire(t, p.NewLock("warm-up")).Release(t.Context()))
	for _, l := range []core.Lock{p.NewLock("a"), core.Reader(p.NewRWLock("a")), p.NewSemaphore("a", 3)} {
		before := c.requests.Load()
		require.NoError(t, acquire(t, l).Release(t.Context()))
		require.EqualValues(t, 2, c.requests.Load()-before)
	}
}

// Names that are escaped to twice their length make a batch too large for the server. Each write
// must still succeed.
func TestConcurrentWritesShareTransactions(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	acquireAll := func(n int, prefix string) {
		c.nextTxn(func(_ *pb.TxnRequest, send func() error) error {
			eventually(t, "all attempts have begun", func() bool {
				activity, _ := core.ActivityOf(p)
				return len(activity.Waits) == n
			})
			time.Sleep(50 * time.Millisecond)
			return send()
		})
		var all sync.WaitGroup
		for i := range n {
			all.Go(func() {
				h, err := p.NewLock(fmt.Sprint(prefix, i)).Acquire(testContext(t))
				if err != nil {
					t.Errorf("%.300v", err)
					return
				}
				t.Cleanup(func() { _ = h.Err() })
			})
		}
		all.Wait()
	}
	acquireAll(200, "short")
	require.Less(t, c.requests.Load(), int64(100))
	acquireAll(4, strings.Repeat("/", 64<<10-1))
}

//go:build unix

package etcdtest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

func (c *client) leases(t *testing.T) []clientv3.LeaseStatus {
	t.Helper()
	reply, err := c.Leases(t.Context())
	require.NoError(t, err)
	return reply.Leases
}

func TestARevokedLeaseEndsHoldsButNotWaits(t *testing.T) {
	e := newServer(t)
	p, c := newProviderWithOneLease(t, e)
	h, second := acquire(t, p.NewLock("a")), acquire(t, p.NewLock("b"))
	granted := startWait(t, p, p.NewLock("a"))
	leases := c.leases(t)
	require.Len(t, leases, 1)

	_, err := c.Revoke(t.Context(), leases[0].ID)
	require.NoError(t, err)
	next := granted()
	require.Greater(t, next.Token(), h.Token())
	require.Len(t, c.keys(t, "distlock/lock/a/"), 1, "the waiter must hold by a new key")
	requireLost(t, h, "revoked")
	requireLost(t, second, "revoked")
	require.NoError(t, next.Err())

	// A lease that ends between two attempts costs no error.
	require.NoError(t, next.Release(t.Context()))
	_, err = c.Revoke(t.Context(), c.leases(t)[0].ID)
	require.NoError(t, err)
	last, err := p.NewLock("a").TryAcquire(t.Context())
	require.NoError(t, err)
	require.NoError(t, p.Close())
	require.ErrorIs(t, last.Err(), core.ErrClosed)
}

// A leader that was replaced may confirm renewals, which the real leader has never seen.
func TestARenewalOfAnEarlierTermDoesNotCount(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	staleLeader := func(_ context.Context, message any) error {
		if reply, ok := message.(*pb.LeaseKeepAliveResponse); ok {
			reply.Header.RaftTerm--
		}
		return nil
	}
	c.onMessage.Store(&staleLeader)
	require.ErrorContains(t, renew(t, p), "earlier Raft term")
}

// The engine renews only holds, but a waiter needs its lease too, to keep its place.
func TestTheLeaseOfAWaiterIsRenewed(t *testing.T) {
	e := newServer(t)
	holder, _ := newProvider(t, e)
	c := newClient(t, e.Addrs()...)
	var renewed atomic.Bool
	noteRenewal := func(_ context.Context, message any) error {
		if reply, ok := message.(*pb.LeaseKeepAliveResponse); ok && reply.TTL > 0 {
			renewed.Store(true)
		}
		return nil
	}
	c.onMessage.Store(&noteRenewal)
	acquire(t, holder.NewLock("a"))
	startWait(t, holder, c.provider(t, etcd.Options{Lease: 2 * time.Second}).NewLock("a"))
	eventually(t, "the lease is renewed", renewed.Load)
}

// The engine cancels the slow renewal of a hold that is released. With many short holds, none of its renewals
// would end, and the lease of the waiters and of later holds would expire.
func TestTheLeaseIsRenewedBesideASlowRenewalOfAHold(t *testing.T) {
	const lease = 15 * time.Second
	c := newClient(t, newServer(t).Addrs()...)
	h := acquire(t, c.provider(t, etcd.Options{Lease: lease}).NewLock("a"))
	renewed := make(chan struct{}, 1)
	withholdFromEngine := func(ctx context.Context, message any) error {
		if _, isOfARenewal := message.(*pb.LeaseTimeToLiveResponse); !isOfARenewal {
			return nil
		}
		// The requests of the engine end within a lease, and all others have the provider's long timeout.
		if deadline, _ := ctx.Deadline(); time.Until(deadline) <= lease {
			<-ctx.Done()
			return ctx.Err()
		}
		driver.Signal(renewed)
		return nil
	}
	c.onMessage.Store(&withholdFromEngine)
	select {
	case <-renewed:
		require.NoError(t, h.Err())
	case <-h.Done():
		t.Fatal("the lease was not renewed while the engine waited for its replies")
	}
}

// acquireLate acquires the lock "a" when half of the provider's lease has passed, and with a short deadline.
func acquireLate(t *testing.T, p core.Provider, lease time.Duration) core.Handle {
	t.Helper()
	require.NoError(t, acquire(t, p.NewLock("obtains the lease")).Release(t.Context()))
	time.Sleep(lease / 2)

	brief, cancel := context.WithTimeout(t.Context(), lease/10)
	defer cancel()
	h, err := p.NewLock("a").Acquire(brief)
	require.NoError(t, err)
	return h
}

// Less than half of the lease is left, but that is enough for a short hold.
func TestAnAttemptThatCannotWaitForARenewalGetsItsHold(t *testing.T) {
	const lease = 6 * time.Second
	e := newServer(t)
	other, _ := newProvider(t, e)
	c := newClient(t, e.Addrs()...)
	p := c.provider(t, etcd.Options{Lease: lease})
	withholdRenewals := func(ctx context.Context, message any) error {
		if _, ok := message.(*pb.LeaseKeepAliveResponse); ok {
			<-ctx.Done()
		}
		return ctx.Err()
	}
	c.onMessage.Store(&withholdRenewals)
	h := acquireLate(t, p, lease)
	require.NoError(t, h.Release(t.Context()))
	acquire(t, other.NewLock("a"))
}

// The hold begins too late for a slow renewal of its own, so it depends on the renewal that is under way.
func TestAHoldProfitsFromTheRenewalThatItsAttemptCouldNotWaitFor(t *testing.T) {
	const lease = 10 * time.Second
	c := newClient(t, newServer(t).Addrs()...)
	renewed := make(chan struct{}, 1)
	p := c.provider(t, etcd.Options{Lease: lease, Observer: core.ObserverFunc(func(_ context.Context, event core.Event) {
		if event.Type == core.EventRenewed {
			driver.Signal(renewed)
		}
	})})
	acquired := make(chan struct{})
	withhold := func(ctx context.Context, message any) error {
		if _, isOfARenewal := message.(*pb.LeaseTimeToLiveResponse); !isOfARenewal {
			return nil
		}
		// Only the lease's own renewal has the provider's long timeout, and only that renewal gets its reply.
		replyAfter := acquired
		if deadline, _ := ctx.Deadline(); time.Until(deadline) <= lease {
			replyAfter = nil
		}
		select {
		case <-replyAfter:
		case <-ctx.Done():
		}
		return ctx.Err()
	}
	c.onMessage.Store(&withhold)
	h := acquireLate(t, p, lease)
	close(acquired)
	select {
	case <-renewed:
		require.NoError(t, h.Release(t.Context()))
	case <-h.Done():
		t.Fatalf("the hold has ended although its lease was renewed: %v", h.Err())
	}
}

func TestAnExportedHoldOutlivesItsProvider(t *testing.T) {
	e := newServer(t)
	p, _ := newProvider(t, e)
	other, c := newProvider(t, e)
	text, err := core.Export(t.Context(), acquire(t, p.NewLock("a")))
	require.NoError(t, err)
	require.NoError(t, p.Close())
	requireHeldElsewhere(t, other.NewLock("a"))

	_, err = core.Import(t.Context(), c.provider(t, etcd.Options{Namespace: "other"}).NewLock("a"), text)
	require.ErrorIs(t, err, core.ErrLost)
	h, err := core.Import(t.Context(), other.NewLock("a"), text)
	require.NoError(t, err)
	require.NoError(t, h.Release(t.Context()))
}

// Both holds share the provider's lease. Once the first has reached its limit, the lease is older
// than the limit of the second.
func TestMaxHoldCountsFromTheGrant(t *testing.T) {
	const maxHold = 200 * time.Millisecond
	p, c := newProvider(t, newServer(t))
	acquire(t, p.NewLock("keeps the lease"))
	for _, name := range []string{"first", "second"} {
		var h core.Handle
		var asked time.Time
		eventually(t, "the hold begins before its limit", func() bool { // A stall can use up the limit.
			var err error
			asked = time.Now()
			h, err = core.WithTerms(p.NewLock(name), core.Terms{MaxHold: maxHold}).TryAcquire(t.Context())
			return err == nil
		})
		requireLost(t, h, "longest time allowed")
		require.GreaterOrEqual(t, time.Since(asked), maxHold, "the %s hold has ended early", name)
	}
	require.Len(t, c.leases(t), 1)
}

func TestAWaitOutlastsACompaction(t *testing.T) {
	e := newServer(t)
	holder, c := newProvider(t, e)
	proxy := faultproxy.New(t, e.Addrs()[0])
	far := newClient(t, proxy.Addr())
	var watches atomic.Int64
	countWatches := func(_ context.Context, message any) error {
		if reply, ok := message.(*pb.WatchResponse); ok && reply.Created {
			watches.Add(1)
		}
		return nil
	}
	far.onMessage.Store(&countWatches)
	h := acquire(t, holder.NewLock("a"))
	granted := startWait(t, holder, far.provider(t, etcd.Options{}).NewLock("a"))
	eventually(t, "the watch is open", func() bool { return watches.Load() > 0 })

	proxy.Refuse(true)
	proxy.Cut()
	require.NoError(t, h.Release(t.Context()))
	later, err := c.Put(t.Context(), "later", "")
	require.NoError(t, err)
	_, err = c.Compact(t.Context(), later.Header.Revision, clientv3.WithCompactPhysical())
	require.NoError(t, err)
	proxy.Heal()
	require.Greater(t, granted().Token(), h.Token())
}

func TestAWaitOutlastsASilentWatch(t *testing.T) {
	e := newServer(t)
	holder, _ := newProvider(t, e)
	p, c := newProvider(t, e)
	var watching, read atomic.Bool
	hang := func(ctx context.Context, message any) error {
		switch reply := message.(type) {
		case *pb.WatchResponse:
			if !reply.Created {
				<-ctx.Done()
			}
			watching.Store(true)
		case *pb.RangeResponse:
			read.Store(watching.Load())
		}
		return ctx.Err()
	}
	c.onMessage.Store(&hang)
	h := acquire(t, holder.NewLock("a"))
	granted := startWait(t, holder, p.NewLock("a"))
	eventually(t, "the watch has read the queue", read.Load) // So only a later poll can find the release.
	require.NoError(t, h.Release(t.Context()))
	granted()
}

func TestAHandOverNeedsNoRead(t *testing.T) {
	e := newServer(t)
	holder, _ := newProvider(t, e)
	p, c := newProviderWithOneLease(t, e)
	for range 20 { // On a busy machine a poll may come in between.
		h := acquire(t, holder.NewLock("a"))
		granted := startWait(t, holder, p.NewLock("a"))
		before := c.requests.Load()
		require.NoError(t, h.Release(t.Context()))
		h = granted()
		if c.requests.Load() == before {
			return
		}
		require.NoError(t, h.Release(t.Context()))
	}
	t.Error("the waiter sent a request for every hand-over")
}

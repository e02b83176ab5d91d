//go:build unix

package etcdtest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// queueLeases returns the lease of each key that has a value, in order of creation.
func (c *client) queueLeases(t *testing.T) (leases []time.Duration) {
	t.Helper()
	reply, err := c.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	require.NoError(t, err)
	for _, kv := range reply.Kvs {
		if len(kv.Value) > 0 && kv.Lease != 0 {
			lease, err := c.TimeToLive(t.Context(), clientv3.LeaseID(kv.Lease))
			require.NoError(t, err)
			leases = append(leases, time.Duration(lease.GrantedTTL)*time.Second)
		}
	}
	return leases
}

// A killed waiter blocks the others only for the short lease. The move to the long one loses its reply, and arrives again later.
func TestWaiterGetsALongLeaseOnlyWithTheGrant(t *testing.T) {
	e := newServer(t)
	p, admin := newProvider(t, e)
	waiter, c := newProvider(t, e)
	for _, lockOf := range []func(core.Provider) core.Lock{
		func(p core.Provider) core.Lock { return p.NewLock("a") },
		func(p core.Provider) core.Lock { return p.NewSemaphore("a", 1) },
		func(p core.Provider) core.Lock { return core.Writer(p.NewRWLock("a")) },
	} {
		first := acquire(t, lockOf(p))
		awaitSecond := startWait(t, p, lockOf(waiter))
		awaitThird := startWait(t, p, core.WithTerms(lockOf(p), core.Terms{Lease: driver.MaxWaitLease}))
		require.Equal(t, []time.Duration{longLease, driver.MaxWaitLease, driver.MaxWaitLease}, admin.queueLeases(t))

		repeat := make(chan func(), 1)
		c.nextPut(func(request *pb.TxnRequest, send func() error) error {
			repeat <- c.recordNextTxn(t, true)
			return (*c.onTxn.Swap(nil))(request, send)
		})
		require.NoError(t, first.Release(t.Context()))
		second := awaitSecond()
		require.Equal(t, []time.Duration{longLease, driver.MaxWaitLease}, admin.queueLeases(t))
		require.NoError(t, second.Release(t.Context()))
		third := awaitThird()
		require.IsIncreasing(t, []uint64{first.Token(), second.Token(), third.Token()})
		require.NoError(t, third.Release(t.Context()))
		(<-repeat)()
		require.Empty(t, admin.queueLeases(t))
	}
}

// nextPut passes the next transaction with a condition to hook, and so skips reads.
func (c *client) nextPut(hook txnHook) {
	c.nextTxn(func(request *pb.TxnRequest, send func() error) error {
		if len(request.Compare) > 0 {
			return hook(request, send)
		}
		c.nextPut(hook)
		return send()
	})
}

func TestWaiterThatIsCancelledAtItsGrantLeavesNoKey(t *testing.T) {
	e := newServer(t)
	p, admin := newProvider(t, e)
	waiter, c := newProvider(t, e)
	for _, arrives := range []bool{false, true} {
		first := acquire(t, p.NewLock("a"))
		ctx, cancel := context.WithCancel(t.Context())
		var err error
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, err = waiter.NewLock("a").Acquire(ctx)
		}()
		eventually(t, "the attempt waits", func() bool { return waiters(t, p, "a") == 1 })
		require.Len(t, admin.keys(t, "distlock/lock/"), 2)
		c.nextPut(func(_ *pb.TxnRequest, send func() error) error {
			if arrives {
				_ = send()
			}
			cancel()
			return context.Canceled
		})
		require.NoError(t, first.Release(t.Context()))
		<-done
		require.ErrorIs(t, err, context.Canceled)
		eventually(t, "the key is gone", func() bool { return len(admin.keys(t, "distlock/lock/")) == 0 })
	}
}

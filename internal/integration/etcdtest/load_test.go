//go:build unix

package etcdtest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
)

// startAcquires acquires the locks "shard0" and so on at the same time. The function that it returns waits for them.
func startAcquires(t *testing.T, p *etcd.Provider, n int) (granted func() []core.Handle) {
	handles, errs := make([]core.Handle, n), make([]error, n)
	ctx := testContext(t)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { handles[i], errs[i] = p.NewLock(fmt.Sprint("shard", i)).Acquire(ctx) })
	}
	return func() []core.Handle {
		t.Helper()
		all.Wait()
		require.NoError(t, errors.Join(errs...))
		t.Cleanup(func() { _ = handles[0].Err() })
		return handles
	}
}

func TestWaitsShareAStream(t *testing.T) {
	t.Parallel()
	const names = 200
	e := testenv.NewEtcd(t, testenv.EtcdConfig{Settings: map[string]string{"max-concurrent-streams": "128"}})
	active, _ := newProvider(t, e)
	standby, c := newProvider(t, e)
	var watches atomic.Int64
	countWatches := func(_ context.Context, message any) error {
		if reply, ok := message.(*pb.WatchResponse); ok && reply.Created {
			watches.Add(1)
		}
		return nil
	}
	c.onMessage.Store(&countWatches)
	held := startAcquires(t, active, names)()
	granted := startAcquires(t, standby, names)
	eventually(t, "all watches are open", func() bool { return watches.Load() >= names })
	require.NoError(t, renew(t, standby))
	require.NoError(t, active.Close())
	for i, h := range granted() {
		require.Greater(t, h.Token(), held[i].Token())
	}
}

// The keys of resent puts must be read again and again, and here those reads get no reply.
func TestARenewalWaitsForNoReadOfAKey(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	var transactions atomic.Int64
	loseReplies := func(_ context.Context, message any) error {
		if _, ok := message.(*pb.TxnResponse); ok && transactions.Add(1)%2 == 1 {
			return status.Error(codes.Unavailable, "the test has lost the reply")
		}
		return nil
	}
	c.onMessage.Store(&loseReplies)
	held := startAcquires(t, p, 300)()

	var reads atomic.Int64
	hang := func(ctx context.Context, message any) error {
		read, _ := message.(*pb.RangeResponse)
		if reply, ok := message.(*pb.TxnResponse); ok {
			read = reply.Responses[0].GetResponseRange()
		}
		if len(read.GetKvs()) > 0 {
			reads.Add(1)
			<-ctx.Done()
		}
		return ctx.Err()
	}
	c.onMessage.Store(&hang)
	require.NoError(t, renew(t, p))
	eventually(t, "the keys are read", func() bool { return reads.Load() > 0 })
	require.NoError(t, renew(t, p))
	require.LessOrEqual(t, reads.Load(), int64(len(held)/10))
}

func TestRequestsShareALogin(t *testing.T) {
	t.Parallel()
	e := testenv.NewEtcd(t, testenv.EtcdConfig{Password: "s3cr3t"})
	p := open(t, "etcd://root:s3cr3t@"+e.Addrs()[0], &etcd.Options{Lease: longLease, Timeout: 10 * hangLimit})
	// Setting the password ends the user's tokens.
	require.NoError(t, e.Call(t.Context(), "auth/user/changepw", `{"name": "root", "password": "s3cr3t"}`, new(struct{})))
	ctx, before, errs := testContext(t), requestCount(t, e.Members[0], "Authenticate"), make([]error, 100)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() { _, errs[i] = p.Inspect(ctx, "a") })
	}
	all.Wait()
	require.NoError(t, errors.Join(errs...))
	require.Equal(t, before+1, requestCount(t, e.Members[0], "Authenticate"))
}

func TestNightlyASlowRequestSucceedsWithALongLease(t *testing.T) {
	locktest.Nightly(t)
	c := newClient(t, newServer(t).Addrs()...)
	slow := func(ctx context.Context, message any) error {
		if _, ok := message.(*pb.TxnResponse); ok {
			return driver.Sleep(ctx, 6*time.Second)
		}
		return nil
	}
	c.onMessage.Store(&slow)
	p, err := etcd.New(c.Client, &etcd.Options{Lease: longLease})
	require.NoError(t, err)
	defer p.Close()
	require.NoError(t, acquire(t, p.NewLock("a")).Release(testContext(t)))

	fixed, err := etcd.New(c.Client, &etcd.Options{Lease: longLease, Timeout: 2 * time.Second})
	require.NoError(t, err)
	defer fixed.Close()
	for range 2 {
		_, err = fixed.NewLock("b").TryAcquire(testContext(t))
		require.ErrorContains(t, err, "within 2s")
	}
}

package kubernetestest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/kubernetes"
)

// The API server of a holder and a waiter loses its etcd, and still answers pings. The balancer gives only new
// connections to the other server.
func TestNightlySickAPIServer(t *testing.T) {
	locktest.Nightly(t)
	const lease = 24 * time.Second // A quarter of it outlasts a stall of the machine.
	cluster, err := testenv.StartKubernetes(t.Context())
	if testenv.Unavailable(err) {
		t.Skip(err)
	}
	require.NoError(t, err)
	t.Cleanup(func() { cluster.Close() })
	sick, err := cluster.AddServer(t.Context())
	require.NoError(t, err)
	balancer := faultproxy.New(t, sick.Addr())
	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(cluster.KubeconfigFor(balancer.Addr())))
	require.NoError(t, err)
	holder, waiter := open(t, config, "default", kubernetes.Options{Lease: lease}), open(t, config, "default", kubernetes.Options{Lease: lease})
	h := acquire(t, holder.NewLock("leader"))
	next := startAcquire(t, waiter.NewLock("leader"))
	require.Eventually(t, func() bool { return waiters(t, holder, "leader") == 1 }, hangLimit, 10*time.Millisecond)

	sick.ToEtcd.BlackHole()
	balancer.SetTarget(cluster.Addr())
	observer, failed := open(t, config, "default", kubernetes.Options{}), time.Now()
	require.Eventually(t, func() bool {
		all, err := observer.Inspect(context.Background(), "leader")
		return h.Err() != nil || err == nil && len(all) == 1 && all[0].Holders[0].Until.After(failed.Add(lease+2*time.Second))
	}, hangLimit, 100*time.Millisecond, "the hold is renewed through the other server")
	require.NoError(t, h.Err())
	require.NoError(t, h.Release(t.Context()))
	require.Greater(t, receive(t, next).Token(), h.Token())
}

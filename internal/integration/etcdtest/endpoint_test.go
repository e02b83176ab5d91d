//go:build unix

package etcdtest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd"
)

// useLocksOverRenewals uses every kind of request, and keeps a hold and a wait over renewals that the engine sends.
func useLocksOverRenewals(t *testing.T, url string) {
	t.Helper()
	var renewals atomic.Int64
	p := open(t, url, &etcd.Options{Lease: 15 * time.Second, Observer: core.ObserverFunc(func(_ context.Context, event core.Event) {
		if event.Type == core.EventRenewed && event.Name == "kept" {
			renewals.Add(1)
		}
	})})
	other := open(t, url, &etcd.Options{Lease: 15 * time.Second})
	h := acquire(t, p.NewLock("kept"))
	granted := startWait(t, p, other.NewLock("kept"))
	useLocks(t, open(t, url, &etcd.Options{Lease: 15 * time.Second}))
	eventually(t, "the hold has outlasted its first lease", func() bool { return renewals.Load() > 3 || h.Err() != nil })
	requireHeldElsewhere(t, other.NewLock("kept"))
	require.NoError(t, h.Release(testContext(t)))
	require.Greater(t, granted().Token(), h.Token())
}

func TestNightlyBehindTheGRPCProxy(t *testing.T) {
	locktest.Nightly(t)
	proxy, err := newServer(t).StartProxy(t.Context())
	require.NoError(t, err)
	useLocksOverRenewals(t, "etcd://"+proxy)
}

func TestNightlyALearnerAmongTheEndpoints(t *testing.T) {
	locktest.Nightly(t)
	e := newServer(t)
	_, err := e.AddLearner(t.Context())
	require.NoError(t, err)
	useLocksOverRenewals(t, "etcd://"+strings.Join(e.Addrs(), ","))
}

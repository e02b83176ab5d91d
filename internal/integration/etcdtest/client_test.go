//go:build unix

package etcdtest

import (
	"bufio"
	"fmt"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
)

func TestTheClientIsUsedAsConfigured(t *testing.T) {
	e := newServer(t)
	plain, c := newClient(t, e.Addrs()...), newClient(t, e.Addrs()...)
	c.KV, c.Watcher, c.Lease = namespace.NewKV(c.KV, "app/"), namespace.NewWatcher(c.Watcher, "app/"), namespace.NewLease(c.Lease, "app/")
	events := c.Watch(clientv3.WithRequireLeader(testContext(t)), "own", clientv3.WithCreatedNotify())
	<-events

	p := c.provider(t, etcd.Options{})
	h := acquire(t, p.NewLock("a"))
	granted := startWait(t, p, p.NewLock("a"))
	require.Len(t, plain.keys(t, "app/distlock/lock/a/"), 2)
	require.NoError(t, h.Release(t.Context()))
	h = granted()
	require.NoError(t, p.Close())
	require.ErrorIs(t, h.Err(), core.ErrClosed)
	require.Empty(t, plain.keys(t, "app/"))

	_, err := c.Put(t.Context(), "own", "still works")
	require.NoError(t, err)
	require.Len(t, (<-events).Events, 1)

	// The watcher of package namespace has a data race of its own if it is closed while a watch begins.
	c = newClient(t, e.Addrs()...)
	p = c.provider(t, etcd.Options{})
	defer runtime.KeepAlive(acquire(t, p.NewLock("a")))
	ctx, waited := testContext(t), make(chan error, 1)
	go func() {
		_, err := p.NewLock("a").Acquire(ctx)
		waited <- err
	}()
	eventually(t, "the attempt waits", func() bool { return waiters(t, p, "a") == 1 })
	require.NoError(t, c.Close())
	_, err = p.NewLock("b").Acquire(ctx)
	for _, err := range []error{err, <-waited} {
		require.ErrorIs(t, err, core.ErrClosed)
		require.ErrorContains(t, err, "only after the provider")
	}
	require.NoError(t, ctx.Err())
}

func TestRawNamesExcludeMutex(t *testing.T) {
	c := newClient(t, newServer(t).Addrs()...)
	ctx, p := testContext(t), c.provider(t, etcd.Options{RawNames: true})
	session, err := concurrency.NewSession(c.Client)
	require.NoError(t, err)
	defer session.Close()
	mutex, lock := concurrency.NewMutex(session, "/jobs/a"), p.NewLock("/jobs/a")

	h := acquire(t, lock)
	require.ErrorIs(t, mutex.TryLock(ctx), concurrency.ErrLocked)
	locked := make(chan error, 1)
	go func() { locked <- mutex.Lock(ctx) }()
	eventually(t, "the Mutex waits", func() bool { return waiters(t, p, "/jobs/a") == 1 })
	granted := startWait(t, p, lock)
	require.NoError(t, h.Release(ctx))
	require.NoError(t, <-locked)
	require.Equal(t, 1, waiters(t, p, "/jobs/a"))
	requireHeldElsewhere(t, lock)
	require.NoError(t, mutex.Unlock(ctx))
	h = granted()
	require.Greater(t, h.Token(), uint64(mutex.Header().Revision))

	// Neither a longer name nor the application's data counts as a holder, and Break spares them.
	_, err = c.Put(ctx, "/jobs/cafe", "data")
	require.NoError(t, err)
	outer, err := p.NewLock("/jobs").TryAcquire(ctx)
	require.NoError(t, err)
	all, err := p.List(ctx, "")
	require.NoError(t, err)
	require.Len(t, all, 2)
	require.Equal(t, []string{"/jobs", "/jobs/a"}, []string{all[0].Name, all[1].Name})
	broken, err := p.Break(ctx, core.KindLock, "/jobs")
	require.NoError(t, err)
	require.Equal(t, 1, broken)
	require.ErrorIs(t, outer.Release(ctx), core.ErrLost)
	require.NoError(t, h.Release(ctx))
	require.Equal(t, []string{"/jobs/cafe"}, c.keys(t, "/jobs"))

	// Neither List nor Break takes a service's registration for a lock, but Break ends the hold of a Mutex.
	for key, value := range map[string]string{"svc/1": "", fmt.Sprintf("svc/%x", session.Lease()): "address", "svc/" + strings.Repeat("a", 24): "{}"} {
		_, err = c.Put(ctx, key, value, clientv3.WithLease(session.Lease()))
		require.NoError(t, err)
		all, err = p.List(ctx, "svc")
		require.NoError(t, err)
		require.Empty(t, all)
		_, err = p.Break(ctx, core.KindLock, "svc")
		require.ErrorIs(t, err, core.ErrInvalid)
		require.Equal(t, []string{key}, c.keys(t, "svc"))
		_, err = c.Delete(ctx, key)
		require.NoError(t, err)
	}
	require.NoError(t, mutex.Lock(ctx))
	broken, err = p.Break(ctx, core.KindLock, "/jobs/a")
	require.NoError(t, err)
	require.Equal(t, 1, broken)

	_, err = p.NewLock("distlock/rwlock/a").TryAcquire(ctx)
	require.ErrorIs(t, err, core.ErrInvalid)
}

func TestRawNamesExcludeEtcdctl(t *testing.T) {
	etcdctl := testenv.Command(t, "etcdctl", "etcd-client")
	e := newServer(t)
	p := open(t, "etcd://"+e.Addrs()[0]+"?raw_names=true", nil)
	h := acquire(t, p.NewLock("deploy"))
	cmd := exec.CommandContext(testContext(t), etcdctl, "--endpoints", e.Addrs()[0],
		"--dial-timeout=1m", "--keepalive-timeout=1m", "lock", "--ttl=3600", "deploy")
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	defer cmd.Wait()
	defer cmd.Process.Kill()
	eventually(t, "etcdctl waits", func() bool { return waiters(t, p, "deploy") == 1 })

	require.NoError(t, h.Release(t.Context()))
	key, err := bufio.NewReader(out).ReadString('\n')
	require.NoError(t, err)
	require.True(t, strings.HasPrefix(key, "deploy/"), key)
	granted := startWait(t, p, p.NewLock("deploy"))
	require.NoError(t, cmd.Process.Signal(syscall.SIGINT))
	granted()
}

func TestListHidesTheLocksOfJobs(t *testing.T) {
	p, c := newProvider(t, newServer(t))
	// Without RawNames, the key distlock/lock/lease/ID would appear after 100 ms, and look like a hold.
	acquire(t, c.provider(t, etcd.Options{Namespace: "distlock/lock", RawNames: true}).NewSemaphore("of another namespace", 1))
	acquire(t, p.NewLock("\x00distlock\x00record"))
	acquire(t, p.NewSemaphore("a/~1", 2).(core.Gated).Gate())
	acquire(t, p.NewSemaphore("a/~1", 2))
	all, err := p.List(t.Context(), "")
	require.NoError(t, err)
	require.Len(t, all, 1)
	require.Equal(t, "a/~1", all[0].Name)
	require.Equal(t, 2, all[0].Limit)
}

// A Mutex waits for every key below its name, so a provider keeps no key of its own there.
func TestARawNameMayBeTheNamespace(t *testing.T) {
	c := newClient(t, newServer(t).Addrs()...)
	h := acquire(t, c.provider(t, etcd.Options{RawNames: true, Namespace: "billing"}).NewLock("billing"))
	time.Sleep(300 * time.Millisecond) // The provider's own key would appear after 100 ms, and stay.
	require.Len(t, c.keys(t, "billing/"), 1)
	require.NoError(t, h.Release(testContext(t)))
}

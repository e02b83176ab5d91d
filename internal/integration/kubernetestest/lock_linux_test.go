package kubernetestest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/kubernetes"
)

// A pair is two requests, and a waiter needs none after the release. The program's rate limiter, which
// here admits nothing, does not apply.
func TestRequests(t *testing.T) {
	t.Parallel()
	namespace, a, b := newNamespace(t), new(network), new(network)
	config, o := a.config(t), kubernetes.Options{Lease: time.Hour}
	config.RateLimiter, config.Timeout = flowcontrol.NewFakeNeverRateLimiter(), time.Nanosecond
	p := open(t, config, namespace, o)
	l := p.NewLock("a")
	require.NoError(t, acquire(t, l).Release(t.Context()))
	before := a.requests.Load()
	require.NoError(t, acquire(t, l).Release(t.Context()))
	require.EqualValues(t, 2, a.requests.Load()-before)

	h := acquire(t, l)
	o.Lease = driver.MaxWaitLease // A longer lease costs a request after the grant.
	next := startAcquire(t, open(t, b.config(t), namespace, o).NewLock("a"))
	// The waiter opens its watch when it has the reply to its last request.
	require.Eventually(t, func() bool { return b.watches.Load() > 0 }, hangLimit, 10*time.Millisecond)
	before = b.requests.Load()
	require.NoError(t, h.Release(t.Context()))
	require.Greater(t, receive(t, next).Token(), h.Token())
	require.Equal(t, before, b.requests.Load(), "requests of the waiter")
}

func waiters(t *testing.T, p core.Inspector, name string) (n int) {
	all, _ := p.Inspect(t.Context(), name) // The caller polls.
	for _, status := range all {
		n += len(status.Waiters)
	}
	return n
}

// The lock of a dead holder goes to a waiter that trusts no clock, and to processes that try once each. The
// dead holder has given up before. core/record tests how long that takes.
func TestDeadHolder(t *testing.T) {
	t.Parallel()
	namespace, n := newNamespace(t), new(network)
	p := open(t, n.config(t), namespace, kubernetes.Options{Lease: 2 * time.Second})
	waitedFor, tried := acquire(t, p.NewLock("waited-for")), acquire(t, p.NewLock("tried"))
	n.cut.Store(true)
	acquire(t, open(t, adminConfig(t), namespace, kubernetes.Options{ClockSkew: 24 * time.Hour}).NewLock("waited-for"))
	require.ErrorIs(t, waitedFor.Err(), core.ErrLost)
	require.Eventually(t, func() bool {
		p := open(t, adminConfig(t), namespace, kubernetes.Options{ClockSkew: time.Second})
		defer p.Close()
		_, err := p.NewLock("tried").TryAcquire(t.Context())
		return err == nil
	}, hangLimit, 500*time.Millisecond)
	require.ErrorIs(t, tried.Err(), core.ErrLost)
}

// The Lease keeps the timers, so waiters that each leave before a dead holder's lease is over follow it together.
func TestShortLivedWaitersFollowADeadHolder(t *testing.T) {
	t.Parallel()
	namespace, n := newNamespace(t), new(network)
	dead := acquire(t, open(t, n.config(t), namespace, kubernetes.Options{Lease: 2 * time.Second}).NewLock("a"))
	n.cut.Store(true)
	require.Eventually(t, func() bool {
		p := open(t, adminConfig(t), namespace, kubernetes.Options{Lease: 2 * time.Second, ClockSkew: 24 * time.Hour})
		defer p.Close()
		_, err := core.Within(p.NewLock("a"), time.Second).Acquire(t.Context())
		return err == nil
	}, hangLimit, time.Millisecond)
	require.ErrorIs(t, dead.Err(), core.ErrLost)
}

// All requests share one connection. If it dies silently, the provider replaces it.
func TestSilentConnection(t *testing.T) {
	t.Parallel()
	config := adminConfig(t)
	proxy := faultproxy.New(t, strings.TrimPrefix(config.Host, "https://"))
	config.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, proxy.Addr())
	}
	p := open(t, config, newNamespace(t), kubernetes.Options{Lease: 15 * time.Second})
	defer runtime.KeepAlive(acquire(t, p.NewLock("first"))) // A wait outlasts a ping that fails in a stall, by another connection.
	l, opened := p.NewLock("a"), proxy.Stats().Connections
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if e.Conn <= opened {
			return faultproxy.Mute
		}
		return faultproxy.Forward
	})
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second) // client-go's transport needs 45 s.
	defer cancel()
	_, err := l.Acquire(ctx)
	require.NoError(t, err)
}

// kubectl shows the holder. A deleted Lease ends its hold, and tokens still grow.
func TestKubectl(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	p := open(t, adminConfig(t), namespace, kubernetes.Options{Owner: core.Owner{Host: "billing-7d4b9"}})
	h := acquire(t, p.NewLock("leader"))
	permit := acquire(t, p.NewSemaphore("Workers", 2))
	table := kubectl(t, "", "-n", namespace, "get", "lease", "-l", "distlock.github.io/kind")
	require.Regexp(t, `(?m)^leader +billing-7d4b9_\w+ `, table)
	require.Regexp(t, `(?m)^workers-\w+\.distlock +billing-7d4b9_\w+ `, table)
	require.NoError(t, permit.Release(t.Context()))

	kubectl(t, "", "-n", namespace, "delete", "lease", "leader", "--wait=false")
	require.ErrorIs(t, h.Release(t.Context()), core.ErrLost)
	require.Greater(t, acquire(t, p.NewLock("leader")).Token(), h.Token())
}

// A sweep at any time in the future keeps the Lease of a value, and one that another program holds.
func TestSweepKeepsValuesAndExternalHolders(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	p := open(t, adminConfig(t), namespace, kubernetes.Options{})
	h := acquire(t, p.NewLock("job"))
	require.NoError(t, errors.Join(core.WriteValue(t.Context(), h, "done"), h.Release(t.Context()), acquire(t, p.NewLock("unused")).Release(t.Context())))
	create(t, "/apis/coordination.k8s.io/v1/namespaces/"+namespace+"/leases", `{"spec": {"holderIdentity": "other"}, "metadata": {"name": "foreign",
		"labels": {"distlock.github.io/kind": "l"}, "annotations": {"distlock.github.io/key": "lforeign"}}}`)
	store, err := kubernetes.NewStore(adminConfig(t), namespace, nil)
	require.NoError(t, err)
	defer store.Close()
	_, err = store.Sweep(t.Context(), 1<<62)
	require.NoError(t, err)
	for name, kept := range map[string]bool{"job": true, "foreign": true, "unused": false} {
		r, err := store.Read(t.Context(), "l"+name)
		require.NoError(t, err)
		require.Equal(t, kept, r.Version != 0, name)
	}
}

// The list of a large namespace takes longer than a sweep has, so a sweep must not wait for its end.
func TestSweepDeletesBeforeTheListEnds(t *testing.T) {
	t.Parallel()
	namespace := newNamespace(t)
	p := open(t, adminConfig(t), namespace, kubernetes.Options{})
	for _, name := range []string{"a", "b", "c"} {
		require.NoError(t, acquire(t, p.NewLock(name)).Release(t.Context()))
	}
	require.NoError(t, p.Close())
	config := adminConfig(t)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripperFunc(func(r *http.Request) (*http.Response, error) {
			if r.URL.Query().Has("continue") {
				return nil, context.DeadlineExceeded
			}
			r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "limit=500", "limit=2", 1)
			return next.RoundTrip(r)
		})
	})
	store, err := kubernetes.NewStore(config, namespace, nil)
	require.NoError(t, err)
	defer store.Close()
	deleted, err := store.Sweep(t.Context(), 1<<62)
	require.Error(t, err)
	require.Equal(t, 2, deleted)
}

// A wrong setting ends a wait at once, with an error that says what to do.
func TestWrongSettings(t *testing.T) {
	t.Parallel()
	wrongToken, noAuthority := adminConfig(t), adminConfig(t)
	wrongToken.BearerToken, noAuthority.CAData = "wrong-secret", nil
	for want, p := range map[string]core.Provider{
		"create the namespace":  open(t, adminConfig(t), "missing", kubernetes.Options{}),
		"credentials are wrong": open(t, wrongToken, "default", kubernetes.Options{}),
		"certificate authority": open(t, noAuthority, "default", kubernetes.Options{}),
	} {
		ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
		_, err := p.NewLock("a").Acquire(ctx)
		require.NoError(t, ctx.Err(), want)
		cancel()
		require.ErrorIs(t, err, core.ErrUnavailable)
		require.ErrorContains(t, err, want)
		require.NotContains(t, fmt.Sprint(err), "secret")
	}
}

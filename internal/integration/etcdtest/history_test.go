//go:build unix

package etcdtest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// The waiter's copy of the queue is from a later revision than any that the new cluster has.
func TestNothingOutlastsALossOfAllData(t *testing.T) {
	t.Parallel()
	for reason, token := range map[string]string{"went back from": "", "was replaced": "restored"} {
		t.Run(reason, func(t *testing.T) {
			e := newServer(t)
			url := "etcd://" + e.Addrs()[0]
			a, b, c := open(t, url, nil), open(t, url, nil), newClient(t, e.Addrs()...)
			write := func(n int) {
				for range n {
					_, err := c.Put(testContext(t), "other", "")
					require.NoError(t, err)
				}
			}
			old, h := acquire(t, b.NewLock("old")), acquire(t, a.NewLock("job"))
			granted := startWait(t, a, b.NewLock("job"))
			write(50)
			require.NoError(t, h.Release(testContext(t)))
			require.NoError(t, granted().Release(testContext(t)))

			require.NoError(t, e.Wipe(t.Context(), token))
			write(5)
			awaitReplies(t, a, b)
			requireLost(t, old, "etcd")

			h = acquire(t, a.NewLock("job"))
			granted = startWait(t, a, b.NewLock("job"))
			eventually(t, "the second process waits", func() bool {
				activity, _ := core.ActivityOf(b)
				require.Empty(t, activity.Holds)
				return len(activity.Waits) == 1
			})
			require.Contains(t, warnings(t, b), reason)
			write(1)
			require.NoError(t, h.Release(testContext(t)))
			require.Greater(t, granted().Token(), h.Token())
			require.NoError(t, core.Do(testContext(t), a.NewLock("old"), func(context.Context) error { return nil }))
		})
	}
}

func TestEndpointsOfTwoClustersAreRefused(t *testing.T) {
	a, b := newServer(t), testenv.NewEtcd(t, testenv.EtcdConfig{Password: "s3cr3t"})
	eventually(t, "the error names the cause", func() bool { // A stall may hide an endpoint.
		p, err := etcd.Open(testContext(t), fmt.Sprintf("etcd://root:s3cr3t@%s,%s?timeout=500ms", a.Addrs()[0], b.Addrs()[0]), nil)
		if err == nil {
			p.Close()
		}
		return err != nil && strings.Contains(err.Error(), "different etcd clusters")
	})
}

func TestNightlyAMemberThatComesBackAloneIsIgnored(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	e := testenv.NewEtcd(t, testenv.EtcdConfig{Members: 3, ElectionTimeout: time.Second})
	holder := open(t, "etcd://"+strings.Join(e.Addrs(), ","), nil)
	h := acquire(t, holder.NewLock("a"))
	outsider := e.Members[0]
	require.NoError(t, e.Secede(t.Context(), outsider))
	_, err := e.Leader(t.Context(), outsider)
	require.NoError(t, err)

	// The member that has left is the nearest, and replies first.
	far := []*faultproxy.Proxy{faultproxy.New(t, e.Members[1].Addr()), faultproxy.New(t, e.Members[2].Addr())}
	for _, proxy := range far {
		proxy.SetRoundTrip(40 * time.Millisecond)
	}
	endpoints := []string{outsider.Addr(), far[0].Addr(), far[1].Addr()}
	url := "etcd://" + strings.Join(endpoints, ",")
	for _, p := range []*etcd.Provider{open(t, url, nil), newClient(t, endpoints...).provider(t, etcd.Options{})} {
		for range 6 {
			requireHeldElsewhere(t, p.NewLock("a"))
		}
		require.Contains(t, warnings(t, p), outsider.Addr()+" belongs to another cluster")
		granted := startWait(t, holder, p.NewLock("a"))
		for range 6 {
			eventually(t, "the hold is renewed", func() bool { return renew(t, holder) == nil })
		}
		require.NoError(t, h.Release(testContext(t)))
		require.NoError(t, granted().Release(testContext(t)))
		h = acquire(t, holder.NewLock("a"))
	}

	for _, proxy := range far {
		proxy.BlackHole()
	}
	eventually(t, "the error names the cause", func() bool {
		_, err := etcd.Open(testContext(t), url+"?timeout=2s", nil)
		require.ErrorIs(t, err, core.ErrUnavailable)
		return strings.Contains(err.Error(), "come back alone")
	})
}

func TestNightlyAFounderThatComesBackAloneIsIgnored(t *testing.T) {
	locktest.Nightly(t)
	e := newServer(t)
	require.NoError(t, e.Grow(t.Context()))
	require.NoError(t, e.Grow(t.Context()))
	founder, rest := e.Members[0], newClient(t, e.Addrs()[1:]...)
	far := []*faultproxy.Proxy{faultproxy.New(t, e.Members[1].Addr()), faultproxy.New(t, e.Members[2].Addr())}
	holder, url := open(t, "etcd://"+strings.Join(e.Addrs(), ","), nil), "etcd://"+founder.Addr()+","+far[0].Addr()+","+far[1].Addr()
	running := open(t, url, nil)
	h := acquire(t, holder.NewLock("a"))
	requireHeldElsewhere(t, running.NewLock("a"))

	before, err := rest.Status(testContext(t), founder.Addr())
	require.NoError(t, err)
	require.NoError(t, founder.Stop(testContext(t)))
	eventually(t, "the founder is removed", func() bool {
		_, _ = rest.MemberRemove(testContext(t), before.Header.MemberId)
		list, err := rest.MemberList(testContext(t))
		return err == nil && len(list.Members) == 2
	})
	require.NoError(t, e.Refound(t.Context()))
	alone := newClient(t, founder.Addr())
	after, err := alone.Status(testContext(t), founder.Addr())
	require.NoError(t, err)
	require.Equal(t, before.Header.ClusterId, after.Header.ClusterId)

	for _, p := range []*etcd.Provider{running, open(t, url, nil)} {
		eventually(t, "the provider has met the founder", func() bool {
			requireHeldElsewhere(t, p.NewLock("a"))
			require.NoError(t, renew(t, holder))
			return strings.Contains(warnings(t, p), founder.Addr()+" belongs to another cluster")
		})
		for range 6 {
			requireHeldElsewhere(t, p.NewLock("a"))
			require.NoError(t, renew(t, holder))
		}
		require.NotContains(t, warnings(t, p), "went back")
	}

	for range 100 { // The founder's revision passes that of the cluster.
		_, err = alone.Put(testContext(t), "other", "")
		require.NoError(t, err)
	}
	for _, proxy := range far {
		proxy.BlackHole()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	_, err = running.NewLock("a").Acquire(ctx)
	require.Error(t, err)
	for _, proxy := range far {
		proxy.Heal()
	}
	require.NoError(t, h.Release(testContext(t)))
}

func TestNightlyAllMembersLoseTheirData(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	e := testenv.NewEtcd(t, testenv.EtcdConfig{Members: 3, ElectionTimeout: time.Second})
	p := open(t, "etcd://"+strings.Join(e.Addrs(), ","), nil)
	h := acquire(t, p.NewLock("a"))
	require.NoError(t, e.Wipe(t.Context(), ""))
	awaitReplies(t, p)
	// The provider may find that the lease is gone before all endpoints have confirmed the smaller revision.
	requireLost(t, h, "etcd")
	eventually(t, "the provider knows that the revision went back", func() bool {
		return strings.Contains(warnings(t, p), "went back from")
	})
	require.NoError(t, acquire(t, p.NewLock("a")).Release(testContext(t)))
	require.NotContains(t, warnings(t, p), "another cluster")
}

//go:build unix

package failovertest

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// beforeSecondCheck is a time after Open: each check comes 20 to 25 s after the last.
const beforeSecondCheck = 40 * time.Second

// quiet returns parameters with which a holder sends nothing during a test. Then only a check can end the hold, and
// no request that is late or concurrent opens a connection.
func (s setup) quiet() string {
	if s.hasLeases {
		return "&lease=1h"
	}
	return "&ping_interval=5m&ping_timeout=1m&server_timeout=30m"
}

// A follower is a provider without the option failover, and its one hold.
type follower struct {
	core.Provider
	t      *testing.T
	opened time.Time
	route  *faultproxy.Proxy // the provider's address
	handle core.Handle
	conns  int // that the provider had opened by the grant
}

func newFollower(t *testing.T, s setup, primary server, name, params string) *follower {
	f := &follower{t: t, opened: time.Now(), route: faultproxy.New(t, primary.Addr())}
	f.Provider = open(t, s.url(f.route.Addr())+params)
	f.handle = acquire(t, f.NewLock(name))
	f.conns = f.route.Stats().Connections
	return f
}

func (f *follower) newConns() int { return f.route.Stats().Connections - f.conns }

// awaitSecondCheck returns when the first check has had all its effects.
func (f *follower) awaitSecondCheck() {
	await(f.t, f.handle.Name()+" has been checked twice", func() bool { return f.newConns() >= 2 && time.Since(f.opened) > beforeSecondCheck })
}

// requireHoldsOn requires that the hold lasts, and that it and a new one exclude the other provider.
func (f *follower) requireHoldsOn(other core.Provider) {
	for _, h := range []core.Handle{f.handle, acquire(f.t, f.NewLock(f.handle.Name()+"-later"))} {
		require.NoError(f.t, h.Err())
		_, err := other.NewLock(h.Name()).TryAcquire(testContext(f.t))
		require.ErrorIs(f.t, err, core.ErrNotAcquired, h.Name())
	}
}

func TestTheFirstCheckEndsTheOverlap(t *testing.T) {
	forEachSetup(t, func(t *testing.T, s setup) {
		servers := newPair(t, s)
		requireNoCostForAShortRun(t, s, servers.primary)
		servers.beginLag()
		followers := []*follower{newFollower(t, s, servers.primary, "default", ""), newFollower(t, s, servers.primary, "quiet", s.quiet())}
		servers.promote()
		for _, f := range followers {
			require.NoError(t, f.handle.Err())
			f.route.SetTarget(servers.primary.Addr())
		}
		rival := open(t, s.url(servers.primary.Addr())+s.quiet())
		for _, f := range followers {
			acquire(t, rival.NewLock(f.handle.Name()))
		}
		for _, f := range followers {
			select {
			case <-f.handle.Done():
			case <-time.After(time.Until(f.opened.Add(beforeSecondCheck))):
			}
			require.ErrorIs(t, f.handle.Err(), core.ErrLost, "%s, before the second check", f.handle.Name())
			require.Positive(t, f.newConns(), "the check has reached the new primary")
			_, err := f.NewLock(f.handle.Name()).TryAcquire(testContext(t))
			require.ErrorIs(t, err, core.ErrNotAcquired, "the provider has moved")
		}
	})
}

// mariadb-operator empties gtid_slave_pos when it promotes a replica.
func TestNightlyPromotionThatErasesItsGTIDsIsFollowed(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	s := setups()[slices.IndexFunc(setups(), func(s setup) bool { return s.name == "mariadb-table" })]
	servers := newPair(t, s)
	servers.beginLag()
	f := newFollower(t, s, servers.primary, "leader", s.quiet())
	servers.promote()
	servers.primary.(mariadbServer).exec("RESET MASTER; SET GLOBAL gtid_slave_pos = ''")
	f.route.SetTarget(servers.primary.Addr())
	acquire(t, open(t, s.url(servers.primary.Addr())+s.quiet()).NewLock("leader"))
	await(t, "the hold on the former primary has ended", func() bool { return f.handle.Err() != nil })
	_, err := f.NewLock("leader").TryAcquire(testContext(t))
	require.ErrorIs(t, err, core.ErrNotAcquired, "the provider has moved")
}

func requireNoCostForAShortRun(t *testing.T, s setup, primary server) {
	connections := func(params string) int {
		f := newFollower(t, s, primary, "short", s.quiet()+params)
		require.NoError(t, f.handle.Release(t.Context()))
		require.NoError(t, f.Close())
		return f.route.Stats().Connections
	}
	// A late reply adds a connection to some runs, and a check would add one to each.
	var following, notFollowing []int
	for range 8 {
		following = append(following, connections(""))
		notFollowing = append(notFollowing, connections("&no_follow=true"))
	}
	require.LessOrEqual(t, slices.Min(following), slices.Min(notFollowing), "connections of a short run")
}

func TestNightlyOnlyASuccessorIsFollowed(t *testing.T) {
	locktest.Nightly(t)
	forEachSetup(t, func(t *testing.T, s setup) {
		unrelated := newUnrelatedSuccessor(t, s)
		servers := newPair(t, s)
		former := servers.primary
		off := newFollower(t, s, former, "no-follow", s.quiet()+"&no_follow=true")
		balanced := newFollower(t, s, former, "unrelated", s.quiet())
		refused := newFollower(t, s, former, "refused", s.quiet())
		hanging := newFollower(t, s, former, "hanging", s.quiet())
		var replicated *follower
		if s.hasLeases {
			replicated = newFollower(t, s, former, "replicated", s.quiet())
		}
		servers.beginLag()
		servers.promote()

		off.conns = off.route.Stats().Connections
		off.route.SetTarget(servers.primary.Addr())
		balanced.route.SetTarget(unrelated.Addr())
		refused.route.SetTarget(locktest.Refusing(t))
		hanging.route.HangNew(true)
		if replicated != nil {
			replicated.route.SetTarget(servers.primary.Addr())
			replicated.awaitSecondCheck()
			replicated.requireHoldsOn(open(t, s.url(servers.primary.Addr())))
		}
		for _, f := range []*follower{balanced, refused, hanging} {
			f.awaitSecondCheck()
		}
		require.Zero(t, off.newConns(), "checks with no_follow")
		onFormer := open(t, s.url(former.Addr()))
		for _, f := range []*follower{off, balanced, refused, hanging} {
			f.route.SetTarget(former.Addr()) // A pool may grow for the next acquire.
			f.route.HangNew(false)
			f.requireHoldsOn(onFormer)
		}
	})
}

// newUnrelatedSuccessor returns a server that has taken over from a primary of its own.
func newUnrelatedSuccessor(t *testing.T, s setup) server {
	servers := newPair(t, s)
	servers.primary.empty()
	servers.rebuildReplica()
	acquire(t, open(t, s.url(servers.primary.Addr())).NewLock("history"))
	servers.beginLag()
	servers.promote()
	return servers.primary
}

// During a failover, an address may accept connections that are never served. They must not use up a pool.
func TestNightlyGrantsResumeAfterConnectionsHaveHung(t *testing.T) {
	locktest.Nightly(t)
	forEachSetup(t, func(t *testing.T, s setup) {
		f := newFollower(t, s, s.newServer(t), "before", "")
		f.route.HangNew(true)
		f.route.Cut()
		var tries sync.WaitGroup
		for i := range 48 { // The later ones wait for the pool while the first ones time out.
			tries.Go(func() {
				_, err := f.NewLock(fmt.Sprint(i)).TryAcquire(testContext(t))
				assert.ErrorIs(t, err, core.ErrUnavailable)
			})
			time.Sleep(50 * time.Millisecond)
		}
		tries.Wait()
		f.route.HangNew(false)
		acquire(t, f.NewLock("after"))
	})
}

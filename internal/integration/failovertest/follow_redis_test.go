//go:build unix

package failovertest

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// watchLikeSentinel subscribes to a server as a sentinel does, and never demotes it.
func watchLikeSentinel(t *testing.T, s server) {
	client := s.(redisServer).Client()
	t.Cleanup(func() { _ = client.Close() })
	subscription := client.Subscribe(t.Context(), "__sentinel__:hello")
	t.Cleanup(func() { _ = subscription.Close() })
	_, err := subscription.Receive(testContext(t))
	require.NoError(t, err)
}

// Sentinel gets the time of one check to move all providers together. If the former master lives on, the
// provider moves by itself. The rules of redis.ACL are enough for that.
func TestNightlyTheFirstCheckLeavesTheMoveToSentinel(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	s := setups()[0]
	s.urlFormat = strings.Replace(s.urlFormat, "//", "//locker:unchecked@", 1)
	servers := newPair(t, s)
	addUser := []any{"acl", "setuser", "locker", "on", "nopass"}
	for _, rule := range redis.ACL("", false) {
		addUser = append(addUser, rule)
	}
	for _, server := range []server{servers.primary, servers.replica} {
		server.(redisServer).do(addUser...)
		watchLikeSentinel(t, server)
	}
	servers.beginLag()
	f := newFollower(t, s, servers.primary, "held", s.quiet())
	servers.promote()
	f.route.SetTarget(servers.primary.Addr())
	acquire(t, open(t, s.url(servers.primary.Addr())+s.quiet()).NewLock("held"))

	await(t, "the hold is lost", func() bool { return hasEnded(f.handle) })
	require.GreaterOrEqual(t, time.Since(f.opened), beforeSecondCheck, "the first check has moved the provider")
	_, err := f.NewLock("held").TryAcquire(testContext(t))
	require.ErrorIs(t, err, core.ErrNotAcquired, "the provider has moved")
}

// New connections might reach a former master that has come back, so those to its successor must stay.
func TestNightlyAProviderOnTheSuccessorKeepsItsConnections(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	s := setups()[0]
	servers := newPair(t, s)
	servers.beginLag()
	f := newFollower(t, s, servers.primary, "not-replicated", s.quiet())
	servers.promote()
	f.route.SetTarget(servers.primary.Addr())
	f.route.Cut()
	var request atomic.Pointer[faultproxy.Event]
	f.route.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if bytes.Contains(e.Data, []byte("on-the-successor")) {
			request.CompareAndSwap(nil, &e)
		}
		return faultproxy.Forward
	})
	later := acquire(t, f.NewLock("on-the-successor"))
	f.conns = f.route.Stats().Connections

	f.awaitSecondCheck()
	select {
	case <-request.Load().Closed:
		t.Error("a check has closed a connection to the successor")
	default:
	}
	require.NoError(t, later.Err())
	await(t, "a renewal has found the earlier hold lost", func() bool { return hasEnded(f.handle) })
}

//go:build unix

package failovertest

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
)

func TestNightlyOneHolderWithSentinel(t *testing.T) {
	seed := locktest.Nightly(t)
	t.Parallel()
	sum := newTally(t)
	for i := range 2 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			s := newSentinelScene(t, newRandom(seed, i))
			defer sum.add(s.scene)
			s.startLoad()
			faults := []func(){s.crash, s.switchOver, s.cutOffMinority}
			for _, n := range s.random.Perm(2 * len(faults)) {
				s.awaitAgreement()
				faults[n%len(faults)]()
				s.heal()
				s.requireRecovery(s.providers)
			}
		})
	}
}

// A sentinelScene is a scene with a master, a replica and three sentinels. Sentinels tell each other and their clients
// where to connect, which bypasses any proxy. So each side has a user of its own, and a partition takes its rights.
type sentinelScene struct {
	*scene
	name      string   // of the master
	sentinels []string // their addresses
	master    redisServer
	replica   redisServer
}

// The users. Any password is right.
const (
	minority    = "minority" // the first sentinel and the first provider
	majority    = "majority" // the others
	replication = "replication"
)

func sideOf(i int) string {
	if i == 0 {
		return minority
	}
	return majority
}

func newSentinelScene(t *testing.T, random *rand.Rand) *sentinelScene {
	servers := testenv.NewRedisSentinel(t, testenv.RedisSentinelConfig{RedisConfig: redisConfig(), DownAfter: 4 * time.Second})
	s := &sentinelScene{
		scene: newScene(t, random, minPause, true), name: servers.Name, sentinels: servers.Addrs(),
		master: redisServer{servers.Primary, t}, replica: redisServer{servers.Replicas[0], t},
	}
	s.heal()
	url := func(user string) string {
		return fmt.Sprintf("redis+sentinel://%s/%s?sentinel_user=%s&sentinel_password=unchecked", strings.Join(s.sentinels, ","), s.name, user)
	}
	s.newcomerURL = func() string { return url(majority) }
	for i, sentinel := range s.sentinels {
		s.do(sentinel, "sentinel", "set", s.name, "auth-user", sideOf(i), "auth-pass", "unchecked")
	}
	for i := range providerCount {
		s.providers = append(s.providers, s.open(url(sideOf(i))))
	}
	return s
}

func (s *sentinelScene) do(addr string, args ...any) {
	require.NoError(s.t, tryRedis(s.t, addr, args...).Err())
}

// cut keeps a user from the server or sentinel at addr.
func (s *sentinelScene) cut(user, addr string) {
	s.do(addr, "acl", "setuser", user, "-@all")
	s.do(addr, "client", "kill", "user", user)
}

// heal ends all faults, and makes the former master a replica.
func (s *sentinelScene) heal() {
	require.NoError(s.t, s.replica.Start(s.t.Context()))
	for _, addr := range append([]string{s.master.Addr(), s.replica.Addr()}, s.sentinels...) {
		for _, user := range []string{minority, majority, replication, "default"} {
			s.do(addr, "acl", "setuser", user, "on", "nopass", "~*", "&*", "+@all")
		}
	}
	s.awaitNamed(s.master, s.sentinels)
	s.replica.do("config", "set", "masteruser", replication)
	s.replica.do("config", "set", "masterauth", "unchecked")
	s.replica.replicate(s.master.Addr())
	s.replica.do("client", "kill", "type", "master")
	for _, sentinel := range s.sentinels {
		s.do(sentinel, "sentinel", "set", s.name, "auth-pass", "unchecked") // The sentinel logs in again.
	}
}

func (s *sentinelScene) names(sentinel string, master redisServer) bool {
	addr, err := tryRedis(s.t, sentinel, "sentinel", "get-master-addr-by-name", s.name).StringSlice()
	require.NoError(s.t, err)
	return strings.Join(addr, ":") == master.Addr()
}

func (s *sentinelScene) awaitNamed(master redisServer, sentinels []string) {
	for _, sentinel := range sentinels {
		await(s.t, "the sentinels name the new master", func() bool { return s.names(sentinel, master) })
	}
}

// awaitAgreement waits until each sentinel could promote the replica.
func (s *sentinelScene) awaitAgreement() {
	for _, sentinel := range s.sentinels {
		await(s.t, "the sentinels know the replica", func() bool {
			state := fmt.Sprint(tryRedis(s.t, sentinel, "sentinel", "replicas", s.name).Val())
			return strings.Contains(state, "flags:slave ") && strings.Contains(state, "master-link-status:ok")
		})
	}
}

// fail plays a failover with lag, which the sentinels make after the cause.
func (s *sentinelScene) fail(name string, cause func()) {
	s.play(failover{
		name: name, holders: s.providers[:2], waiter: s.providers[2],
		beginLag: func() {
			s.replica.catchUp(s.master)
			s.cut(replication, s.master.Addr())
		},
		happen: func() {
			cause()
			s.awaitNamed(s.replica, s.sentinels[1:])
			s.master, s.replica = s.replica, s.master
		},
	})
}

func (s *sentinelScene) crash() {
	s.fail("crash with lag and silent connections", func() { require.NoError(s.t, s.master.Pause()) })
	require.NoError(s.t, s.replica.Kill())
}

func (s *sentinelScene) switchOver() {
	s.fail("SENTINEL FAILOVER", func() { s.do(s.sentinels[1], "sentinel", "failover", s.name) })
}

func (s *sentinelScene) cutOffMinority() {
	s.fail("a holder and a sentinel stay with the former master", func() {
		s.do(s.sentinels[0], "acl", "setuser", "default", "-publish") // That is how sentinels tell each other.
		s.cut(minority, s.replica.Addr())
		s.cut(majority, s.master.Addr())
		s.cut(majority, s.sentinels[0])
		s.cut(minority, s.sentinels[1])
		s.cut(minority, s.sentinels[2])
	})
	require.True(s.t, s.names(s.sentinels[0], s.replica), "the minority has learned nothing")
	require.Equal(s.t, "master", s.replica.info("role"))
}

//go:build unix

package failovertest

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// The former primary goes on serving two holders. One finds the new primary, and the other can only miss its deadline.
func TestOneHolderBesideADeposedPrimary(t *testing.T) {
	forEachSetup(t, func(t *testing.T, s setup) {
		a := newAddressScene(t, s, newRandom(1, 0), minPause)
		a.hangNewConnections()
		a.reset() // Close would wait for the releases that hang.
	})
}

// When one of its processes crashes, PostgreSQL drops all advisory locks and recovers, but keeps its start time.
// The first crash meets a server that has never recovered, and the second one a server that has.
func TestNightlyOneHolderWhenPostgresRestartsItself(t *testing.T) {
	seed := locktest.Nightly(t)
	a := newAddressScene(t, advisorySetup(), newRandom(seed, 0), minPause)
	a.startLoad()
	for range 2 {
		a.crashOneProcess()
		a.requireRecovery(a.providers)
	}
}

func TestNightlyOneHolderAcrossFailovers(t *testing.T) {
	seed := locktest.Nightly(t)
	const pairs, failoversEach = 4, 13
	// The pairs of all setups together would fill two cores, and a provider stops granting when a login takes 4 s.
	const pairsAtOnce = 2
	forEachSetup(t, func(t *testing.T, s setup) {
		sum := newTally(t)
		running := make(chan struct{}, pairsAtOnce)
		for i := range pairs {
			pause := minPause + time.Duration(i)*time.Second
			t.Run(pause.String(), func(t *testing.T) {
				t.Parallel()
				running <- struct{}{}
				t.Cleanup(func() { <-running }) // after the servers have stopped
				a := newAddressScene(t, s, newRandom(seed, i), pause)
				defer sum.add(a.scene)
				a.startLoad()
				faults := []func(){a.crash, a.restart, a.switchOver, a.depose, a.replaceByEmpty, a.moveSlowly, a.hangNewConnections, a.failBack}
				order := slices.Concat(a.random.Perm(len(faults)), a.random.Perm(len(faults)))
				for ; a.failovers < failoversEach; order = order[1:] {
					a.random.Shuffle(providerCount, a.swapProviders)
					faults[order[0]]()
					a.rebuildReplica()
					a.requireRecovery(a.providers)
				}
			})
		}
	})
}

// An addressScene is a scene with a pair of servers behind one address. Its faults that hit one provider hit the first.
type addressScene struct {
	*scene
	*pair
	routes []*faultproxy.Proxy // the address, as each provider sees it
}

func newAddressScene(t *testing.T, s setup, random *rand.Rand, pause time.Duration) *addressScene {
	a := &addressScene{scene: newScene(t, random, pause, s.hasLeases), pair: newPair(t, s)}
	a.newcomerURL = func() string { return s.url(a.primary.Addr()) }
	for range providerCount {
		route := faultproxy.New(t, a.primary.Addr())
		a.routes = append(a.routes, route)
		a.providers = append(a.providers, a.open(s.url(route.Addr())))
	}
	return a
}

func (a *addressScene) swapProviders(i, j int) {
	a.providers[i], a.providers[j] = a.providers[j], a.providers[i]
	a.routes[i], a.routes[j] = a.routes[j], a.routes[i]
}

func (a *addressScene) fail(name string, beginLag, happen func()) {
	a.play(failover{name: name, holders: a.providers[:2], waiter: a.providers[2], beginLag: beginLag, happen: happen})
}

// move leads new connections to the primary.
func (a *addressScene) move(routes ...*faultproxy.Proxy) {
	for _, route := range routes {
		route.SetTarget(a.primary.Addr())
		route.HangNew(false)
	}
}

func (a *addressScene) promoteAndMove() {
	a.promote()
	a.move(a.routes...)
}

func (a *addressScene) silence() {
	for _, route := range a.routes {
		route.HangNew(true)
		route.Silence()
	}
}

func (a *addressScene) reset() {
	for _, route := range a.routes {
		route.Cut()
	}
}

func (a *addressScene) crash() {
	a.fail("crash with lag and silent connections", a.beginLag, func() {
		a.silence()
		require.NoError(a.t, a.primary.Kill())
		a.promoteAndMove()
	})
}

func (a *addressScene) restart() {
	a.fail("restart, which only one holder is told of", nil, func() {
		a.silence()
		require.NoError(a.t, a.primary.Kill())
		a.move(a.routes...)
		a.routes[0].Cut()
		require.NoError(a.t, a.primary.Start(a.t.Context()))
	})
}

// crashOneProcess is only for advisory locks. Locks in a table outlast such a crash, without a pause.
func (a *addressScene) crashOneProcess() {
	a.fail("crash of one server process, which only one holder is told of", nil, func() {
		a.silence()
		a.primary.(postgresServer).crashOneProcess()
		a.move(a.routes...)
		a.routes[0].Cut()
	})
}

func (a *addressScene) switchOver() {
	a.fail("switchover", nil, func() {
		if !a.hasLeases {
			// A server that stops ends its sessions one by one, and may pass a lock on before the holder is told.
			// The option does not cover the end of a session within an epoch.
			a.silence()
		}
		a.primary.demote()
		a.replica.catchUp(a.primary)
		a.promoteAndMove()
		if !a.hasLeases {
			a.reset()
		}
	})
}

func (a *addressScene) depose() {
	a.fail("the former primary stays reachable", a.beginLag, a.promoteAndMove)
}

func (a *addressScene) replaceByEmpty() {
	a.fail("an empty server takes over", a.replica.empty, func() {
		a.primary, a.replica = a.replica, a.primary
		a.move(a.routes...)
	})
}

// moveSlowly leaves the holders with the old address for nearly as long as the pause allows.
func (a *addressScene) moveSlowly() {
	var late sync.WaitGroup
	defer late.Wait()
	a.fail("the address moves late for the holders", a.beginLag, func() {
		a.promote()
		a.move(a.routes[2])
		late.Go(func() {
			time.Sleep(a.pause - minPause + 200*time.Millisecond)
			a.move(a.routes[:2]...)
		})
	})
}

// leaveFirstBehind deposes the primary. The first provider keeps its connections, and gets no new one.
func (a *addressScene) leaveFirstBehind() {
	a.fail("new connections of a holder hang", a.beginLag, func() {
		a.promote()
		a.routes[0].HangNew(true)
		a.move(a.routes[1:]...)
	})
}

func (a *addressScene) hangNewConnections() {
	a.leaveFirstBehind()
	a.move(a.routes[0])
}

// failBack returns to a server that the first provider has never seen replaced. Redis and MariaDB are even the same process.
func (a *addressScene) failBack() {
	a.leaveFirstBehind()
	a.rebuildReplica()
	a.requireRecovery(a.providers[1:])
	a.play(failover{name: "failback", holders: a.providers[1:2], waiter: a.providers[2], beginLag: a.beginLag, happen: a.promoteAndMove})
}

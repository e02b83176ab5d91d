package schedules

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A simulation is the state of a running schedule.
type simulation struct {
	Schedule
	plan
	log          opLog
	resource     resource
	store        *store
	server       *memory.Server
	redisServers *redisServers
	table        *table
	down         atomic.Bool
	healed       atomic.Bool
	dataLost     atomic.Bool // a server has lost its data
	healedAt     time.Time   // when healed was set

	mu       sync.Mutex
	nodes    []*node // including those that have crashed
	problems []string

	actors   sync.WaitGroup
	watchers sync.WaitGroup
	closing  sync.WaitGroup
	inFlight sync.WaitGroup
}

// Run runs the schedule and returns what is wrong, or nil. It must be called in a
// testing/synctest bubble.
func (s Schedule) Run() error {
	w := &simulation{Schedule: s, plan: s.plan()}
	w.log.began, w.log.dead, w.log.holds = time.Now(), make(map[int]bool), make(map[uint64]bool)
	switch s.Backend {
	case Memory:
		w.server = memory.NewServer()
	case Redis, Cluster, RedLock:
		w.redisServers = w.newRedisServers()
	case Record, Inexact, SQL:
		w.table = newTable(s)
	default:
		w.store = newStore(s)
	}
	for range w.plan.nodes {
		if err := w.open(!s.Group && !s.Slow); err != nil {
			return err
		}
	}
	switch {
	case s.Crowd:
		w.runCrowd()
	case s.Slow:
		w.runSlow()
	case s.Group:
		w.runGroup()
	default:
		w.injectFaults()
		w.actors.Wait()
		w.finish()
	}
	w.closing.Wait()
	w.watchers.Wait()
	w.inFlight.Wait()
	if w.Backend == Cluster {
		time.Sleep(time.Second) // Let the driver finish its last refresh of the cluster's state.
	}
	return w.verdict()
}

// open adds a node, with its actors if it has any.
func (sim *simulation) open(withActors bool) error {
	id := len(sim.nodes) + 1 // Only the simulation's main goroutine adds nodes.
	n := &node{id: id, log: &sim.log, link: &link{Schedule: sim.Schedule, plan: sim.plan, node: uint64(id), healed: &sim.healed, down: &sim.down, faultState: new(faultState), inFlight: &sim.inFlight}}
	if sim.healthyHalf && id%2 == 0 {
		n.faultRate = 0
	}
	n.ctx, n.crash = context.WithCancel(context.Background())
	var err error
	switch {
	case sim.server != nil:
		err = n.openMemory(sim.server)
	case sim.redisServers != nil:
		err = n.openRedis(sim.redisServers)
	case sim.table != nil:
		err = n.openRecord(sim.table)
	default:
		err = n.openEngine(sim.store)
	}
	// Opening may take time, and no importer may use the node before.
	sim.mu.Lock()
	sim.nodes = append(sim.nodes, n)
	sim.mu.Unlock()
	if err != nil || !withActors {
		return err
	}
	for range sim.plan.actors {
		sim.actors.Go(sim.newActor(n).run)
	}
	if sim.Backend == Redis || sim.Backend == Cluster || sim.Backend.usesRecords() {
		sim.actors.Go(sim.newActor(n).waitThroughFaults)
	}
	if sim.workload == election {
		sim.newActor(n).watchLeader()
	}
	return nil
}

func (sim *simulation) failf(format string, args ...any) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	sim.problems = append(sim.problems, fmt.Sprintf(format, args...))
}

// injectFaults injects faults for a while, and then heals the network.
func (sim *simulation) injectFaults() {
	if sim.hasBlackout() {
		sim.blackout()
	}
	r := sim.rng(500, 0)
	for range sim.events {
		time.Sleep(between(r, 0, sim.eventGap))
		sim.injectFault(r)
	}
	time.Sleep(between(r, 0, sim.eventGap+5*defaultLease))
	sim.heal()
}

// heal ends all faults.
func (sim *simulation) heal() {
	sim.healedAt = time.Now()
	sim.healed.Store(true)
	sim.down.Store(false)
	for _, n := range sim.alive() {
		n.cutOff(false)
	}
}

// injectFault injects one fault into the server or a node.
func (sim *simulation) injectFault(r *rand.Rand) {
	alive := sim.alive()
	n := alive[r.IntN(len(alive))]
	d := between(r, 0, 2*defaultLease)
	switch what := r.IntN(6); {
	case what == 0:
		sim.crash(n)
		if err := sim.open(!sim.Group); err != nil {
			sim.failf("a new node: %v", err)
		}
	case what == 1, what == 2 && sim.redisServers != nil:
		n.cutOff(true)
		time.Sleep(d)
		n.cutOff(false)
	case sim.redisServers != nil:
		sim.redisServers.injectFault(r)
	case sim.table != nil && what > 2:
		if !sim.steadyClock {
			sim.table.jumpClock(r)
		}
	case what == 2 || sim.store == nil: // memory's server is not ours
		sim.down.Store(true)
		time.Sleep(d)
		sim.down.Store(false)
	case what == 3 || what == 4:
		sim.down.Store(true)
		if what == 3 {
			sim.dataLost.Store(true)
			sim.store.loseData()
		}
		time.Sleep(d / 8)
		sim.down.Store(false)
	case what == 5:
		sim.store.setBack(d)
	}
}

// alive returns the nodes that have not crashed.
func (sim *simulation) alive() (alive []*node) {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	for _, n := range sim.nodes {
		if n.ctx.Err() == nil {
			alive = append(alive, n)
		}
	}
	return alive
}

// crash ends a node without notice: its actors record nothing more and it sends no more
// messages, but those in flight still arrive. Its engine, which a real crash would stop,
// must shut down by itself.
func (sim *simulation) crash(n *node) {
	sim.log.crash(n.id)
	n.cutOff(true)
	n.crash()
	sim.close(n, "after a crash")
}

// close closes a node, which must not take longer than the attempts to release what is
// left.
func (sim *simulation) close(n *node, when string) {
	sim.closing.Go(func() {
		began := time.Now()
		if err := n.close(); err != nil {
			sim.failf("Close %s: %v", when, err)
		}
		if took := time.Since(began); took > 10*time.Second+2*sim.releaseTimeout() {
			sim.failf("Close %s took %v", when, took)
		}
	})
}

// finish checks the state after the faults have ended.
func (sim *simulation) finish() {
	if sim.store != nil {
		// Wait for all background releases: an attempt that hangs, and the longest backoff
		// before the next one.
		time.Sleep(sim.releaseTimeout() + 1100*time.Millisecond)
		if left := sim.store.leaked(sim.mayLeak); len(left) > 0 {
			sim.failf("holds that nobody has released: %+v", left)
		}
	}
	if sim.redisServers != nil {
		if left := sim.redisServers.leaked(); len(left) > 0 {
			sim.failf("what nobody has released: %v", left)
		}
	}
	if sim.table != nil {
		time.Sleep(10 * time.Second) // A request that hangs, and another one.
		if left, err := sim.table.leaked(sim.mayLeak, sim.log.exported); len(left) > 0 || err != nil {
			sim.failf("what nobody has released: %v, %v", left, err)
		}
	}
	sim.checkHandover()
	sim.finalRead()
	if sim.workload == election {
		sim.finishLeaderWatches()
	}
	if sim.Kind == history.Semaphore && sim.former < sim.limit && sim.store == nil {
		sim.checkRaisedLimit()
	}
	if sim.fleet != noFleet {
		sim.runFleet()
	}
	for _, n := range sim.alive() {
		sim.close(n, "in the end")
	}
}

// mayLeak reports whether a node need not release what it holds. Either it has crashed, or
// its network failed for so long that it reported a failed release and left the hold to
// expire. That takes longer if the server's clock was set back.
func (sim *simulation) mayLeak(node int) bool {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	n := sim.nodes[node-1]
	return n.ctx.Err() != nil || n.gaveUp.Load()
}

// checkHandover fills the object with holds of one node, and lets another node wait. The
// waiter must be served soon after the release, although events still get lost.
func (sim *simulation) checkHandover() {
	alive := sim.alive()
	a, b := alive[0], alive[1]
	// Allow for leases of crashed nodes, late requests, and a clock that was set back.
	longCtx, cancel := context.WithTimeout(context.Background(), 40*defaultLease)
	defer cancel()
	fill := 1
	if sim.Kind == history.Semaphore {
		fill = a.permits()
	}
	var release []func(context.Context) error
	for range fill {
		h, err := a.lock(false).Acquire(longCtx)
		if err != nil {
			sim.failf("in the end the object is not free: %v", err)
			return
		}
		release = append(release, h.Release)
	}
	var released atomic.Int64
	began := time.Now()
	var all sync.WaitGroup
	all.Go(func() {
		h, err := b.lock(false).Acquire(longCtx)
		if err != nil {
			sim.failf("in the end a waiter is not served: %v", err)
			return
		}
		if took := time.Since(began) - time.Duration(released.Load()); took > 2*time.Second {
			sim.failf("a waiter was served %v after the release", took)
		}
		_ = h.Release(longCtx)
	})
	time.Sleep(defaultLease)
	released.Store(int64(time.Since(began)))
	for _, r := range release {
		if err := r(longCtx); err != nil {
			sim.failf("in the end a release fails: %v", err)
		}
	}
	all.Wait()
}

// checkRaisedLimit holds all permits of a semaphore, with two waiters: the first has the
// former limit, the second the raised one. An acquire that fits under the raised limit
// must not have to wait for the first waiter.
func (sim *simulation) checkRaisedLimit() {
	var former, raised []*node
	for len(former) < 1 || len(raised) < 2 {
		if err := sim.open(false); err != nil {
			sim.failf("a new node: %v", err)
			return
		}
		if n := sim.nodes[len(sim.nodes)-1]; n.permits() < sim.limit {
			former = append(former, n)
		} else {
			raised = append(raised, n)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 40*defaultLease)
	defer cancel()
	acquire := func(n *node, who string) (release func()) {
		h, err := n.lock(false).Acquire(ctx)
		if err != nil {
			sim.failf("in the end %s is not served: %v", who, err)
			return func() {}
		}
		return func() {
			if err := h.Release(ctx); err != nil {
				sim.failf("in the end a release fails: %v", err)
			}
		}
	}
	var waiters sync.WaitGroup
	var releases []func()
	checkPrompt := func(began time.Time) {
		if took := time.Since(began); took > 2*time.Second {
			sim.failf("one with the raised limit had to wait for %v", took)
		}
	}
	for i := range sim.limit {
		if i == sim.former {
			waiters.Go(func() { acquire(former[0], "one with the former limit")() })
			time.Sleep(defaultLease)
		}
		began := time.Now()
		releases = append(releases, acquire(raised[0], "a holder"))
		checkPrompt(began)
	}
	served := make(chan struct{})
	waiters.Go(func() {
		release := acquire(raised[1], "one with the raised limit")
		close(served)
		release()
	})
	time.Sleep(defaultLease)
	began := time.Now()
	releases[0]()
	select {
	case <-served:
	case <-time.After(5 * defaultLease):
	}
	checkPrompt(began)
	for _, release := range releases[1:] {
		release()
	}
	waiters.Wait()
}

// verdict judges what the actors saw.
func (sim *simulation) verdict() error {
	sim.log.mu.Lock()
	defer sim.log.mu.Unlock()
	objects := history.ByObject(sim.log.ops)
	object := sim.object()
	object.LosesValues = sim.dataLost.Load()
	if sim.dataLost.Load() || sim.table != nil && sim.table.was != nil {
		// Holds may end early if the data is lost; and core/record ends them when the clock is set.
		for i := range objects[theObject] {
			objects[theObject][i].Until = 0
		}
	}
	if err := history.Check(object, objects[theObject], time.Hour); err != nil {
		sim.failf("%v", err)
	}
	guarded := history.Object{Name: "resource", Kind: history.Resource}
	if err := history.Check(guarded, objects[theResource], time.Hour); err != nil {
		sim.failf("%v", err)
	}
	if sim.problems != nil {
		return fmt.Errorf("%s", strings.Join(sim.problems, "\n"))
	}
	return nil
}

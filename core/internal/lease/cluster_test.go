package lease_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core/internal/lease"
)

// A cluster simulates servers that reply after a round trip, and of which some are sometimes
// unresponsive. A call returns when all of its leases have a reply, or when ctx ends.
type cluster struct {
	rtt    time.Duration
	silent func(*clusterHolder) bool // is called with mu held
	sched  *lease.Scheduler

	mu    sync.Mutex // guards what follows, and all clusterHolders
	calls int
	hung  map[any]int // calls in flight that will get no reply, by server
	most  map[any]int
	mixed bool // a call was for several servers
}

// callCount returns how many calls there were.
func (c *cluster) callCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.calls
}

// A clusterHolder has a lease on one server of a cluster.
type clusterHolder struct {
	*holder
	cluster  *cluster
	reported any // what Server returns
	host     any // the server that really has the lease
	sent     []time.Duration
	late     time.Duration // the longest delay of a renewal
}

func (h *clusterHolder) Renewed(late time.Duration, _ error) {
	h.cluster.mu.Lock()
	defer h.cluster.mu.Unlock()
	h.late = max(h.late, late)
}

func (h *clusterHolder) Server() any {
	h.cluster.mu.Lock()
	defer h.cluster.mu.Unlock()
	return h.reported
}

func (c *cluster) renew(ctx context.Context, holders []lease.Holder) []error {
	errs := make([]error, len(holders))
	hangs := false
	c.mu.Lock()
	c.calls++
	reported := holders[0].(*clusterHolder).reported
	for i, h := range holders {
		g := h.(*clusterHolder)
		g.sent = append(g.sent, time.Since(g.start))
		c.mixed = c.mixed || g.reported != reported
		if c.silent(g) {
			errs[i], hangs = errDown, true
		}
	}
	if !hangs {
		c.mu.Unlock()
		select {
		case <-time.After(c.rtt):
		case <-ctx.Done():
			for i := range errs {
				errs[i] = ctx.Err()
			}
		}
		return errs
	}
	c.hung[reported]++
	c.most[reported] = max(c.most[reported], c.hung[reported])
	c.mu.Unlock()
	<-ctx.Done()
	c.mu.Lock()
	c.hung[reported]--
	c.mu.Unlock()
	return errs
}

// newCluster returns a cluster in which the server named "silent" is unresponsive.
func newCluster(t *testing.T, rtt time.Duration) *cluster {
	t.Helper()
	f := &cluster{rtt: rtt, hung: make(map[any]int), most: make(map[any]int)}
	f.silent = func(g *clusterHolder) bool { return g.host == "silent" }
	f.sched = lease.NewScheduler(lease.Config{Duration: leaseDuration, Clock: lease.System(), Renew: f.renew})
	t.Cleanup(f.sched.Close)
	return f
}

// add adds a lease on a server, granted for the given duration.
func (c *cluster) add(at any, granted time.Duration) (*clusterHolder, *lease.Entry) {
	g := &clusterHolder{holder: newHolder(), cluster: c, reported: at, host: at}
	return g, c.sched.Add(g, g.start, granted)
}

// addUnplaced adds a lease on a server that the holder does not report.
func (c *cluster) addUnplaced(at any) (*clusterHolder, *lease.Entry) {
	g := &clusterHolder{holder: newHolder(), cluster: c, host: at}
	return g, c.sched.Add(g, g.start, leaseDuration)
}

// sent returns how often the renewal of a lease was sent.
func (c *cluster) sent(g *clusterHolder) int {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(g.sent)
}

// move moves a lease to another server, which its holder then reports.
func (c *cluster) move(g *clusterHolder, to any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g.reported, g.host = to, to
}

// addMany adds n leases on each of the servers, at even intervals over a third of the lease
// duration, so that there are more due times than batches may be in flight.
func (c *cluster) addMany(n int, servers ...any) (all []*clusterHolder) {
	for i := range n * len(servers) {
		g, _ := c.add(servers[i%len(servers)], leaseDuration)
		all = append(all, g)
		time.Sleep(leaseDuration / 3 / time.Duration(n*len(servers)))
	}
	return all
}

// assertNoneLost checks that no lease was lost, and returns how many were renewed late.
func (c *cluster) assertNoneLost(t *testing.T, all ...*clusterHolder) (late int) {
	t.Helper()
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	lost := 0
	for _, g := range all {
		lost += len(g.lost)
		if g.late > 0 {
			late++
		}
	}
	if lost != 0 {
		t.Errorf("%d of %d leases were lost", lost, len(all))
	}
	return late
}

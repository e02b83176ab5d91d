package wire

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/driver"
)

const (
	silenceLimit   = 500 * time.Millisecond // after which a request without a reply starts the reloads
	reloadInterval = 250 * time.Millisecond
	maxReloads     = 16 // in flight
)

// A reloader makes the driver reload the hash slots of a cluster while a master does not reply. A
// silent master redirects nobody, so only the other nodes can tell that it has been replaced.
//
// The driver's ReloadState is not enough. It runs one reload at a time, on a random node, and
// if that is the silent one, nothing is learnt until the read timeout. These reloads overlap,
// so the next one asks another node meanwhile. They go on when one has succeeded, because the
// failover may come later, and because a slow reload may overwrite newer slots.
//
// Since 9.24 the driver merges reloads that overlap. Our own client therefore has a [reloadHook].
// The user's client may learn of a failover up to its ReadTimeout later.
type reloader struct {
	cluster  *goredis.ClusterClient
	duration time.Duration   // for which the reloads go on after start
	ctx      context.Context // ends with close
	stop     context.CancelFunc
	inFlight chan struct{} // has an element for each reload in flight
	took     atomic.Int64  // the duration of the last reload that no other has overtaken, in nanoseconds
	hasHooks bool          // each node has a reloadHook
	asked    atomic.Int64  // how many questions those hooks have let through
	wg       sync.WaitGroup

	mu    sync.Mutex
	until time.Time // zero while run is not running
}

func newReloader(cluster *goredis.ClusterClient, duration time.Duration) *reloader {
	r := &reloader{cluster: cluster, duration: duration, inFlight: make(chan struct{}, maxReloads)}
	r.ctx, r.stop = context.WithCancel(context.Background())
	return r
}

// start begins the reloads, or makes them go on for longer.
func (r *reloader) start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.until.IsZero() && r.ctx.Err() == nil {
		r.took.Store(0)
		r.wg.Go(r.run)
	}
	r.until = time.Now().Add(r.duration)
}

// run starts a reload of the hash slots at intervals, until r.until has passed or the reloader is closed.
func (r *reloader) run() {
	for {
		select {
		case r.inFlight <- struct{}{}:
			r.wg.Go(r.reload)
		default: // maxReloads are in flight.
		}
		// If all nodes are slow, overlapping reloads would take the connections that the renewals need.
		pause := max(reloadInterval, min(time.Duration(r.took.Load()), r.duration))
		if driver.Sleep(r.ctx, pause) != nil || r.expire() {
			return
		}
	}
}

// reload uses ForEachMaster, which reloads the hash slots before it calls anything. The context has no
// deadline: if one passed on the silent node, the driver would take all nodes for unreachable.
func (r *reloader) reload() {
	began := time.Now()
	before := r.took.Load()
	asked := r.asked.Load()
	err := r.cluster.ForEachMaster(r.ctx, func(context.Context, *goredis.Client) error { return nil })
	// If the hooks pass over all nodes, the driver returns at once and without an error, however slow the cluster is.
	askedNoNode := r.hasHooks && r.asked.Load() == asked
	if err == nil && !askedNoNode {
		r.took.CompareAndSwap(before, int64(time.Since(began)))
	}
	<-r.inFlight
}

// expire reports whether run must end, and lets the next start begin it again.
func (r *reloader) expire() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().After(r.until) {
		r.until = time.Time{}
	}
	return r.until.IsZero()
}

// close ends the reloads, and waits for those in flight.
func (r *reloader) close() {
	r.mu.Lock()
	r.stop()
	r.mu.Unlock()
	r.wg.Wait()
}

// errSilentNode is the reply that a reloadHook gives in place of its node.
var errSilentNode = errors.New("the node is not replying")

// A reloadHook is the hook of one node of our own cluster client. It handles the questions about the cluster:
//
//   - While the node is silent, the hook refuses them, so that a reload goes on to the next node at once.
//   - Otherwise they wait for the node's [poolShare], because overlapping reloads would leave no connection for a renewal.
//
// A node that is only slow is still asked: it may have recovered, and may be the only node that knows of a change.
type reloadHook struct {
	cluster weak.Pointer[Deployment] // A timer of the driver keeps the hook for a minute after Close, which must not keep the provider.
	client  *goredis.Client          // of the node
}

// DialHook implements goredis.Hook.
func (reloadHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

// ProcessPipelineHook implements goredis.Hook.
func (reloadHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return next
}

// ProcessHook implements goredis.Hook.
func (h reloadHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		d := h.cluster.Value()
		if d == nil || cmd.Name() != "cluster" {
			return next(ctx, cmd)
		}
		n := d.existingNode(h.client)
		if n != nil && n.isSilent() {
			return errSilentNode
		}
		d.hashSlots.asked.Add(1)
		if n == nil {
			return next(ctx, cmd)
		}
		if err := n.poolShare.acquire(ctx, h.client.Options().PoolTimeout); err != nil {
			return err
		}
		defer n.poolShare.release()
		return next(ctx, cmd)
	}
}

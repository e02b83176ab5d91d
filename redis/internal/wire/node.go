package wire

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A node sends calls to one server. Calls that are made while others are in flight share one
// pipeline; a single call is sent at once.
//
// Worker goroutines of the node execute the pipelines. A single call to a near server is direct
// instead: its caller executes it.
type node struct {
	*Config
	wg              *sync.WaitGroup // of the deployment
	client          *goredis.Client
	cluster         *Deployment            // of which the server is a master; nil for a single server
	open            context.Context        // ends when the deployment no longer waits for replies
	untimed         func() *goredis.Client // client without its timeouts for reads and writes
	maxFirstTimeout time.Duration          // the longest timeout of a first request
	clock           Clock
	roundTrip       atomic.Int64              // how long the last request with a reply took, in ns; 0: there was none
	slowUntil       atomic.Pointer[time.Time] // see isSlow
	replies         atomic.Int64              // how many requests have had a reply
	silentUntil     atomic.Pointer[time.Time] // see isSilent
	lingering       atomic.Int64              // requests in flight that may outlast their timeout
	unresponsive    atomic.Bool               // the server has not replied lately, not on new connections either
	sentSources     sync.Map                  // its keys are of type *Script; see addSources
	lastSlowReply   atomic.Int64              // the value of replies at the last slow reply
	slowRoundTrip   atomic.Int64              // how long that reply took, in ns
	spareConns      bool                      // the client's pool is large enough for direct calls
	poolShare       poolShare                 // limits the requests that are no renewals

	mu          sync.Mutex
	inFlight    int       // pipelines
	drained     sync.Cond // of mu; signalled when a worker has nothing left to do
	executing   int       // the pipelines that workers have sent
	parked      []*Call   // renewals that wait for the connection of one of these
	window      window
	direct      directConns
	collecting  bool // a worker has started and has not taken the pending calls yet
	lastReply   time.Time
	lastBatch   int           // how many calls the last pipeline had
	pending     []*Call       // in order of arrival
	flushTimer  *time.Timer   // set while calls are pending that no worker is about to take
	closed      bool          // new calls fail; implies retired
	retired     bool          // workers end when nothing is pending
	wakeWorker  chan struct{} // wakes an idle worker; closed when the node stops
	idleWorkers int
}

func newNode(open context.Context, client *goredis.Client, cfg *Config, wg *sync.WaitGroup) *node {
	n := &node{
		Config: cfg, wg: wg, open: open, client: client, maxFirstTimeout: defaultFirstTimeout(client, cfg),
		untimed:    sync.OnceValue(func() *goredis.Client { return client.WithTimeout(0) }),
		spareConns: hasSpareConns(client) && cfg.Timeout > 2*directTimeout,
		poolShare:  newPoolShare(client),
		wakeWorker: make(chan struct{}), window: window{size: targetPipelines},
	}
	n.drained.L = &n.mu
	return n
}

// sender returns the client through which to send a call. The hooks of the user's cluster client
// see only what is sent through that client itself.
func (n *node) sender(c *Call) sender {
	// The first login finds out what the server supports, which the copy of the client then knows too.
	if n.OwnsClient && n.replies.Load() > 0 {
		return n.untimed() // The context of the request limits it.
	}
	if n.viaCluster(c) {
		return n.cluster.cluster
	}
	return n.client
}

// viaCluster reports whether a call is sent through the user's cluster client.
func (n *node) viaCluster(c *Call) bool {
	return n.cluster != nil && !n.OwnsClient && c.routingKey() != "" && !c.toMaster
}

// reloadWhileSilent keeps the hash slots up to date until end, unless the request of ctx ends or the node has more
// replies than given.
func (n *node) reloadWhileSilent(ctx context.Context, end time.Time, replies int64) {
	for silent := true; silent && time.Now().Before(end); {
		n.silentUntil.Store(new(time.Now().Add(2 * n.cluster.hashSlots.duration))) // It outlasts the reloads.
		n.cluster.hashSlots.start()
		silent = driver.Sleep(ctx, n.Timeout/2) == nil && n.replies.Load() == replies
	}
}

// isSilent reports whether a node of a cluster has lately left a request without a reply for too long, and has not replied
// since. The verdict expires, because the node may get no further request by which it could show that it is back.
func (n *node) isSilent() bool {
	until := n.silentUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// quickAgain is how many quick replies in a row end a slow time. A busy process reads some replies promptly by chance.
const quickAgain = 4

// recordRoundTrip adapts the timeouts to how long a reply took. After one slow reply the server counts as slow,
// until two call timeouts have passed or quickAgain replies in a row were quick.
func (n *node) recordRoundTrip(took time.Duration) {
	number := n.replies.Add(1)
	n.roundTrip.Store(int64(took))
	n.silentUntil.Store(nil)
	if n.Latency != nil {
		n.Latency.Record(took, false)
	}
	if took > n.maxFirstTimeout/2 {
		n.slowUntil.Store(new(time.Now().Add(2 * n.CallTimeout())))
		n.lastSlowReply.Store(number)
		n.slowRoundTrip.Store(int64(took))
	} else if number-n.lastSlowReply.Load() == quickAgain {
		n.slowUntil.Store(nil)
	}
}

// addSources makes the first call of each script to a slow server carry the source. If the server does not have the
// script, the call has no time for a second round trip.
func (n *node) addSources(calls []*Call) {
	for _, c := range calls {
		if c.Script == nil {
			continue
		}
		if _, sent := n.sentSources.LoadOrStore(c.Script, nil); !sent {
			c.withSource = true
		}
	}
}

// markSent records the node of the calls, a time before they are sent, and when they time out.
func (n *node) markSent(sent, expires time.Time, calls ...*Call) {
	for _, c := range calls {
		c.client = n.client
		c.Clock = &n.clock
		c.Sent = sent
		c.Expires = expires
	}
}

// setServerDeadline makes the server refuse the calls after end, which is a local time.
func (n *node) setServerDeadline(end time.Time, calls ...*Call) {
	until := ""
	for _, c := range calls {
		if c.UntilArg > 0 {
			if until == "" {
				until = n.clock.until(end)
			}
			c.Until = until
		}
	}
}

// silenceLimit returns after how long without a reply a node of a cluster counts as silent.
func (n *node) silenceLimit() time.Duration { return min(silenceLimit, n.maxFirstTimeout) }

// deliver finishes a call that has its result, unless another node of the cluster must execute it.
func (n *node) deliver(c *Call, received time.Time) {
	if n.cluster != nil && c.Err == nil && c.routingKey() != "" {
		n.rejectIfFormerMaster(c, received)
	}
	if c.Err != nil {
		c.Err = explainRefusal(c.sentScript(), c.Err)
		// A cluster client also closes its clients of former masters.
		isCurrent := n.cluster == nil || n.cluster.Master(c.routingKey()) == n.client
		if isCurrent {
			c.Err = n.markClosedClient(c.Err)
		}
		if n.cluster != nil {
			n.setServerDeadline(c.Expires, c) // A redirection gets the rest of the time.
			if n.cluster.redirect(c) {
				return
			}
		}
	}
	c.finish(received)
}

// rejectIfFormerMaster turns a doubtful success into an error if the key has moved to another node.
//
// A master that was frozen replies to what it has received before it learns that it was replaced,
// and its grants and renewals are worthless. So a late reply counts only if the node is still the
// master of the key. The hash slots are up to date, because they were reloaded while the node was silent.
// A request that was sent just before the master resumed has a prompt reply, which only Config.Replicas can refuse.
func (n *node) rejectIfFormerMaster(c *Call, received time.Time) {
	late := received.Sub(c.Sent) > n.silenceLimit()
	if late && n.cluster.Master(c.routingKey()) != n.client {
		c.discardResult(errReplaced)
	}
}

// With three pipelines at a time, one can fill while the others are in flight. More pipelines
// would be shorter, and each costs the server a read, a write and the call of a script. If a
// round trip takes longer than maxBatchDelay, or a connection hangs, more are sent, so that no
// caller waits for the round trip of another.
const (
	targetPipelines = 3
	maxPipelines    = 8
	smallBatch      = 3
	maxBatchDelay   = 500 * time.Microsecond
	maxBatch        = 256
)

// canSendNow reports whether one more pipeline may be sent at once. The caller holds n.mu.
func (n *node) canSendNow() bool {
	return n.inFlight < targetPipelines && !n.windowFull() && n.pipelineDelay() == 0
}

// pipelineDelay returns the PipelineDelay for the next pipeline, or 0. The caller holds n.mu.
func (n *node) pipelineDelay() time.Duration {
	if n.PipelineDelay == nil || n.inFlight == 0 {
		return 0
	}
	return n.PipelineDelay(n.inFlight)
}

// windowFull reports whether no more pipelines may be in flight. The caller holds n.mu.
func (n *node) windowFull() bool { return n.inFlight >= n.maxInFlight() || n.blocked() }

// maxInFlight returns how many pipelines may be in flight. To a slow server they are few, so that renewals find
// room in the pool. The caller holds n.mu.
func (n *node) maxInFlight() int {
	if n.isSlow() {
		return min(n.window.size, targetPipelines)
	}
	return n.window.size
}

// blocked reports whether a test blocks the sending of calls.
func (n *node) blocked() bool { return n.Blocked != nil && n.Blocked() }

// send queues the calls and does not wait for them. Calls in one pipeline keep their order.
func (n *node) send(calls ...*Call) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		fail(core.ErrClosed, calls...)
		return
	}
	now := time.Now()
	for _, c := range calls {
		c.queuedAt = now
	}
	wasEmpty := len(n.pending) == 0
	n.pending = append(n.pending, calls...)
	if n.collecting {
		return // A worker is about to take the pending calls.
	}
	if n.canSendNow() {
		n.startWorker()
	} else if wasEmpty { // Otherwise the flush is scheduled already.
		n.scheduleFlush(max(maxBatchDelay, n.pipelineDelay()))
	}
}

// scheduleFlush makes flush run within that time. The caller holds n.mu.
func (n *node) scheduleFlush(in time.Duration) {
	if n.flushTimer == nil {
		n.flushTimer = time.AfterFunc(in, n.flush)
	} else {
		n.flushTimer.Reset(in)
	}
}

// flush starts a worker for pending calls that no worker has taken, once they have waited for the pipeline
// delay. If no more pipelines may be in flight, it instead fails the calls that have been queued for a whole
// timeout, so that every call ends within twice the timeout.
func (n *node) flush() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.pending) == 0 {
		return
	}
	if n.collecting {
		n.scheduleFlush(maxBatchDelay) // A worker is about to take the calls, but may leave some.
		return
	}
	if n.windowFull() {
		n.failOverdue()
		return
	}
	if left := n.pipelineDelay() - time.Since(n.pending[0].queuedAt); left > 0 {
		n.scheduleFlush(left)
		return
	}
	n.startWorker()
}

// failOverdue fails the pending calls that have waited for a whole timeout, and schedules a flush for when the
// next one has. The caller holds n.mu.
func (n *node) failOverdue() {
	now := time.Now()
	for len(n.pending) > 0 {
		c := n.pending[0]
		if left := n.CallTimeout() - now.Sub(c.queuedAt); left > 0 {
			n.scheduleFlush(left)
			return
		}
		n.pending = n.pending[1:]
		fail(errNotSent, c)
	}
	n.pending = nil
}

// errNotSent is the error of a call that was never sent.
var errNotSent = errors.New("no reply to any of the requests before it")

// startWorker wakes or starts a worker for the pending calls. The caller holds n.mu.
func (n *node) startWorker() {
	n.inFlight++
	n.collecting = true
	if !n.retired {
		select {
		case n.wakeWorker <- struct{}{}:
			n.idleWorkers--
			return
		default:
		}
	}
	n.wg.Go(n.work)
}

// nextBatch takes the first pending call, and up to a batch of those that have the same sender. The caller holds n.mu.
func (n *node) nextBatch() []*Call {
	viaCluster := n.viaCluster(n.pending[0])
	size := 0
	for i, c := range n.pending {
		if size == maxBatch {
			break
		}
		if n.viaCluster(c) == viaCluster { // The call moves ahead of the others, which keep their order.
			copy(n.pending[size+1:i+1], n.pending[size:i])
			n.pending[size] = c
			size++
		}
	}
	batch := n.pending[:size:size]
	n.pending = n.pending[size:]
	if len(n.pending) > 0 {
		n.scheduleFlush(maxBatchDelay)
	} else {
		n.pending = nil
	}
	n.lastBatch = len(batch)
	return batch
}

// work is the loop of a worker goroutine, which sends the pending calls in batches. When none are left, the
// worker may stay idle instead of ending, because a new goroutine would have to grow its stack in the driver
// again.
func (n *node) work() {
	for {
		n.mu.Lock()
		n.awaitMoreCalls()
		// If too many pipelines are in flight, this worker leaves the pending calls to another.
		if len(n.pending) > 0 && n.inFlight <= n.maxInFlight() && !n.blocked() {
			batch := n.nextBatch()
			n.executing++
			n.mu.Unlock()
			if finished := n.execute(batch, n.resumeWork); !finished {
				return // After a timeout, another goroutine has become this worker.
			}
			if replaced := n.sendParked(); replaced {
				return // This goroutine has sent renewals that waited for its connection, and started a new worker.
			}
			continue
		}
		staysIdle := n.releaseWorker()
		n.mu.Unlock()
		if !staysIdle {
			return
		}
		if _, open := <-n.wakeWorker; !open {
			return
		}
	}
}

// awaitMoreCalls yields the processor once so that the next batch can fill: callers whose calls have just
// returned are likely to make the next ones. The caller holds n.mu, which is released meanwhile.
func (n *node) awaitMoreCalls() {
	n.collecting = true
	if n.lastBatch > 1 && !n.isSlow() { // In a busy process, to yield takes as long as a round trip.
		n.mu.Unlock()
		runtime.Gosched()
		n.mu.Lock()
	}
	n.collecting = false
}

// releaseWorker records that a worker has stopped sending, and reports whether its goroutine is kept for later
// calls. The caller holds n.mu.
func (n *node) releaseWorker() (staysIdle bool) {
	if len(n.pending) > 0 {
		n.scheduleFlush(maxBatchDelay)
	}
	n.inFlight--
	n.drained.Broadcast()
	if n.retired || n.idleWorkers == targetPipelines {
		return false
	}
	n.idleWorkers++
	return true
}

// resumeWork is work for a goroutine that has finished the pipeline of another.
func (n *node) resumeWork() {
	if !n.sendParked() {
		n.work()
	}
}

// sendSeparately sends a batch that must neither wait for others nor make them wait.
func (n *node) sendSeparately(batch ...*Call) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		fail(core.ErrClosed, batch...)
	} else if len(batch) > 0 && !n.park(batch) {
		n.wg.Go(func() { n.execute(batch, func() {}) })
	}
}

// close retires the node, and makes it fail new calls.
func (n *node) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	n.retireLocked()
}

// retire makes the goroutines of the node end as soon as nothing is pending. New calls are still sent.
func (n *node) retire() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.retireLocked()
}

func (n *node) retireLocked() {
	if !n.retired {
		close(n.wakeWorker)
	}
	n.retired = true
	n.direct.close()
	if n.flushTimer != nil && len(n.pending) == 0 {
		n.flushTimer.Stop()
	}
}

// drain waits until the pipelines in flight have their results.
func (n *node) drain() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for n.inFlight > 0 {
		n.drained.Wait()
	}
}

package wire

import (
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/driver"
)

// The driver does not return from a call when its context is cancelled. So a goroutine of the
// node waits for the server instead of the caller. That takes two wake-ups, which cost half as
// much as the whole call if the server is near.
//
// A direct call avoids them: the caller sends it on a connection whose reads and writes time out
// after directTimeout. A caller that is cancelled meanwhile returns at most 20 ms later, and
// nearly always with the reply.
//
// A direct call that gets no reply is retried by the node. That is safe. An acquire is still the
// same attempt, which the server grants once. The server refuses the first request if it arrives
// after half of directTimeout, and the retry is sent later than that, so the first request cannot
// take the lock again after the hold. A release that finds no hold is marked as repeated.
//
// Each such failure costs a connection, and the driver's single connections lack the hooks and
// streaming credentials of their client. So calls are direct only on our own clients, and only
// after minFastReplies replies in a row have come within maxDirectLatency.
const (
	directTimeout    = 10 * time.Millisecond
	maxDirectLatency = 3 * time.Millisecond
	minFastReplies   = 50
)

// directConns are the connections that a node keeps for direct calls. The node's mutex guards
// them. Taking a connection from the client's pool for each call would cost a system call, by
// which the driver checks that the connection is still open.
type directConns struct {
	idle        []*goredis.Conn
	fastReplies int         // consecutive replies within maxDirectLatency
	used        bool        // since the timer was set
	idleTimer   *time.Timer // returns the connections to the pool; nil if there are none
}

// directConnIdleTime is how long the connections are kept when there are no direct calls.
const directConnIdleTime = time.Second

// recordReply notes whether the server has replied, and how soon.
func (d *directConns) recordReply(took time.Duration, replied bool) {
	if replied && took <= maxDirectLatency {
		d.fastReplies++
	} else {
		d.fastReplies = 0
	}
}

// close returns the idle connections to the pool.
func (d *directConns) close() {
	if d.idleTimer != nil {
		d.idleTimer.Stop()
		d.idleTimer = nil
	}
	for _, conn := range d.idle {
		_ = conn.Close()
	}
	d.idle = nil
}

// hasSpareConns reports whether the client may make so many connections that the node may
// keep some.
func hasSpareConns(client *goredis.Client) bool {
	o := client.Options()
	const needed = 2 * targetPipelines
	limitAllows := o.MaxActiveConns == 0 || o.MaxActiveConns >= needed
	return o.PoolSize >= needed && limitAllows
}

// mayBeDirect reports whether a call is of a kind that its caller may execute. Only an acquire or a release is:
// a break that was executed twice would end the next hold too.
func (n *node) mayBeDirect(c *Call) bool {
	if !c.Deadline.IsZero() && time.Until(c.Deadline) < 2*directTimeout {
		return false
	}
	return c.Direct && !c.WaitReplicas && n.OwnsClient
}

// sendDirect is the fast path for a near server: it executes a call in the goroutine of its caller, with a very
// short timeout. It returns false if the call must still be sent in the ordinary way.
func (n *node) sendDirect(c *Call) bool {
	if !n.mayBeDirect(c) {
		return false
	}
	conn := n.getDirectConn()
	if conn == nil {
		return false
	}
	defer n.wg.Done() // for the Add in getDirectConn
	limited, stop := driver.WithTimeout(context.Background(), directTimeout)
	defer stop()
	sent := time.Now()
	n.markSent(sent, sent.Add(n.Timeout), c)
	// The server refuses an acquire after half of the timeout, so that it cannot be executed after its retry.
	n.setServerDeadline(c.Sent.Add(directTimeout/2), c)
	r := newRequest(limited, conn, n.Config, withoutAsking, c)
	r.exec(limited)
	r.store(c)
	received := time.Now()
	n.putDirectConn(conn, received.Sub(c.Sent), c.Err)
	final := c.Err == nil
	if !final && IsServerError(c.Err) {
		final = !c.fallBackToEval() && !isConnectionFault(c.Err) // After these errors, a retry may succeed.
	}
	if final {
		n.deliver(c, received)
		return true
	}
	if MaybeExecuted(c.Err) {
		// The request may still be in flight. It must have expired at the server before the retry is sent.
		time.Sleep(time.Until(c.Sent.Add(directTimeout)))
		c.Repeated = true
	}
	return false
}

// prefersDirect reports whether the server is near and the load is low. With many others, a call is cheaper in
// a pipeline. The caller holds n.mu.
func (n *node) prefersDirect() bool {
	near := n.direct.fastReplies >= minFastReplies || n.AlwaysDirect
	lowLoad := true
	if n.inFlight != 0 {
		lowLoad = n.lastBatch <= smallBatch && n.canSendNow()
	}
	return near && lowLoad && len(n.pending) == 0
}

// getDirectConn returns a connection for a direct call, and counts the call as a pipeline in flight. It returns
// nil if the call must be left to a worker. Otherwise the caller must call putDirectConn and n.wg.Done.
func (n *node) getDirectConn() *goredis.Conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.prefersDirect() || !n.spareConns || n.retired {
		return nil
	}
	n.inFlight++
	n.lastBatch = 1 // The size of the last pipeline is the measure of the load.
	n.wg.Add(1)
	if last := len(n.direct.idle) - 1; last >= 0 {
		conn := n.direct.idle[last]
		n.direct.idle = n.direct.idle[:last]
		return conn
	}
	return n.client.WithTimeout(directTimeout).Conn()
}

// putDirectConn ends a direct call. It starts a worker for calls that have queued meanwhile, records how long the
// call took, and keeps the connection for the next one unless the call has failed.
func (n *node) putDirectConn(conn *goredis.Conn, took time.Duration, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.inFlight--
	n.drained.Broadcast()
	if len(n.pending) > 0 && !n.collecting && !n.windowFull() {
		n.startWorker()
	}
	n.direct.recordReply(took, err == nil)
	if err != nil || n.retired {
		_ = conn.Close() // The pool drops it if it is broken.
		return
	}
	n.direct.idle = append(n.direct.idle, conn)
	n.direct.used = true
	if n.direct.idleTimer == nil {
		n.direct.idleTimer = time.AfterFunc(directConnIdleTime, n.expireDirectConns)
	}
}

// expireDirectConns returns the connections to the pool if there was no direct call for a while.
func (n *node) expireDirectConns() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.direct.used && n.direct.idleTimer != nil {
		n.direct.used = false
		n.direct.idleTimer.Reset(directConnIdleTime)
	} else {
		n.direct.close()
	}
}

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
func (d *directConns) recordReply(took time.Duration, did bool) {
	if did && took <= maxDirectLatency {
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
	return o.PoolSize >= 2*targetPipelines && (o.MaxActiveConns == 0 || o.MaxActiveConns >= 2*targetPipelines)
}

// sendDirect executes a call in the goroutine of its caller. It returns false if the call must
// still be sent. Only an acquire or a release is direct: a break that was executed twice would
// end the next hold too.
func (n *node) sendDirect(c *Call) bool {
	if !c.Deadline.IsZero() && time.Until(c.Deadline) < 2*directTimeout || c.WaitReplicas || !c.Direct || !n.OwnsClient {
		return false
	}
	conn := n.getDirectConn()
	if conn == nil {
		return false
	}
	defer n.wg.Done()
	limited, stop := driver.WithTimeout(context.Background(), directTimeout)
	defer stop()
	sent := time.Now()
	n.markSent(sent, sent.Add(n.Timeout), c)
	n.setGuards(c.Sent.Add(directTimeout/2), c)
	r := newRequest(limited, conn, n.Config, false, c)
	r.exec(limited)
	r.store(c)
	back := time.Now()
	n.putDirectConn(conn, back.Sub(c.Sent), c.Err)
	switch {
	case c.Err == nil || IsServerError(c.Err) && !c.needsSource() && !isConnectionFault(c.Err):
		n.deliver(c, back)
		return true
	case MaybeExecuted(c.Err):
		time.Sleep(time.Until(c.Sent.Add(directTimeout)))
		c.Repeated = true
	}
	return false
}

// getDirectConn returns a connection for a direct call, or nil if the call must be sent: with
// many others, it is cheaper in a pipeline.
func (n *node) getDirectConn() *goredis.Conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := &n.direct
	near := h.fastReplies >= minFastReplies || n.AlwaysDirect
	alone := n.inFlight == 0 || n.lastBatch <= smallBatch && n.canSendNow()
	if !n.spareConns || !near || !alone || len(n.pending) > 0 || n.retired {
		return nil
	}
	n.inFlight++
	n.lastBatch = 1
	n.wg.Add(1)
	if last := len(h.idle) - 1; last >= 0 {
		conn := h.idle[last]
		h.idle = h.idle[:last]
		return conn
	}
	return n.client.WithTimeout(directTimeout).Conn()
}

// putDirectConn takes the connection back, and records how long its call took.
func (n *node) putDirectConn(conn *goredis.Conn, took time.Duration, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.inFlight--
	n.drained.Broadcast()
	if len(n.pending) > 0 && !n.collecting && !n.windowFull() {
		n.startWorker()
	}
	h := &n.direct
	h.recordReply(took, err == nil)
	if err != nil || n.retired {
		_ = conn.Close() // The pool drops it if it is broken.
		return
	}
	h.idle = append(h.idle, conn)
	h.used = true
	if h.idleTimer == nil {
		h.idleTimer = time.AfterFunc(directConnIdleTime, n.expireDirectConns)
	}
}

// expireDirectConns returns the connections to the pool if there was no direct call for a while.
func (n *node) expireDirectConns() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h := &n.direct; h.used && h.idleTimer != nil {
		h.used = false
		h.idleTimer.Reset(directConnIdleTime)
	} else {
		h.close()
	}
}

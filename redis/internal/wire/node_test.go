package wire

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// saturatedNode returns a node that may send no more pipelines, with the given number of pending
// calls.
func saturatedNode(timeout time.Duration, waiting int) (*node, []*Call) {
	n := &node{Config: &Config{Timeout: timeout}, window: window{size: 1}, inFlight: 1}
	calls := make([]*Call, waiting)
	for i := range calls {
		calls[i] = &Call{Done: make(chan struct{})}
	}
	n.send(calls...)
	return n, calls
}

// Each call that cannot be sent waits for the timeout, however long others have
// waited before it.
func TestFlushFailsCallsThatHaveTimedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // The timer cannot fire during the test.
		n, calls := saturatedNode(time.Hour, 2)
		calls[0].queuedAt = calls[0].queuedAt.Add(-time.Hour)
		n.flush()
		<-calls[0].Done
		if !errors.Is(calls[0].Err, errNotSent) {
			t.Error("the call that timed out ended with", calls[0].Err)
		}
		if calls[1].IsDone() {
			t.Error("the new call ended with", calls[1].Err)
		}
		if !n.flushTimer.Stop() {
			t.Error("the remaining call has no flush timer")
		}
	})
}

// Every path that leaves calls pending sets a flush timer for them.
func TestPendingCallsAlwaysHaveAFlushTimer(t *testing.T) {
	for name, leave := range map[string]func(*node){
		"more than a batch":            func(n *node) { n.nextBatch() },
		"a worker is collecting calls": func(n *node) { n.collecting = true; n.flush() },
		"too many pipelines in flight": func(n *node) { n.inFlight, n.retired = 2, true; n.work() },
		"a server that is silent":      func(n *node) { n.flush() },
		"sending is blocked": func(n *node) {
			n.Blocked, n.retired = func() bool { return true }, true
			n.work()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // The timer cannot fire before the test has checked it.
				n, _ := saturatedNode(time.Hour, maxBatch+1)
				n.flushTimer.Stop()
				leave(n)
				if len(n.pending) == 0 || !n.flushTimer.Stop() {
					t.Errorf("%d calls have no flush timer", len(n.pending))
				}
			})
		})
	}
}

// The node of a former master is dropped, and its goroutines end. A caller that has got the node
// just before can still send through it.
func TestNodesOfFormerMasters(t *testing.T) {
	master, _ := testserver.Down(t)
	former, _ := testserver.Down(t)
	d := newTestDeployment(t, master, time.Second)
	defer d.Close(nil)
	n, _ := d.node(former)
	if _, fresh := d.node(former); fresh {
		t.Error("a node is new twice")
	}
	for range 2 {
		c := d.Plain("", "ping")
		if n.send(c); errors.Is(c.Wait(t.Context()), core.ErrClosed) {
			t.Error("the node has refused a call")
		}
		d.retireFormerMasters(t.Context())
		d.wg.Wait()
		if len(d.nodes) != 1 || d.nodes[master] == nil {
			t.Errorf("the nodes are %v, want only the master", d.nodes)
		}
	}
}

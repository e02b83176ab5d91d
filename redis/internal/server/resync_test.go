package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A grant may be published after a request has queued and before the subscription begins. If the reply to
// that request is handled later still, only a poll finds the grant.
func TestAWaiterPollsIfTheSubscriptionBeganDuringItsRequest(t *testing.T) {
	for _, during := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			p := &Provider{opts: Config{WaitLease: time.Minute}}
			p.queues = waitQueues{provider: p, byState: make(map[string]*waitQueue)}
			call := &wire.Call{Sent: time.Now()}
			time.Sleep(time.Millisecond)
			p.subscriber.subscribed = true
			p.queues.resync()
			time.Sleep(time.Millisecond)
			if !during {
				call.Sent = time.Now()
			}
			p.Servers = new(wire.Deployment)
			w := &Waiter{claimer: &Claimer{provider: p}}
			w.Queued(AcquireReply{call: call, Left: time.Minute})
			defer w.Leave()
			if next := time.Until(w.queue.due); (next <= minPause) != during {
				t.Errorf("subscribed during the request: %v; the next poll is in %v", during, next)
			}
		})
	}
}

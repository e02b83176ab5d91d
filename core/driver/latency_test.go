package driver

import (
	"testing"
	"testing/synctest"
	"time"
)

// A pastRequest is one entry in the history of a Latency.
type pastRequest struct {
	took     time.Duration
	timedOut bool
	thenIdle time.Duration // the time that passes afterwards
}

// A latencyCase is a history of requests, and the timeouts that a Latency must give after that history.
type latencyCase struct {
	history                  []pastRequest
	wantRequest, wantRelease time.Duration
}

// check records the history in a new Latency, in virtual time, and compares the resulting timeouts. usual is the
// configured timeout.
func (c latencyCase) check(t *testing.T, usual, lease time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		var l Latency
		l.AllowLease(lease)
		l.AllowLease(lease / 10) // Only the longest lease in use counts.
		for _, r := range c.history {
			l.Record(r.took, r.timedOut)
			time.Sleep(r.thenIdle)
		}
		wantSame(t, "the timeout of a release", l.releaseTimeout(usual), c.wantRelease)
		wantSame(t, "the timeout of a request", l.RequestTimeout(usual), c.wantRequest)
		if !l.mu.TryLock() { // A mutex that the last call has left locked would block the next caller.
			t.Error("the mutex is still locked")
		}
	})
}

// Timeouts grow while a server is slow but works. After a reply that took at least slowRequest (1 s), a request may
// take twice as long as that reply and a release three times as long, but neither more than half a lease.
func TestSlowReplyLengthensTimeouts(t *testing.T) {
	const (
		usual = time.Second // the configured timeout
		lease = time.Minute
	)
	for name, c := range map[string]latencyCase{
		"no request": {wantRequest: usual, wantRelease: usual},
		"a reply just below the threshold": {
			history:     []pastRequest{{took: slowRequest - time.Nanosecond}},
			wantRequest: usual, wantRelease: usual,
		},
		"a reply at the threshold": {
			history:     []pastRequest{{took: slowRequest}},
			wantRequest: 2 * slowRequest, wantRelease: 3 * slowRequest,
		},
		"a very slow reply": {
			history:     []pastRequest{{took: lease}},
			wantRequest: lease / 2, wantRelease: lease / 2,
		},
	} {
		t.Run(name, func(t *testing.T) { c.check(t, usual, lease) })
	}
}

// After a slow reply, a request may take twice as long as that reply, and a release three times as long. These longer
// timeouts last for one lease, which begins anew with each reply that is more than half as slow.
func TestSlowReplyIsRememberedForALease(t *testing.T) {
	const (
		usual = time.Second // the configured timeout
		lease = time.Minute
		slow  = 4 * time.Second // Half of it is still above the 1 s from which a reply counts as slow.
	)
	for name, c := range map[string]latencyCase{
		"a slow reply a lease ago": {
			history:     []pastRequest{{took: slow, thenIdle: lease}},
			wantRequest: 2 * slow, wantRelease: 3 * slow,
		},
		"a slow reply more than a lease ago": {
			history:     []pastRequest{{took: slow, thenIdle: lease + time.Nanosecond}},
			wantRequest: usual, wantRelease: usual,
		},
		"a reply more than half as slow extends the memory": {
			history:     []pastRequest{{took: slow, thenIdle: lease / 2}, {took: slow/2 + time.Nanosecond, thenIdle: lease}},
			wantRequest: 2 * slow, wantRelease: 3 * slow,
		},
		"a reply half as slow does not extend the memory": {
			history:     []pastRequest{{took: slow, thenIdle: lease / 2}, {took: slow / 2, thenIdle: lease}},
			wantRequest: usual, wantRelease: usual,
		},
	} {
		t.Run(name, func(t *testing.T) { c.check(t, usual, lease) })
	}
}

// After a request has timed out, the next one may take twice as long, up to a quarter of a lease, in case the server is
// only slow. That lasts for timeoutMemory (30 s). Releases keep their usual timeout, so that an outage does not delay them.
func TestTimedOutRequestLengthensOnlyRequestTimeouts(t *testing.T) {
	const (
		usual = time.Second // the configured timeout
		lease = time.Minute
		slow  = 4 * time.Second // above the 1 s from which a request counts as slow
	)
	for name, c := range map[string]latencyCase{
		"a timeout": {
			history:     []pastRequest{{took: slow, timedOut: true}},
			wantRequest: 2 * slow, wantRelease: usual,
		},
		"a very long timeout": {
			history:     []pastRequest{{took: lease, timedOut: true}},
			wantRequest: lease / 4, wantRelease: usual,
		},
		"a timeout that is still remembered": {
			history:     []pastRequest{{took: slow, timedOut: true, thenIdle: timeoutMemory}},
			wantRequest: 2 * slow, wantRelease: usual,
		},
		"a timeout that is forgotten": {
			history:     []pastRequest{{took: slow, timedOut: true, thenIdle: timeoutMemory + time.Nanosecond}},
			wantRequest: usual, wantRelease: usual,
		},
	} {
		t.Run(name, func(t *testing.T) { c.check(t, usual, lease) })
	}
}

package driver

import (
	"testing"
	"testing/synctest"
	"time"
)

// A Latency lengthens timeouts while a backend is slow:
//   - After a slow reply, requests get twice and releases three times its duration, up to half a lease. That lasts for a
//     lease, which begins anew with each reply that is more than half as slow.
//   - After a timeout, only requests get longer: twice its duration, up to a quarter of a lease. That lasts for timeoutMemory.
func TestTimeoutsFollowSlowRequests(t *testing.T) {
	const (
		usual = time.Second // the configured timeout
		lease = time.Minute
		slow  = 4 * time.Second // any time above slowRequest, the threshold below which a request is ignored
	)
	type request struct {
		took     time.Duration
		timedOut bool
		thenIdle time.Duration // the time that passes afterwards
	}
	for name, c := range map[string]struct {
		history                  []request
		wantRequest, wantRelease time.Duration // the timeouts after that history
	}{
		"no request": {wantRequest: usual, wantRelease: usual},
		"a reply just below the threshold": {
			history:     []request{{took: slowRequest - time.Nanosecond}},
			wantRequest: usual, wantRelease: usual,
		},
		"a reply at the threshold": {
			history:     []request{{took: slowRequest}},
			wantRequest: 2 * slowRequest, wantRelease: 3 * slowRequest,
		},
		"a very slow reply": {
			history:     []request{{took: lease}},
			wantRequest: lease / 2, wantRelease: lease / 2,
		},
		"a slow reply a lease ago": {
			history:     []request{{took: slow, thenIdle: lease}},
			wantRequest: 2 * slow, wantRelease: 3 * slow,
		},
		"a slow reply more than a lease ago": {
			history:     []request{{took: slow, thenIdle: lease + time.Nanosecond}},
			wantRequest: usual, wantRelease: usual,
		},
		"a reply more than half as slow keeps the slow one in memory for another lease": {
			history:     []request{{took: slow, thenIdle: lease / 2}, {took: slow/2 + time.Nanosecond, thenIdle: lease}},
			wantRequest: 2 * slow, wantRelease: 3 * slow,
		},
		"a reply half as slow does not": {
			history:     []request{{took: slow, thenIdle: lease / 2}, {took: slow / 2, thenIdle: lease}},
			wantRequest: usual, wantRelease: usual,
		},
		"a timeout": {
			history:     []request{{took: slow, timedOut: true}},
			wantRequest: 2 * slow, wantRelease: usual,
		},
		"a very long timeout": {
			history:     []request{{took: lease, timedOut: true}},
			wantRequest: lease / 4, wantRelease: usual,
		},
		"a timeout that is still remembered": {
			history:     []request{{took: slow, timedOut: true, thenIdle: timeoutMemory}},
			wantRequest: 2 * slow, wantRelease: usual,
		},
		"a timeout that is forgotten": {
			history:     []request{{took: slow, timedOut: true, thenIdle: timeoutMemory + time.Nanosecond}},
			wantRequest: usual, wantRelease: usual,
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var l Latency
			l.AllowLease(lease)
			l.AllowLease(lease / 10) // Only the longest lease in use counts.
			for _, r := range c.history {
				l.Record(r.took, r.timedOut)
				time.Sleep(r.thenIdle)
			}
			wantSame(t, name+": the timeout of a release", l.releaseTimeout(usual), c.wantRelease)
			wantSame(t, name+": the timeout of a request", l.RequestTimeout(usual), c.wantRequest)
			if !l.mu.TryLock() { // A mutex that the last call has left locked would block the next caller.
				t.Errorf("%s: the mutex is still locked", name)
			}
		})
	}
}

package driver

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeoutsFollowSlowRequests(t *testing.T) {
	const usual, lease = time.Second, time.Minute
	type request struct {
		took     time.Duration
		timedOut bool
		then     time.Duration // passes afterwards
	}
	for name, c := range map[string]struct {
		requests         []request
		request, release time.Duration
	}{
		"no request":                     {nil, usual, usual},
		"a quick request":                {[]request{{took: slowRequest - 1}}, usual, usual},
		"a slow reply":                   {[]request{{took: slowRequest}}, 2 * time.Second, 3 * time.Second},
		"a timeout":                      {[]request{{took: 3 * time.Second, timedOut: true}}, 6 * time.Second, usual},
		"a retry after a timeout":        {[]request{{took: 3 * time.Second, timedOut: true, then: timeoutMemory}}, 6 * time.Second, usual},
		"an old timeout":                 {[]request{{took: 3 * time.Second, timedOut: true, then: timeoutMemory + 1}}, usual, usual},
		"a very slow reply":              {[]request{{took: lease}}, lease / 2, lease / 2},
		"a very long timeout":            {[]request{{took: lease, timedOut: true}}, lease / 4, usual},
		"a lease later":                  {[]request{{took: 4 * time.Second, then: lease}}, 8 * time.Second, 12 * time.Second},
		"more than a lease later":        {[]request{{took: 4 * time.Second, then: lease + 1}}, usual, usual},
		"a similar reply keeps the peak": {[]request{{took: 4 * time.Second, then: lease / 2}, {took: 2*time.Second + 1, then: lease}}, 8 * time.Second, 12 * time.Second},
		"a quicker reply does not":       {[]request{{took: 4 * time.Second, then: lease / 2}, {took: 2 * time.Second, then: lease}}, usual, usual},
	} {
		synctest.Test(t, func(t *testing.T) {
			var l Latency
			l.AllowLease(lease)
			l.AllowLease(lease / 10)
			for _, r := range c.requests {
				l.Record(r.took, r.timedOut)
				time.Sleep(r.then)
			}
			if release, request := l.releaseTimeout(usual), l.RequestTimeout(usual); request != c.request || release != c.release {
				t.Errorf("%s: the timeouts are %v and %v, want %v and %v", name, request, release, c.request, c.release)
			}
			if !l.mu.TryLock() {
				t.Errorf("%s: the mutex is still locked", name)
			}
		})
	}
}

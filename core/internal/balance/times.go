// Package balance has the decisions of one member of a core.PartitionGroup. It does no I/O and reads no clock:
// package core makes the requests, and passes their results and the time. Nothing here is safe for concurrent use.
//
//   - [Membership] decides what the member writes to the roster.
//   - [Watch] decides which other members have died.
//   - [Balancer] decides which partitions the member tries, keeps and stops. failure.go has its policy on failures.
//
// Exclusion depends on none of this, but only on the lock of each partition.
package balance

import (
	"cmp"
	"time"
)

// Times are the durations that depend on the backend.
type Times struct {
	Lease   time.Duration // of the provider; 0 if holds end with their session
	Watched bool          // a lease ends only after somebody has watched it; see driver.Config.WatchedLeases

	Tick    time.Duration // between two reads of the roster
	Notice  time.Duration // in which every member reads a change of the roster
	Recheck time.Duration // in which they also act on that change, so that another look is worthwhile
	Timeout time.Duration // limits a request, or all steps of a write to the roster
}

// NewTimes returns the times for a backend. A tick is a second, unless the backend limits writes so that the three
// of a change of the roster would take most of that.
func NewTimes(lease time.Duration, watched bool, writeInterval time.Duration) Times {
	tick := max(time.Second, 6*writeInterval)
	return Times{Lease: lease, Watched: watched, Tick: tick, Notice: tick * 3 / 2, Recheck: tick * 2, Timeout: tick * 5}
}

// Heartbeat is the time between two heartbeats. It is below a tick, so that each read of the watcher finds a new one.
func (t Times) Heartbeat() time.Duration { return t.Tick * 9 / 10 }

// offerLifetime is for how long an offer stays in the roster at least.
func (t Times) offerLifetime() time.Duration { return 2 * t.Notice }

// handOver is for how long an offered partition is left to the members that lack one.
func (t Times) handOver() time.Duration { return t.Notice + t.Recheck }

// expirySpread is how much later than its member's lock a partition of a dead process may become free. Each hold
// is renewed at its own time, and the timers of watched leases start a few seconds apart.
func (t Times) expirySpread() time.Duration { return t.Lease/3 + 4*t.Tick }

// expiry is for how long a hold that nobody uses may last. A session ends after about 15 s.
func (t Times) expiry() time.Duration { return cmp.Or(t.Lease, 15*time.Second) + t.expirySpread() }

// due reports whether a planned time has come. The zero time stands for no plan.
func due(now, planned time.Time) bool { return !planned.IsZero() && !now.Before(planned) }

// A streak is the failures in a row of a request that a member repeats.
type streak struct {
	since   time.Time // when the first of those requests began; zero after a success
	lasting error     // the last error, once the failures have lasted for Times.Timeout
}

func (s *streak) record(t Times, began, now time.Time, err error) {
	if err == nil {
		*s = streak{}
		return
	}
	s.since = cmp.Or(s.since, began)
	if due(now, s.since.Add(t.Timeout)) {
		s.lasting = err
	}
}

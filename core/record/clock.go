package record

import (
	"cmp"
	"sync"
	"time"
)

// A storeClock estimates the store's clock. Each reply that has the time is a sample: the clock
// showed that time at some moment between sent and received. Between two samples, the store's
// clock and the local one are assumed to run at the same speed, to within 0.1%.
type storeClock struct {
	inexact          bool
	metered          bool          // see longDead; constant
	resolution, skew time.Duration // see InexactClock; constant
	tokenLead        time.Duration // see AdjustableSkew; constant

	mu             sync.Mutex
	tolerance      time.Duration // a greater deviation of the store's clock counts as a jump
	quickest       time.Duration // see roundTrip
	now            int64
	sent, received time.Time
	jumped         time.Time // when the last jump was detected; zero: never
}

// maxSampleAge is the age of the oldest sample from which a lease may be counted, if swaps do not
// return the time. So for that long after a jump forward, processes still write leases that appear expired.
const maxSampleAge = time.Second

// allowLease keeps the tolerance within what a lease allows. A holder gives up 1% and 2 ms before
// its lease expires (core/internal/lease), and the tolerance may use less than half of that margin.
func (c *storeClock) allowLease(lease time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := max(lease/250, 2*time.Millisecond); c.tolerance == 0 || d < c.tolerance {
		c.tolerance = d
	}
}

// addSample records a sample. A jump back counts too, because a smaller jump forward may have followed it.
func (c *storeClock) addSample(now time.Time, sent, received time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if received.Before(c.received) {
		return // Replies may overtake each other.
	}
	if !c.received.IsZero() {
		least, most := sent.Sub(c.received), received.Sub(c.sent)
		passed := time.Duration(now.UnixMicro()-c.now) * time.Microsecond
		allowed := c.tolerance + c.resolution + c.skew // Two replies may come from different servers.
		if passed > most+most/1000+allowed || passed < least-least.Abs()/1000-allowed {
			c.jumped = received
		}
	}
	c.quickest = min(received.Sub(sent), cmp.Or(c.quickest+c.quickest/16, time.Hour))
	c.now, c.sent, c.received = now.UnixMicro(), sent, received
}

// bounds returns the store's time, unless the last sample is older than maxAge. The machine may
// have been suspended since, which stops the monotonic clock but not the wall clock. So a sample
// counts only if both clocks agree on its age.
func (c *storeClock) bounds(maxAge time.Duration) (clockBounds, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	early, late := now.Sub(c.received), now.Sub(c.sent)
	wall := now.Round(0).Sub(c.sent.Round(0))
	if c.received.IsZero() || late > maxAge || (wall-late).Abs() > c.tolerance {
		return clockBounds{}, false
	}
	t := clockBounds{
		earliest:  c.now + (early - early/1000 - c.skew).Microseconds(),
		latest:    c.now + (late + late/1000 + c.resolution).Microseconds(),
		stableFor: 1 << 62,
		local:     now,
		sampled:   c.sent,
		inexact:   c.inexact,
	}
	if c.metered {
		t.longAgo = min(t.earliest, now.Add(-c.skew).UnixMicro()) - longDead.Microseconds()
	}
	if !c.jumped.IsZero() {
		t.stableFor = (now.Sub(c.jumped) - maxSampleAge).Microseconds()
	}
	return t, true
}

// jumpSince returns how far the store's clock has jumped forward since t, or 0. The clock showed
// now, at most elapsed after t.
func (c *storeClock) jumpSince(t clockBounds, now time.Time, elapsed time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if jump := time.Duration(now.UnixMicro()-t.latest)*time.Microsecond - elapsed - elapsed/1000; jump > c.tolerance+c.skew {
		return jump
	}
	return 0
}

// roundTrip returns about how long the quickest of the recent requests took.
func (c *storeClock) roundTrip() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.quickest
}

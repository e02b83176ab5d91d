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
	// These fields are constant.
	inexact    bool          // the store has an InexactClock
	metered    bool          // the store is also Metered, so nobody watches the lease of a holder that is long dead
	resolution time.Duration // by how much the store may round its time down
	skew       time.Duration // by how much the clocks of the store's servers may differ
	tokenLead  time.Duration // how far a record's first token is ahead of the time, besides the resolution

	mu        sync.Mutex
	tolerance time.Duration // a greater deviation of the store's clock counts as a jump
	quickest  time.Duration // about how long the quickest of the recent requests took
	now       int64         // the store's time in the last sample, in microseconds since 1970
	sent      time.Time     // when the request of that sample was sent
	received  time.Time     // when its reply came
	jumped    time.Time     // when the last jump was detected; zero: never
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

// addSample records that the store's clock showed now at some moment between the local times sent and received.
func (c *storeClock) addSample(now time.Time, sent, received time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if received.Before(c.received) {
		return // Replies may overtake each other.
	}
	if !c.received.IsZero() && c.showsJump(now, sent, received) {
		c.jumped = received
	}
	// The estimate of the round trip falls at once, but rises by only a sixteenth with each sample, so one slow
	// reply hardly moves it. For the first sample, an hour stands for no ceiling.
	ceiling := cmp.Or(c.quickest+c.quickest/16, time.Hour)
	c.quickest = min(received.Sub(sent), ceiling)
	c.now = now.UnixMicro()
	c.sent = sent
	c.received = received
}

// showsJump reports whether the store's clock has moved more or less since the last sample than the local clock
// allows. A jump back counts too, because a smaller jump forward may have followed it. The caller holds c.mu.
func (c *storeClock) showsJump(now time.Time, sent, received time.Time) bool {
	least := sent.Sub(c.received)
	most := received.Sub(c.sent)
	passed := time.Duration(now.UnixMicro()-c.now) * time.Microsecond
	allowed := c.tolerance + c.resolution + c.skew // Two replies may come from different servers.
	return passed > most+maxDrift(most)+allowed || passed < least-maxDrift(least.Abs())-allowed
}

// maxDrift returns by how much the store's clock and the local one may drift apart during d.
func maxDrift(d time.Duration) time.Duration { return d / 1000 }

// bounds returns between which times the store's clock is now, judging by the last sample. It reports false if there
// is no usable sample of at most maxAge.
func (c *storeClock) bounds(maxAge time.Duration) (clockBounds, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	sinceReply := now.Sub(c.received)
	sinceRequest := now.Sub(c.sent)
	if c.received.IsZero() || sinceRequest > maxAge {
		return clockBounds{}, false
	}
	// The machine may have been suspended, which stops the monotonic clock but not the wall clock. So a sample
	// counts only if both clocks agree on its age.
	byWallClock := now.Round(0).Sub(c.sent.Round(0))
	if (byWallClock - sinceRequest).Abs() > c.tolerance {
		return clockBounds{}, false
	}
	// The store read its clock between the request and the reply, so at least sinceReply and at most
	// sinceRequest have passed since. The possible errors of the clocks widen that range.
	t := clockBounds{
		earliest:  c.now + (sinceReply - maxDrift(sinceReply) - c.skew).Microseconds(),
		latest:    c.now + (sinceRequest + maxDrift(sinceRequest) + c.resolution).Microseconds(),
		stableFor: 1 << 62, // forever
		local:     now,
		sampled:   c.sent,
		inexact:   c.inexact,
	}
	if c.metered {
		// On a metered store, anybody may remove a holder whose lease ended longDead ago. Both the store's clock
		// and the local one must say so.
		t.longAgo = min(t.earliest, now.Add(-c.skew).UnixMicro()) - longDead.Microseconds()
	}
	if !c.jumped.IsZero() {
		// The store's clock has jumped. Other processes may use a sample from before that for maxSampleAge, so
		// the clock counts as stable only from then on.
		t.stableFor = (now.Sub(c.jumped) - maxSampleAge).Microseconds()
	}
	return t, true
}

// jumpSince returns how far the store's clock has jumped forward since t, or 0. The clock showed
// now, at most elapsed after t.
func (c *storeClock) jumpSince(t clockBounds, now time.Time, elapsed time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if jump := time.Duration(now.UnixMicro()-t.latest)*time.Microsecond - elapsed - maxDrift(elapsed); jump > c.tolerance+c.skew {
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

package balance

import (
	"cmp"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// tries is the state of the batches in which a balancer tries its candidates.
type tries struct {
	chosenAt time.Time     // when the last step has filled the queue
	queue    []*candidate  // what that step has not tried yet
	misses   int           // its tries since the last one that has started a run
	reported roster.Filter // the last Plan.Report

	idleUntil time.Time     // there is no try before this time
	fastest   time.Duration // the shortest time of a batch so far
	allFailed bool          // each try of the last batch has failed
	failures  streak        // of the batches in which a try has failed
}

const (
	busyInterval  = 100 * time.Millisecond // between two steps while there are candidates
	maxStepTime   = 500 * time.Millisecond // after which a step starts no more tries, to look at the roster again
	maxBatch      = 32                     // tries of a member at the same time
	maxGroupBatch = 128                    // such tries of the whole group, beyond what the members lack
)

// A Try is one try of the lock of a partition. The caller fills in its result.
type Try struct {
	Partition

	Acquired bool
	Expired  bool  // the lock is held, but its lease seems to have ended
	Err      error // of a try that has found the lock neither free nor held

	// Run is set by [Balancer.Tried] if the member keeps the lock. Otherwise the caller releases what it has
	// acquired, and calls [Balancer.GaveBack].
	Run *Run
}

// chooseTries fills the queue. A member that is still joining does not know its share.
func (b *Balancer) chooseTries(now time.Time) {
	b.tries.chosenAt = now
	b.tries.queue = nil
	b.tries.misses = 0
	if len(b.candidates) == 0 { // No later try would end the streak.
		b.tries.failures = streak{}
	}
	joining := !b.view.joined && !b.member.outdated()
	if !joining && b.gatherUntil.IsZero() && b.room(now) > 0 {
		b.tries.queue = b.dueCandidates(now)
	}
}

// report returns what the member holds, has just had, or may take next. While partitions move, the report only
// grows, because each change costs a write.
func (b *Balancer) report() (partitions roster.Filter) {
	for p := range b.runs {
		partitions.Add(p.hash)
	}
	moving := false
	for p, c := range b.candidates {
		if c.own {
			partitions.Add(p.hash)
		}
		if c.own || b.lacks() > 0 {
			moving = true
		}
	}
	if b.lacks() > 0 {
		for _, c := range b.tries.queue {
			partitions.Add(c.hash)
		}
	}
	if moving {
		partitions.Merge(b.tries.reported)
	}
	b.tries.reported = partitions
	return partitions
}

// NextBatch returns tries to make at the same time, after the delay. If there are none, the next step is due after
// the delay, or when something changes. began is when the caller first asked after the last step.
func (b *Balancer) NextBatch(began, now time.Time) (batch []Try, delay time.Duration) {
	n := min(b.batchSize(), len(b.tries.queue), b.room(now))
	delay = max(b.tries.idleUntil.Sub(now), 0)
	switch {
	case len(b.candidates) == 0 && b.gatherUntil.IsZero():
		return nil, b.times.Recheck
	case n == 0:
		return nil, busyInterval
	case due(now.Add(delay), began.Add(maxStepTime)):
		return nil, max(delay, time.Millisecond)
	}
	for _, c := range b.tries.queue[:n] {
		batch = append(batch, Try{Partition: c.Partition})
	}
	b.tries.queue = b.tries.queue[n:]
	return batch, delay
}

// batchSize returns how many tries to make at once. A member should seldom get more than it lacks, and in an outage
// each failed try leaves a release to retry.
func (b *Balancer) batchSize() int {
	limit := min(max(maxGroupBatch/max(b.view.Active.Len(), 1), 2), maxBatch)
	switch {
	case b.tries.allFailed:
		return 1
	case b.lacks() > 0:
		return min(max(b.lacks(), min(b.tries.misses/2, limit)), maxBatch)
	}
	return limit
}

// Tried takes the results of a batch that was sent at that time, and sets [Try.Run].
func (b *Balancer) Tried(sent, now time.Time, batch []Try) {
	before := b.holding
	var errs []error
	for i, try := range batch {
		c := b.candidates[try.Partition]
		b.tries.misses++
		switch {
		case try.Err != nil: // The request may have been granted, in which case the provider releases the lock.
			errs = append(errs, try.Err)
			b.released(now, c.Partition, 0, false).notBefore = now.Add(b.times.Tick)
		case !try.Acquired:
			b.foundHeld(b.tries.chosenAt, c, try.Expired)
		case b.lacks() > 0, b.hasStayedFree(now, c):
			batch[i].Run = b.start(now, c)
		}
	}
	b.tries.failures.record(b.times, sent, now, cmp.Or(errs...))
	b.tries.allFailed = len(errs) == len(batch)
	b.pace(now, now.Sub(sent), len(batch), b.holding-before)
}

// pace pauses after tries that were of no use, for longer the more the backend's replies are delayed. Otherwise
// a large group can keep a server so busy that the roster changes too slowly, which causes ever more tries.
// The members that lack the most pause least.
func (b *Balancer) pace(now time.Time, took time.Duration, tries, started int) {
	b.tries.fastest = min(cmp.Or(b.tries.fastest, took), took)
	wasted := (took - b.tries.fastest) * time.Duration(tries-started) / time.Duration(tries)
	pause := wasted * time.Duration(b.view.Active.Len()) / time.Duration(4*max(b.lacks(), 1))
	if b.tries.allFailed {
		pause = b.times.Tick / 2
	}
	b.tries.idleUntil = now.Add(min(pause, b.times.Tick))
}

// foundHeld drops the candidate, unless its check is still to come: on RedLock, two tries can refuse each other.
// A watched lease that looks expired may have had no watcher yet, so its candidate stays for a lease.
func (b *Balancer) foundHeld(at time.Time, c *candidate, expired bool) {
	if b.times.Watched && expired {
		c.doubtUntil = cmp.Or(c.doubtUntil, at.Add(b.times.expiry()))
	}
	departed := b.view.departed.Has(c.hash)
	c.triedAt = at
	switch {
	case at.Before(c.checkAt):
		c.refused = !departed && !at.Before(c.doubtUntil)
	case at.Before(c.doubtUntil):
		c.checkAt = at.Add(b.times.Recheck)
		c.wasFree = false
	case departed: // The next read of the roster would add it again.
		*c = candidate{Partition: c.Partition, triedAt: at, offeredAt: c.offeredAt}
	default:
		delete(b.candidates, c.Partition)
	}
}

// hasStayedFree reports whether the member keeps a partition that it has just acquired beyond its share; see rule 3.
func (b *Balancer) hasStayedFree(now time.Time, c *candidate) bool {
	if !due(b.tries.chosenAt, c.checkAt) {
		return false
	}
	tooLateToOffer := due(now.Add(b.times.Tick), b.offerDeadline(c))
	return c.wasFree || tooLateToOffer
}

// offerDeadline returns until when an offered partition is left to the members that lack one, or the zero time. A
// partition of a departed member has no deadline, because it is offered long before its lease ends.
func (b *Balancer) offerDeadline(c *candidate) time.Time {
	if c.offeredAt.IsZero() || b.view.departed.Has(c.hash) {
		return time.Time{}
	}
	return c.offeredAt.Add(b.times.handOver())
}

// GaveBack plans the second check of rule 3. The member has held the lock for a moment, and others may have
// dropped their candidates because of that. So it offers the partition.
//
// A free sample usually belongs to a dead member whose own lock expires a little later. The second check waits
// for that, so that the partitions go straight to the members whose shares grow.
func (b *Balancer) GaveBack(now time.Time, p Partition, confirmed bool) {
	if b.candidates[p].sample {
		b.released(now, p, b.times.expirySpread(), confirmed)
		return
	}
	c := b.released(now, p, b.times.Recheck, confirmed)
	if deadline := b.offerDeadline(c); due(c.checkAt, deadline) {
		c.checkAt = deadline
	}
	b.member.pending.offer.Add(p.hash)
}

// start makes a run of a candidate that was acquired.
func (b *Balancer) start(now time.Time, c *candidate) *Run {
	run := &Run{Partition: c.Partition, startedAt: now, callAt: now}
	b.runs[c.Partition] = run
	delete(b.candidates, c.Partition)
	b.holding++
	b.tries.misses = 0
	b.shortage.reset()
	if b.holding == b.share {
		b.tries.queue = nil
	}
	if c.sample && c.offeredAt.IsZero() { // Nobody knew that this partition was free, so there may be more.
		b.checkAll(now, 1)
	}
	return run
}

package balance

import (
	"cmp"
	"slices"
	"time"
)

// A candidate is a partition that may be free. A member that lacks partitions tries its candidates at once.
// A member that has its share only checks, a little later, that somebody has taken them.
type candidate struct {
	Partition

	checkAt    time.Time // when that check is due; zero if this member makes none
	notBefore  time.Time // before this time there is no try at all
	triedAt    time.Time // zero before the first try
	offeredAt  time.Time // when the roster last named the partition, or zero
	doubtUntil time.Time // before this time a refusal may be due to a hold that nobody uses, such as a lost one

	refused bool // the last try has found a holder, and nothing has suggested since that the partition is free
	wasFree bool // the member has released the partition, and takes it beyond its share if the check finds it free
	own     bool // the member may have had the lock last, so its report names the partition
	sample  bool // the partition was chosen at random, without a reason to think that it is free
	order   int  // decides among candidates that are otherwise equal
}

// checkSpacing spreads checks, to about 500 a second in the whole group.
const checkSpacing = 2 * time.Millisecond

// candidate makes p a candidate, or renews the one that there is.
func (b *Balancer) candidate(p Partition) *candidate {
	c := b.candidates[p]
	if c == nil {
		c = &candidate{Partition: p}
		b.candidates[p] = c
	}
	c.refused = false
	return c
}

// search makes candidates of the partitions that the member does not hold, for one try while it is below its share.
func (b *Balancer) search(partitions []Partition) (found []*candidate) {
	for _, p := range partitions {
		if b.runs[p] == nil {
			found = append(found, b.candidate(p))
		}
	}
	return found
}

// planChecks is search with checks, which leave the other members time to act from that moment on. total is the
// number of such checks in the whole group. A check that is planned already keeps its time.
func (b *Balancer) planChecks(from time.Time, partitions []Partition, total int) {
	for _, c := range b.search(partitions) {
		spread := time.Duration(b.member.random.IntN(1+total)) * checkSpacing
		c.checkAt = cmp.Or(c.checkAt, from.Add(b.times.Notice+spread))
	}
}

// checkAll plans a check of every partition, unless it has just done so. checkers is how many members do the same.
func (b *Balancer) checkAll(now time.Time, checkers int) {
	if now.After(b.checkAllAt) {
		b.checkAllAt = now.Add(b.times.Timeout)
		b.planChecks(now, b.list.sorted, len(b.list.sorted)*checkers)
	}
}

// addOffers makes candidates of what was offered since the old view, and of what departed members may hold. All
// members hear of those, so this one plans only its part of the checks.
func (b *Balancer) addOffers(now time.Time, old *view) {
	offered, complete := b.view.OffersSince(old.Current.Last)
	offered.Merge(b.view.departed)
	partitions := b.list.sorted
	if complete {
		partitions = b.list.matching(offered)
	}
	known, _ := old.OffersSince(old.Dropped)
	known.Merge(old.departed)
	checks, checkers := b.view.Checks(b.view.id)
	var own []Partition
	for _, c := range b.search(partitions) {
		if known.Has(c.hash) { // The roster merges the offers of several seconds, and most older ones have been taken.
			c.offeredAt = cmp.Or(c.offeredAt, now.Add(-b.times.Tick))
		} else {
			c.offeredAt = now
		}
		if checks(c.hash) {
			own = append(own, c.Partition)
		}
	}
	b.planChecks(now, own, len(partitions)*checkers)
}

// addSample makes a candidate of a random partition now and then.
func (b *Balancer) addSample(now time.Time) {
	if now.Before(b.sampleAt) || len(b.list.sorted) == 0 {
		return
	}
	b.sampleAt = now.Add(b.times.Timeout)
	if p := b.list.sorted[b.member.random.IntN(len(b.list.sorted))]; b.runs[p] == nil && b.candidates[p] == nil {
		b.candidates[p] = &candidate{Partition: p, checkAt: now, sample: true}
	}
}

// released plans the check of a partition that this member has just had. The takers of many need longer. Unless the
// backend has confirmed the release, the candidate stays until the hold has expired.
func (b *Balancer) released(now time.Time, p Partition, checkAfter time.Duration, confirmed bool) *candidate {
	c := b.candidate(p)
	c.checkAt = now.Add(checkAfter + time.Duration(min(len(b.candidates), 2000))*checkSpacing)
	c.triedAt = now // A hold that is lost at once must not cause a busy loop.
	c.wasFree = confirmed
	c.own = true
	if !confirmed {
		c.doubtUntil = now.Add(b.times.expiry())
	}
	return c
}

// dueCandidates returns the candidates to try now, and forgets those that the member no longer needs. They are sorted
// by priority, and then those that have waited longest come first, so that failing ones block no others.
func (b *Balancer) dueCandidates(now time.Time) (found []*candidate) {
	lacking := b.lacks() > 0
	retryAfter := b.times.Tick*2/5 + time.Duration(len(b.candidates))*time.Millisecond
	for p, c := range b.candidates {
		switch {
		case now.Before(c.notBefore):
		case due(now, c.checkAt), lacking && !c.refused && now.After(c.triedAt.Add(retryAfter)):
			c.order = b.order(c)
			found = append(found, c)
		case !lacking && c.checkAt.IsZero() && now.After(c.offeredAt.Add(b.times.offerLifetime())):
			delete(b.candidates, p)
		}
	}
	slices.SortFunc(found, func(x, y *candidate) int {
		return cmp.Or(y.priority(now)-x.priority(now), x.triedAt.Compare(y.triedAt), y.offeredAt.Compare(x.offeredAt), x.order-y.order)
	})
	return found
}

// order keeps the members from trying the same partitions first. Each begins at its own part of the list. Offers are
// often neighbours in the list, so they are shuffled.
func (b *Balancer) order(c *candidate) int {
	size := len(b.list.sorted)
	if c.offeredAt.IsZero() {
		return (b.list.index[c.Partition] - b.first + size) % size
	}
	return b.member.random.IntN(size)
}

// priority is higher for a candidate that is tried sooner. A check comes before the search of a member that lacks
// partitions: the search can take many seconds on a busy server, and the group relies on the check for coverage.
func (c *candidate) priority(now time.Time) int {
	switch {
	case c.wasFree:
		return 2
	case due(now, c.checkAt):
		return 1
	}
	return 0
}

package core

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"
)

// A candidate is a partition that may be free. A member that lacks partitions tries its candidates at once.
// A member that has its share only checks, a little later, that somebody has taken them.
type candidate struct {
	partition

	shuffle uint64 // random

	checkAt    time.Time // when that check is due; zero if this member makes none
	notBefore  time.Time // before this time there is no try at all
	triedAt    time.Time // zero before the first try
	offeredAt  time.Time // when the roster last named the partition, or zero
	doubtUntil time.Time // before this time a refusal may be due to a hold that nobody uses, such as a lost one

	mayBeFree bool // there is a reason to think so that is newer than the last try
	wasFree   bool // the member has released the partition, and takes it beyond its share if the check finds it free
	own       bool // other members may not know that the partition is free
	sample    bool // the partition was chosen at random, without a reason to think that it is free
}

func (c *candidate) checkIsDue(now time.Time) bool {
	return !c.checkAt.IsZero() && !now.Before(c.checkAt)
}

// priority is higher for a candidate that is tried sooner. A check comes before the search of a member that lacks
// partitions: the search can take many seconds on a busy server, and the group relies on the check for coverage.
func (c *candidate) priority(now time.Time) int {
	switch {
	case c.wasFree:
		return 2
	case c.checkIsDue(now):
		return 1
	}
	return 0
}

// candidates are those of one member.
type candidates map[partition]*candidate

// add returns the candidate for p. It keeps the time of a check that is planned already.
func (all candidates) add(p partition, checkAt time.Time) *candidate {
	c := all[p]
	if c == nil {
		c = &candidate{partition: p, shuffle: rand.Uint64()}
		all[p] = c
	}
	c.mayBeFree = true
	if c.checkAt.IsZero() {
		c.checkAt = checkAt
	}
	return c
}

// due returns the candidates to try now. They are sorted by priority, and then those that have waited longest come
// first, so that failing ones block no others. The newest offer decides next, and then position, which differs
// among the members.
func (all candidates) due(now time.Time, times groupTimes, lacking bool, position func(partition) int) (due []*candidate) {
	retryAfter := times.rosterInterval*2/5 + time.Duration(len(all))*time.Millisecond
	for p, c := range all {
		wanted := lacking && c.mayBeFree && now.Sub(c.triedAt) >= retryAfter
		switch {
		case !lacking && c.checkAt.IsZero() && now.Sub(c.offeredAt) > times.offerLifetime:
			delete(all, p)
		case now.Before(c.notBefore):
		case wanted || c.checkIsDue(now):
			due = append(due, c)
		}
	}
	slices.SortFunc(due, func(a, b *candidate) int {
		byPriority := cmp.Compare(b.priority(now), a.priority(now))
		if order := cmp.Or(byPriority, a.triedAt.Compare(b.triedAt), b.offeredAt.Compare(a.offeredAt)); order != 0 {
			return order
		}
		if !a.offeredAt.IsZero() { // Offers are often neighbours in the list, so all members would try the same first.
			return cmp.Compare(a.shuffle, b.shuffle)
		}
		return cmp.Compare(position(a.partition), position(b.partition))
	})
	return due
}

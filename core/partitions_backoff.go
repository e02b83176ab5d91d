package core

import (
	"maps"
	"time"
)

// A shortage paces a member that stays below its share. The member asks the others for partitions and searches its
// whole list, in turn. The pauses grow, because members with different lists may never get their shares.
type shortage struct {
	firstPause time.Duration

	nextAt time.Time // of the next step; zero if the member has made progress since the last one
	steps  int       // since then
	unmet  int       // the least that the member has lacked since it last asked
}

const maxShortagePause = 5 * time.Minute

// reset is for a member that has got a partition, or lacks none.
func (s *shortage) reset() {
	s.nextAt = time.Time{}
	s.steps = 0
}

// hurry is reset for a change of the group. Frequent changes do not put the next step off.
func (s *shortage) hurry() {
	if s.steps = 0; time.Until(s.nextAt) > s.firstPause {
		s.nextAt = time.Time{}
	}
}

// step returns the number of the step that is due, from 1, or else 0.
func (s *shortage) step(now time.Time) int {
	if s.nextAt.IsZero() {
		s.nextAt = now.Add(s.firstPause)
	}
	if now.Before(s.nextAt) {
		return 0
	}
	s.steps++
	s.nextAt = now.Add(min(s.firstPause<<min(s.steps/2, 10), maxShortagePause))
	return s.steps
}

// A probation tells a broken replica from a few bad partitions. A member seems broken when more of its partitions have
// failed lately than are running. It then gives up its share for a growing time. Otherwise it would keep taking
// partitions from healthy members, and two broken members would pass theirs to each other for ever.
type probation struct {
	failedAt map[partition]time.Time // the failures since the last probation
	length   time.Duration           // of the last probation
	until    time.Time               // its end
}

const (
	firstProbation = 15 * time.Second
	maxProbation   = 5 * time.Minute
)

func (p *probation) active() bool { return time.Now().Before(p.until) }

// record takes the partitions that have just failed, and the number of those that run.
func (p *probation) record(failed []partition, running int) {
	if len(failed) == 0 || p.active() {
		return
	}
	now := time.Now()
	maps.DeleteFunc(p.failedAt, func(_ partition, at time.Time) bool { return now.Sub(at) > maxProbation })
	for _, one := range failed {
		p.failedAt[one] = now
	}
	if len(p.failedAt) <= running {
		return
	}
	if now.Sub(p.until) > maxProbation {
		p.length = 0
	}
	p.length = min(max(2*p.length, firstProbation), maxProbation)
	p.until = now.Add(p.length)
	clear(p.failedAt)
}

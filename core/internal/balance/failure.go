package balance

import (
	"errors"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// This file has the policy for a function that returns by itself or panics. roster.Failures has the count and the pause.
//
//  1. After its first failures a partition pauses, and runs again on the same member. So nothing else moves.
//  2. A partition that keeps failing goes to another member, which reads the count and waits for the rest of the pause.
//     So the pause also outlasts a process that has panicked.
//  3. A member that passes a partition on while none of its functions works stands aside: it gives up its share for a
//     while. Otherwise it would keep taking partitions from healthy members. Until it has done good work again, it passes
//     a partition on after the first failure.
//  4. A call that fails may have hung until a timeout. So only a longer call counts as work, of a partition or a member.

const (
	firstAside = 15 * time.Second
	maxAside   = 5 * time.Minute
)

var errNothingWorks = errors.New("all of its partitions have failed")

// ExpectsFailures reports whether the stored failures of a new run's partition are worth a read.
func (m *Membership) ExpectsFailures(now time.Time) bool {
	return m.outdated() || m.view.showsFailures(now)
}

// PanicWrite returns the write by which a member that is about to die makes the others expect failures.
func PanicWrite() *Write { return &Write{change: change{failing: true}} }

// Begin takes the stored failures of a new run's partition, and returns the pause before the function is called.
func (r *Run) Begin(now time.Time, stored roster.Failures) time.Duration {
	r.failures = stored
	if !stored.KeepsFailing(now) {
		return 0
	}
	pause := stored.RestOfPause(now)
	r.callAt = now.Add(pause)
	return pause
}

// Failed takes a run whose function has returned by itself, and the failures with that one. It returns the pause before
// the lock is released.
func (b *Balancer) Failed(now time.Time, run *Run, failures roster.Failures) time.Duration {
	run.failed = true
	run.failures = failures
	b.lastHang = failures.Hang()
	run.retriesHere = !failures.KeepsFailing(now) && b.asideFor == 0
	if !run.retriesHere && !now.Before(b.member.asideUntil) && !b.anythingWorks(now, run) {
		b.standAside(now, failures.Count <= roster.FailingCount)
	}
	if !failures.KeepsFailing(now) {
		return failures.Pause()
	}
	b.member.pending.failing = true
	return 0
}

// anythingWorks reports whether a function is at work. A call that began after the failed one may yet fail like it.
func (b *Balancer) anythingWorks(now time.Time, failed *Run) bool {
	for _, run := range b.runs {
		if run.calling(now) && !run.callAt.After(failed.callAt) {
			return true
		}
	}
	return false
}

// standAside follows rule 3. The time doubles only if the failures began on this member. A partition that has failed
// elsewhere too, as in an outage of something that all members need, says nothing about the member. The
// member then stands aside for a little longer than the call took. Otherwise two members that hang could pass their
// partitions to each other for ever.
func (b *Balancer) standAside(now time.Time, beganHere bool) {
	length := firstAside + b.lastHang
	if beganHere {
		b.asideFor = min(max(2*b.asideFor, firstAside), maxAside)
		length = b.asideFor
	}
	b.member.asideUntil = now.Add(length)
}

// noteWork ends all doubt about the member if the run has worked for long enough.
func (b *Balancer) noteWork(now time.Time, run *Run) {
	if due(now, run.callAt.Add(b.lastHang+roster.GoodWork)) {
		b.asideFor = 0
		b.member.asideUntil = time.Time{}
	}
}

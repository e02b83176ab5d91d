package balance

import (
	"cmp"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// A Run is one hold of a partition, with at most one call of the function.
type Run struct {
	Partition

	startedAt time.Time       // when the lock was acquired
	callAt    time.Time       // when the function is called, which is later if the partition has a pause
	stuckAt   time.Time       // when the function must have returned; zero unless it was told to stop
	stuck     bool            // that time has passed
	failed    bool            // the function has returned by itself
	failures  roster.Failures // of the partition, on any member

	retriesHere bool // the function has failed, and the partition stays with this member
}

// Counts has the fields of core.PartitionCounts.
type Counts struct{ Listed, Running, Failing int }

// stuckAfter is for how long a function may ignore its context before that is reported.
const stuckAfter = time.Minute

func (r *Run) stopping() bool { return !r.stuckAt.IsZero() }

// calling reports whether the function is at work.
func (r *Run) calling(now time.Time) bool { return due(now, r.callAt) && !r.failed && !r.stuck }

// stop marks the runs as told to stop, and returns them.
func stop(now time.Time, runs ...*Run) []*Run {
	for _, run := range runs {
		run.stuckAt = cmp.Or(run.stuckAt, now.Add(stuckAfter))
	}
	return runs
}

// oldestRuns returns the selected runs that were not told to stop, the oldest first.
func (b *Balancer) oldestRuns(selected func(*Run) bool) (runs []*Run) {
	for _, run := range b.runs {
		if !run.stopping() && selected(run) {
			runs = append(runs, run)
		}
	}
	slices.SortFunc(runs, func(x, y *Run) int { return x.startedAt.Compare(y.startedAt) })
	return runs
}

// countRuns updates what follows from the runs and their ages. It also returns those that have just become stuck.
func (b *Balancer) countRuns(now time.Time) (counts Counts, stuck []*Run) {
	counts.Listed = len(b.list.sorted)
	b.holding = 0
	for _, run := range b.runs {
		if !run.stopping() {
			b.holding++
		}
		if due(now, run.stuckAt) && !run.stuck {
			run.stuck = true
			stuck = append(stuck, run)
		}
		if run.stuck || run.failures.KeepsFailing(now) {
			counts.Failing++
		} else if run.calling(now) {
			counts.Running++
			b.noteWork(now, run)
		}
	}
	return counts, stuck
}

// Lost takes a run whose lock was lost. Its function may hang, so the others cannot wait for the end of the run.
func (b *Balancer) Lost(now time.Time, run *Run) {
	stop(now, run)
	b.member.pending.offer.Add(run.hash)
}

// Ended takes a run whose release has returned. confirmed says that the release has succeeded.
func (b *Balancer) Ended(now time.Time, run *Run, confirmed bool) {
	delete(b.runs, run.Partition)
	again := run.retriesHere && !run.stopping()
	if !again {
		b.member.pending.offer.Add(run.hash)
	}
	if !b.list.has(run.Partition) {
		return
	}
	c := b.released(now, run.Partition, b.times.handOver(), confirmed)
	switch {
	case again:
		c.checkAt = now
	case run.failed: // This member lacks a partition now, but the others come first, even if they need two checks.
		c.notBefore = c.checkAt.Add(b.times.Recheck)
	}
}

// Leave is for a member that has told all functions to stop. It raises the shares of the others meanwhile, and
// offers what the member has released and would have checked or run again itself.
func (b *Balancer) Leave(now time.Time) {
	b.member.leaving = true
	for _, run := range b.runs {
		stop(now, run)
	}
	for p, c := range b.candidates {
		if c.own {
			b.member.pending.offer.Add(p.hash)
		}
	}
}

// HoldsNothing reports whether the backend is known to have no hold of a member whose runs have ended.
func (b *Balancer) HoldsNothing(now time.Time) bool {
	for _, c := range b.candidates {
		if c.own && now.Before(c.doubtUntil) {
			return false
		}
	}
	return true
}

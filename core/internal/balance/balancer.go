package balance

import (
	"maps"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// A Balancer decides which partitions one member runs. No assignment is stored.
//
//  1. A member below its share takes any free partition. If it finds none, it asks the others.
//  2. A member above its share stops partitions only when it is asked, and no more than were asked for. So members
//     with different lists come to rest.
//  3. A member that has its share takes a partition that it has found free twice, a few seconds apart. If the
//     partition was offered that long ago, once is enough.
//
// To try every partition all the time would cost too much, so a member tries only its candidates. Each way in which
// a partition becomes free makes it one: a member offers what it releases or loses, it reports what it is about to
// take in case it dies, and the first member with a list tries all of that list. A member that cannot use the roster
// tries everything. Random samples find what several faults together have hidden.
//
// The caller repeats [Balancer.Step], and after each step makes the tries of [Balancer.NextBatch].
type Balancer struct {
	member *Membership
	times  Times

	// What the last step has found.
	list    *List
	view    view
	share   int // 0 until the member has joined
	first   int // the position in the list at which this member begins to try
	holding int // the runs that were not told to stop, with those that have started since

	runs       map[Partition]*Run
	candidates map[Partition]*candidate
	tries      tries
	shortage   shortage
	capacity   capacity
	asideFor   time.Duration // for how long the member has last stood aside as a broken one; 0 after good work
	lastHang   time.Duration // for how long the last failed call on this member may have hung

	gatherUntil time.Time // until then a new member waits for others that start with it; zero afterwards
	gatherLimit time.Time // the latest value of gatherUntil
	sampleAt    time.Time // of the next random sample
	checkAllAt  time.Time // the earliest time for the next check of the whole list
}

// A Plan is what the caller must do after a step.
type Plan struct {
	Moved   []*Run // to be stopped, because they go to other members
	Removed []*Run // to be stopped, because the list lacks them
	Stuck   []*Run // to be reported, because they were told to stop a minute ago

	// Report must be stored before the next try, because a function may crash its process at once.
	Report roster.Filter

	Counts Counts

	// Problems to report, or nil.
	StandsAside error // why the member has given up its share
	TriesFail   error // why the member has not been able to acquire partitions for a while
	AtLimit     error // why this step has stopped runs to make room
}

// NewBalancer returns the balancer of a member.
func NewBalancer(now time.Time, m *Membership, list *List) *Balancer {
	return &Balancer{
		member:     m,
		times:      m.times,
		list:       list,
		runs:       make(map[Partition]*Run),
		candidates: make(map[Partition]*candidate),
		sampleAt:   now.Add(m.times.Timeout),
	}
}

// Step applies what has changed in the list, the roster and the runs, and chooses the candidates for the next batches.
func (b *Balancer) Step(now time.Time, list *List) (plan Plan) {
	plan.Removed = b.followList(now, list)
	wanted := b.followRoster(now)
	plan.Moved, plan.AtLimit = b.makeRoom(now)
	plan.Moved = append(plan.Moved, b.stopSurplus(now, wanted)...)
	plan.Counts, plan.Stuck = b.countRuns(now)
	b.endShortage(now)
	b.addSample(now)
	b.chooseTries(now)
	plan.Report = b.report()
	if now.Before(b.member.asideUntil) && b.view.aliveWithoutShare() {
		plan.StandsAside = errNothingWorks
	}
	plan.TriesFail = b.tries.failures.lasting
	return plan
}

// followList applies a new list, and returns the runs that it lacks.
func (b *Balancer) followList(now time.Time, list *List) (removed []*Run) {
	old := b.list
	if list.hash == old.hash {
		return nil
	}
	b.list = list
	for p, run := range b.runs {
		if !list.has(p) {
			removed = append(removed, run)
		}
	}
	maps.DeleteFunc(b.candidates, func(p Partition, _ *candidate) bool { return !list.has(p) })
	added := slices.DeleteFunc(slices.Clone(list.sorted), old.has)
	b.planChecks(now, added, len(added))
	return stop(now, removed...)
}

// followRoster applies what has changed in the roster, and returns for how many partitions members have asked.
func (b *Balancer) followRoster(now time.Time) (wanted int) {
	old := b.view
	b.view = b.member.view
	if b.member.outdated() {
		b.checkAll(now, b.view.Active.Len())
	}
	if !b.view.joined {
		return 0
	}
	b.share, b.first = b.view.Share(b.view.id, len(b.list.sorted), b.member.group)
	if b.view.aliveWithoutShare() {
		b.share = 0
	}
	if !old.joined {
		b.begin(now)
		return 0
	}
	b.gather(now, &old)
	if b.view.Active != old.Active || b.view.WithList != old.WithList {
		b.shortage.steps = 0
	}
	if b.view != old {
		b.addOffers(now, &old)
	}
	return int(min(b.view.Wanted-old.Wanted, MaxPartitions))
}

// begin plans the first tries of a member that has joined.
func (b *Balancer) begin(now time.Time) {
	b.gatherUntil = now.Add(b.times.Notice)
	b.gatherLimit = b.gatherUntil.Add(b.times.Tick)
	recent, _ := b.view.OffersSince(b.view.Dropped)
	b.search(b.list.matching(recent))
	if b.view.mustCheckAll {
		b.planChecks(b.gatherUntil, b.list.sorted, len(b.list.sorted))
	}
}

// gather lets a new member wait while others join, unless an offer shows that the group is running already. The member
// then tries its own part of the list, which is free if all have started together. Otherwise the others offer
// its share, and a search of the whole list would be wasted.
func (b *Balancer) gather(now time.Time, old *view) {
	switch {
	case b.gatherUntil.IsZero():
	case due(now, b.gatherUntil), due(now, b.gatherLimit), b.view.Current.Last != old.Current.Last:
		b.gatherUntil = time.Time{}
		b.search(b.list.sorted[b.first:][:b.share])
	case b.view.Active != old.Active:
		b.gatherUntil = now.Add(b.times.Notice)
	}
}

// stopSurplus follows rule 2. The oldest runs stop first, so a partition that nobody else has taken is the last to stop
// again. Failing partitions are counted apart, so that on their way through the group they displace no healthy ones.
// Of those, the member keeps all that pause, and at least one that runs. Otherwise a broken member could take each
// one back before it has done good work, and renew its pause for ever.
func (b *Balancer) stopSurplus(now time.Time, wanted int) []*Run {
	if wanted == 0 {
		return nil
	}
	healthy := b.oldestRuns(func(r *Run) bool { return !r.failures.KeepsFailing(now) })
	recovering := b.oldestRuns(func(r *Run) bool { return r.failures.KeepsFailing(now) && r.calling(now) })
	beyond := func(keep int, runs []*Run) []*Run { return runs[:max(len(runs)-keep, 0)] }
	surplus := slices.Concat(beyond(max(b.share, 1), recovering), beyond(b.share, healthy))
	return stop(now, surplus[:min(len(surplus), wanted)]...)
}

// A shortage paces a member that stays below its share. The member asks the others for partitions and searches its
// whole list, in turn. The pauses grow, because members with different lists may never get their shares.
type shortage struct {
	since time.Time // when the current pause began; zero after progress
	steps int       // since the last progress, or change of the group
	unmet int       // the least that the member has lacked since it last asked
}

const (
	maxShortagePause = 5 * time.Minute
	patientSteps     = 10 // take two minutes
	askingStep       = 4  // is followed by a request, eight ticks later
)

// endShortage follows the second half of rule 1.
func (b *Balancer) endShortage(now time.Time) {
	s := &b.shortage
	lacks := min(b.lacks(), b.room(now))
	s.unmet = min(s.unmet, lacks)
	if lacks == 0 || !b.gatherUntil.IsZero() || now.Before(b.member.asideUntil) {
		s.reset()
		return
	}
	if s.since.IsZero() {
		s.since = now
	}
	if b.view.showsFailures(now) && b.view.AllHaveSameList() { // The others keep failing partitions only until those work.
		s.steps = min(s.steps, askingStep)
	}
	if pause := min(b.times.Recheck<<min(s.steps/2, 10), maxShortagePause); !due(now, s.since.Add(pause)) {
		return
	}
	s.since = now
	s.steps++
	if s.steps%2 == 0 {
		// A member without a share probably has what is lacking, and will offer it.
		if b.view.Listed == b.view.Active || s.steps >= patientSteps {
			b.search(b.list.sorted)
		}
		return
	}
	// With different lists, the others may stop partitions that this member cannot take. So it asks only once.
	if b.view.AllHaveSameList() || lacks > s.unmet {
		s.unmet = lacks
		b.member.pending.wanted = lacks
	}
}

// reset is for a member that has got a partition, or lacks none.
func (s *shortage) reset() { *s = shortage{unmet: s.unmet} }

func (b *Balancer) lacks() int { return max(b.share-b.holding, 0) }

// A capacity is what a member knows of its provider's limit of holds or of open files.
type capacity struct {
	refusal error     // by that limit, since the last step
	holds   int       // how many partitions the provider seems able to hold
	until   time.Time // when the member tests that again
}

// HitLimit takes the error of a request that has met the limit of holds or of open files.
func (b *Balancer) HitLimit(refusal error) {
	b.capacity.refusal = refusal
	b.tries.queue = nil
}

// makeRoom is for a member that has met its limit just after taking partitions. At that limit it could never use the
// roster again. So it stops a few of the new partitions, and takes no others for a minute.
func (b *Balancer) makeRoom(now time.Time) ([]*Run, error) {
	refusal := b.capacity.refusal
	b.capacity.refusal = nil
	if refusal == nil || now.Before(b.capacity.until) {
		return nil, nil
	}
	fresh := b.oldestRuns(func(r *Run) bool { return !due(now, r.startedAt.Add(b.times.Timeout)) })
	n := min(3+b.holding/64, b.holding/4, len(fresh))
	if n == 0 {
		return nil, nil
	}
	b.capacity = capacity{holds: b.holding - n, until: now.Add(time.Minute)}
	return stop(now, fresh[len(fresh)-n:]...), refusal
}

// room returns how many more locks the member may take.
func (b *Balancer) room(now time.Time) int {
	switch {
	case b.member.leaving:
		return 0
	case now.Before(b.capacity.until):
		return max(b.capacity.holds-len(b.runs), 0)
	}
	return MaxPartitions
}

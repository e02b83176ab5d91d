package core

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// A balancer decides which partitions one member of a PartitionGroup runs. No assignment is stored. One goroutine
// follows these rules:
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
type balancer struct {
	member *groupMember
	store  *groupStore
	fn     partitionFunc

	list  *partitionList
	view  *groupView
	share int // 0 until the member has joined
	first int // the position in the list at which this member begins to try

	runs     map[partition]*partitionRun
	holding  int // how many of them are not stopping
	started  int // counts the runs
	finished sync.WaitGroup

	candidates    candidates
	shortage      shortage
	probation     probation
	capacity      int       // how many partitions the provider seems able to hold; see makeRoom
	capacityUntil time.Time // when the member tests that again
	tryProblem    lastingProblem
	fastest       time.Duration // the shortest time of a batch so far
	allFailed     bool          // each try of the last batch has failed

	joinedAt    time.Time
	gatherUntil time.Time // until then a new member waits for others; zero once it has begun to try
	idleUntil   time.Time // the member tries nothing before this time
	sampleAt    time.Time // of the next random sample
	checkAllAt  time.Time // the earliest time for the next check of the whole list
}

const (
	checkSpacing  = 2 * time.Millisecond   // spreads checks, to about 500 a second in the whole group
	busyInterval  = 100 * time.Millisecond // between two steps while there are candidates
	maxStepTime   = 500 * time.Millisecond // after which a step starts no more tries, to look at the roster again
	maxBatch      = 32                     // tries of a member at the same time
	maxGroupBatch = 128                    // such tries of the whole group, beyond what the members lack
)

func newBalancer(m *groupMember, fn partitionFunc) *balancer {
	return &balancer{
		member: m, store: m.store, fn: fn,
		list:       m.store.group.list.Load(),
		view:       &groupView{id: -1},
		runs:       make(map[partition]*partitionRun),
		candidates: make(candidates),
		shortage:   shortage{firstPause: 2 * m.store.rosterInterval},
		probation:  probation{failedAt: make(map[partition]time.Time)},
		tryProblem: lastingProblem{store: m.store, problem: "a partition group cannot acquire partitions", solved: "the partition group can acquire partitions again"},
		sampleAt:   time.Now().Add(m.store.sampleInterval),
	}
}

// run works until ctx ends, and then waits for the functions. It reports whether the member is known to hold nothing.
func (b *balancer) run(ctx context.Context) (confirmed bool) {
	for pause := time.Duration(0); b.store.group.changed.sleep(ctx, pause); {
		b.collectRuns()
		b.followList()
		b.followRoster()
		b.makeRoom(ctx, b.view.err)
		b.endShortage()
		b.addSample()
		b.tryCandidates(ctx)
		if pause = 2 * b.store.rosterInterval; len(b.candidates) > 0 || !b.gatherUntil.IsZero() {
			pause = busyInterval
		}
	}
	b.member.beginLeaving()
	b.offerOwn(func(partition) bool { return true })
	b.finished.Wait()
	b.collectRuns()
	for _, c := range b.candidates {
		if c.own && time.Now().Before(c.doubtUntil) {
			return false
		}
	}
	return true
}

// offerOwn leaves the selected candidates to the other members.
func (b *balancer) offerOwn(selected func(partition) bool) {
	for p, c := range b.candidates {
		if c.own && selected(p) {
			b.member.offer(p)
		}
	}
}

// collectRuns counts the runs, and makes a candidate of each that has ended.
func (b *balancer) collectRuns() {
	b.holding = 0
	now := time.Now()
	var failed []partition
	for p, run := range b.runs {
		if !run.done.Load() {
			if !run.stopping.Load() {
				b.holding++
			}
			continue
		}
		delete(b.runs, p)
		if !b.list.has(p) {
			continue
		}
		c := b.candidates.add(p, time.Time{})
		b.markReleased(c, b.store.takeBackDelay, run.released)
		c.triedAt = now // A hold that is lost at once must not cause a busy loop.
		if run.failed.Load() && b.view.Alive.Len() > 1 {
			c.notBefore = now.Add(b.store.failedDelay)
			failed = append(failed, p)
		}
	}
	if len(failed) > 0 {
		b.probation.record(failed, len(b.healthyRuns()))
	}
	b.member.broken.Store(b.probation.active())
}

// healthyRuns returns the runs whose functions are meant to go on, the oldest first.
func (b *balancer) healthyRuns() []*partitionRun {
	healthy := slices.DeleteFunc(slices.Collect(maps.Values(b.runs)), func(r *partitionRun) bool {
		return r.stopping.Load() || r.failed.Load()
	})
	slices.SortFunc(healthy, func(x, y *partitionRun) int { return x.startedAt.Compare(y.startedAt) })
	return healthy
}

// A holdLimitError says that a provider has as many holds as its options allow. Package postgres makes such errors.
type holdLimitError interface {
	error
	HoldLimit() int
}

// makeRoom is for a request that has met the limit of holds or of open files, just after the member has taken
// partitions. At that limit it could never use the roster again. So the member stops a few of the new partitions, and
// takes no others for a minute.
func (b *balancer) makeRoom(ctx context.Context, refusal error) {
	_, atMaxHolds := errors.AsType[holdLimitError](refusal)
	atLimit := atMaxHolds || errors.Is(refusal, syscall.EMFILE)
	if !atLimit || time.Now().Before(b.capacityUntil) {
		return
	}
	fresh := slices.DeleteFunc(b.healthyRuns(), func(r *partitionRun) bool { return time.Since(r.startedAt) > b.store.requestTimeout })
	room := min(3+b.holding/64, b.holding/4, len(fresh))
	if room == 0 {
		return
	}
	for _, run := range fresh[len(fresh)-room:] {
		run.stop(errPartitionMoves)
	}
	b.holding -= room
	b.capacity = b.holding
	b.capacityUntil = time.Now().Add(time.Minute)
	b.store.reportProblem(ctx, b.tryProblem.problem, b.store.group.name, withoutName(refusal))
}

// spareCapacity returns how many more locks the member may take; see makeRoom.
func (b *balancer) spareCapacity() int {
	if time.Now().Before(b.capacityUntil) {
		return max(b.capacity-len(b.runs), 0)
	}
	return maxPartitions
}

// markReleased plans the check of a partition that this member has released. The takers of many need longer.
func (b *balancer) markReleased(c *candidate, delay time.Duration, confirmed bool) {
	c.checkAt = time.Now().Add(delay + time.Duration(min(len(b.candidates), 2000))*checkSpacing)
	c.wasFree = confirmed
	c.mayBeFree = true
	c.own = true
	if !confirmed {
		b.markDoubtful(c)
	}
}

// markDoubtful keeps a candidate until a hold of this member that the backend may still have has expired. A
// session, which has no lease, ends after about 15 s.
func (b *balancer) markDoubtful(c *candidate) {
	c.own = true
	c.doubtUntil = time.Now().Add(cmp.Or(b.store.lease, 15*time.Second) + b.store.expirySpread())
}

// planChecks makes candidates of the partitions that this member does not hold, with checks. total is the number
// of such checks in the whole group.
func (b *balancer) planChecks(partitions []partition, total int) {
	earliest := time.Now().Add(max(time.Until(b.gatherUntil), 0) + b.store.checkDelay)
	for _, p := range partitions {
		if b.runs[p] == nil {
			b.candidates.add(p, earliest.Add(rand.N(time.Duration(1+total)*checkSpacing)))
		}
	}
}

// addOffers makes candidates of partitions that all members hear of, and plans this member's part of the checks.
// Those in known were offered before, and most of them have been taken since.
func (b *balancer) addOffers(partitions []partition, known roster.Filter) {
	now := time.Now()
	checks, checkers := b.view.Checks(b.view.id)
	var own []partition
	for _, p := range partitions {
		if b.runs[p] != nil {
			continue
		}
		c := b.candidates.add(p, time.Time{})
		if !known.Has(p.hash) {
			c.offeredAt = now
		} else if c.offeredAt.IsZero() {
			c.offeredAt = now.Add(-b.store.rosterInterval)
		}
		if checks(p.hash) {
			own = append(own, p)
		}
	}
	b.planChecks(own, len(partitions)*checkers)
}

// followList applies a call of SetPartitions.
func (b *balancer) followList() {
	old := b.list
	if b.list = b.store.group.list.Load(); b.list.hash == old.hash {
		return
	}
	removed := func(p partition) bool { return !b.list.has(p) }
	for p, run := range b.runs {
		if removed(p) {
			run.stop(errPartitionRemoved)
		}
	}
	b.offerOwn(removed)
	maps.DeleteFunc(b.candidates, func(p partition, _ *candidate) bool { return removed(p) })
	b.collectRuns()
	added := slices.DeleteFunc(slices.Clone(b.list.sorted), old.has)
	b.planChecks(added, len(added))
	b.shortage.hurry()
	b.member.wake.signal()
}

// followRoster applies what has changed in the roster.
func (b *balancer) followRoster() {
	old := b.view
	b.view = b.member.view.Load()
	if b.view.outdated {
		b.checkAll(b.view.Active.Len())
	}
	if !b.view.joined {
		return
	}
	b.share, b.first = b.view.Share(b.view.id, len(b.list.sorted), b.store.hash)
	if standsBy := b.view.Alive.Has(b.view.id) && !b.view.Active.Has(b.view.id); standsBy {
		b.share = 0
	}
	switch {
	case b.view == old:
		return
	case !old.joined:
		b.begin()
		old = b.view
	case b.view.Current.Last != old.Current.Last: // Other members run already, and what they release should not wait.
		b.stopGathering()
	case b.view.Active != old.Active && time.Now().Before(b.gatherUntil):
		b.gatherUntil = b.joinedAt.Add(min(time.Since(b.joinedAt)+b.store.joinDelay, b.store.maxJoinDelay))
	}
	if b.view.Active != old.Active || b.view.WithList != old.WithList || b.view.outdated != old.outdated {
		b.shortage.hurry()
	}
	b.stopSurplus(int(min(b.view.Wanted-old.Wanted, maxPartitions)))

	offered, complete := b.view.OffersSince(old.Current.Last)
	offered.Merge(b.view.departed)
	known, _ := old.OffersSince(old.Dropped)
	known.Merge(old.departed)
	if complete {
		b.addOffers(b.list.matching(offered), known)
	} else {
		b.addOffers(b.list.sorted, known)
	}
}

// begin plans the first tries of a member that has joined.
func (b *balancer) begin() {
	b.joinedAt = time.Now()
	b.gatherUntil = b.joinedAt.Add(b.store.joinDelay)
	recent, _ := b.view.OffersSince(b.view.Dropped)
	b.search(b.list.matching(recent))
	if b.view.checksList {
		b.planChecks(b.list.sorted, len(b.list.sorted))
	}
}

// stopGathering lets a new member try its own part of the list, which is free if the members have started
// together. Otherwise the others offer its share, and a search of the whole list would be wasted.
func (b *balancer) stopGathering() {
	if !b.gatherUntil.IsZero() {
		b.gatherUntil = time.Time{}
		b.search(b.list.sorted[b.first:][:b.share])
	}
}

// search makes candidates of the partitions, for one try while the member is below its share.
func (b *balancer) search(partitions []partition) {
	for _, p := range partitions {
		if b.runs[p] == nil {
			b.candidates.add(p, time.Time{})
		}
	}
}

// checkAll makes a candidate of every partition, unless it has just done so.
func (b *balancer) checkAll(checkers int) {
	if time.Now().After(b.checkAllAt) {
		b.checkAllAt = time.Now().Add(b.store.sampleInterval)
		b.planChecks(b.list.sorted, len(b.list.sorted)*checkers)
	}
}

// stopSurplus follows rule 2. The oldest runs stop first, so a partition that nobody else has taken is the last
// to stop again. A failed partition is about to be offered anyway.
func (b *balancer) stopSurplus(wanted int) {
	if wanted == 0 {
		return
	}
	healthy := b.healthyRuns()
	for _, run := range healthy[:min(max(len(healthy)-b.share, 0), wanted)] {
		run.stop(errPartitionMoves)
		b.holding--
	}
}

// endShortage follows the second half of rule 1.
func (b *balancer) endShortage() {
	lacks := min(max(b.share-b.holding, 0), b.spareCapacity())
	b.shortage.unmet = min(b.shortage.unmet, lacks)
	if lacks == 0 || !b.gatherUntil.IsZero() || b.probation.active() {
		b.shortage.reset()
		return
	}
	step := b.shortage.step(time.Now())
	// With different lists, the others may stop partitions that this member cannot take. So it asks only once.
	mayAsk := b.view.HasOneList() || lacks > b.shortage.unmet
	// A member without a share probably has what is lacking. Ten steps take two minutes.
	explained := b.view.Listed != b.view.Active && step < 10
	switch {
	case step%2 == 1 && mayAsk:
		b.shortage.unmet = lacks
		b.member.request(rosterChange{wanted: lacks})
	case step > 0 && step%2 == 0 && !explained:
		b.search(b.list.sorted)
	}
}

// addSample makes a candidate of a random partition now and then.
func (b *balancer) addSample() {
	now := time.Now()
	if now.Before(b.sampleAt) || len(b.list.sorted) == 0 {
		return
	}
	b.sampleAt = now.Add(b.store.sampleInterval)
	if p := b.list.sorted[rand.N(len(b.list.sorted))]; b.runs[p] == nil && b.candidates[p] == nil {
		b.candidates.add(p, now).sample = true
	}
}

package core

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// A balancer decides which partitions one member of a PartitionGroup runs. No assignment is stored. One goroutine
// follows these rules:
//
//  1. A member below its share takes any free partition. If it finds none, it asks the others, once all
//     have the same list. A new member asks at once.
//  2. A member above its share stops partitions only when it is asked, and no more than were asked for. So members
//     with different lists come to rest.
//  3. A member that has its share takes a partition that it has found free twice, a few seconds apart.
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

	candidates candidates
	shortage   shortage
	tryProblem lastingProblem
	fastest    time.Duration // the shortest time of a batch so far
	allFailed  bool          // each try of the last batch has failed

	joinedAt    time.Time
	gatherUntil time.Time // until then a new member waits for others; zero once it has begun to try
	idleUntil   time.Time // the member tries nothing before this time
	sampleAt    time.Time // of the next random sample
	checkAllAt  time.Time // the earliest time for the next check of the whole list
}

const (
	// A new member waits for others that start with it: for joinDelay after the last of them, up to maxJoinDelay.
	joinDelay    = 1500 * time.Millisecond
	maxJoinDelay = 2500 * time.Millisecond

	// These delays leave a free partition to the members that lack one, which read the roster every second.
	checkDelay    = 1500 * time.Millisecond // from an offer to the first check
	recheckDelay  = 2 * time.Second         // from a check to the next
	takeBackDelay = 3500 * time.Millisecond // from the member's own release to its check
	failedDelay   = 6 * time.Second         // from the release of a failed partition to any try; others need two checks

	checkSpacing   = 2 * time.Millisecond   // spreads checks, to about 500 a second in the whole group
	sampleInterval = 5 * time.Second        // between two random samples
	busyInterval   = 100 * time.Millisecond // between two steps while there are candidates
	maxStepTime    = 500 * time.Millisecond // after which a step starts no more tries, to look at the roster again
	maxBatch       = 32                     // tries of a member at the same time
	maxGroupBatch  = 128                    // such tries of the whole group, beyond what the members lack
)

func newBalancer(m *groupMember, fn partitionFunc) *balancer {
	return &balancer{
		member: m, store: m.store, fn: fn,
		list:       m.store.group.list.Load(),
		view:       &groupView{id: -1},
		runs:       make(map[partition]*partitionRun),
		candidates: make(candidates),
		tryProblem: lastingProblem{store: m.store, problem: "a partition group cannot acquire partitions", solved: "the partition group can acquire partitions again"},
		sampleAt:   time.Now().Add(sampleInterval),
	}
}

// run works until ctx ends, and then waits for the functions. It reports whether the member is known to hold nothing.
func (b *balancer) run(ctx context.Context) (confirmed bool) {
	for pause := time.Duration(0); b.store.group.changed.sleep(ctx, pause); {
		b.collectRuns()
		b.followList()
		b.followRoster()
		b.endShortage()
		b.addSample()
		b.tryCandidates(ctx)
		if pause = 2 * rosterInterval; len(b.candidates) > 0 || !b.gatherUntil.IsZero() {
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
		b.markReleased(c, takeBackDelay, run.released)
		c.triedAt = now // A hold that is lost at once must not cause a busy loop.
		if run.failed.Load() && b.view.Active.Len() > 1 {
			c.notBefore = now.Add(failedDelay)
			b.shortage.recordFailure(now)
		}
	}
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
	earliest := time.Now().Add(max(time.Until(b.gatherUntil), 0) + checkDelay)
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
			c.offeredAt = now.Add(-rosterInterval)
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
	b.shortage.reset()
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
	b.share, b.first = b.view.Share(b.view.id, len(b.list.sorted))
	switch {
	case b.view == old:
		return
	case !old.joined:
		b.begin()
		old = b.view
	case b.view.Current.Last != old.Current.Last: // Other members run already, and what they release should not wait.
		b.stopGathering()
	case b.view.Active != old.Active && time.Now().Before(b.gatherUntil):
		b.gatherUntil = b.joinedAt.Add(min(time.Since(b.joinedAt)+joinDelay, maxJoinDelay))
	}
	if b.view.Active != old.Active || b.view.WithList != old.WithList || b.view.outdated != old.outdated {
		b.shortage.reset()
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
	b.gatherUntil = b.joinedAt.Add(joinDelay)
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
		b.checkAllAt = time.Now().Add(sampleInterval)
		b.planChecks(b.list.sorted, len(b.list.sorted)*checkers)
	}
}

// stopSurplus follows rule 2. The oldest runs stop first, so a partition that nobody else has taken is the last
// to stop again. A failed partition is about to be offered anyway.
func (b *balancer) stopSurplus(wanted int) {
	if wanted == 0 {
		return
	}
	healthy := slices.DeleteFunc(slices.Collect(maps.Values(b.runs)), func(r *partitionRun) bool {
		return r.stopping.Load() || r.failed.Load()
	})
	slices.SortFunc(healthy, func(x, y *partitionRun) int { return cmp.Compare(x.number, y.number) })
	for _, run := range healthy[:min(max(len(healthy)-b.share, 0), wanted)] {
		run.stop(errPartitionMoves)
		b.holding--
	}
}

// endShortage follows the second half of rule 1.
func (b *balancer) endShortage() {
	if b.holding >= b.share || !b.gatherUntil.IsZero() {
		b.shortage.reset()
		return
	}
	step := b.shortage.step(time.Now())
	// A departed member probably has what is lacking. Ten steps take two minutes.
	explained := !b.view.departed.IsEmpty() && step < 10
	switch {
	case step%2 == 1 && b.view.HasOneList(): // Otherwise the others may stop partitions that this member lacks in its list.
		b.member.request(rosterChange{wanted: b.share - b.holding})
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
	b.sampleAt = now.Add(sampleInterval)
	if p := b.list.sorted[rand.N(len(b.list.sorted))]; b.runs[p] == nil && b.candidates[p] == nil {
		b.candidates.add(p, now).sample = true
	}
}

// tryCandidates tries the candidates that are due, in batches.
func (b *balancer) tryCandidates(ctx context.Context) {
	now := time.Now()
	joining := !b.view.joined && !b.view.outdated
	if joining || now.Before(b.gatherUntil) || now.Before(b.idleUntil) {
		return
	}
	b.stopGathering()
	lacking := b.holding < b.share
	size := len(b.list.sorted)
	due := b.candidates.due(now, lacking, func(p partition) int { return (b.list.index[p] - b.first + size) % size })
	b.report(ctx, due, lacking)

	began := time.Now()
	for misses := 0; len(due) > 0; {
		batch := due[:min(b.batchSize(misses), len(due))]
		due = due[len(batch):]
		before := b.holding
		sent := time.Now()
		b.tryBatch(ctx, batch, now)
		b.pace(time.Since(sent), len(batch), b.holding-before)
		if misses += len(batch); b.holding > before {
			misses = 0
		}
		satisfied := lacking && b.holding >= b.share
		if satisfied || b.idleUntil.Sub(began) >= maxStepTime || sleep(ctx, time.Until(b.idleUntil)) != nil {
			b.store.group.changed.signal()
			return
		}
	}
}

// batchSize returns how many tries to make at once, after so many in a row that have found nothing. A member
// should seldom get more than it lacks, and in an outage each failed try leaves a release to retry.
func (b *balancer) batchSize(misses int) int {
	limit := min(max(maxGroupBatch/max(b.view.Active.Len(), 1), 2), maxBatch)
	switch {
	case b.allFailed:
		return 1
	case b.holding < b.share:
		return min(max(b.share-b.holding, min(misses/2, limit)), maxBatch)
	}
	return limit
}

// pace pauses after tries that were of no use, for longer the more the backend's replies are delayed. Otherwise
// a large group can keep a server so busy that the roster changes too slowly, which causes ever more tries.
// The members that lack the most pause least.
func (b *balancer) pace(took time.Duration, tries, started int) {
	b.fastest = min(cmp.Or(b.fastest, took), took)
	wasted := (took - b.fastest) * time.Duration(tries-started) / time.Duration(tries)
	pause := wasted * time.Duration(b.view.Active.Len())
	if lacks := b.share - b.holding; lacks > 0 {
		pause /= time.Duration(4 * lacks)
	}
	if b.allFailed {
		pause = jittered(rosterInterval / 2)
	}
	b.idleUntil = time.Now().Add(min(pause, rosterInterval))
}

// report stores what the member holds or may take next, before it does: a function may crash its process at once.
func (b *balancer) report(ctx context.Context, due []*candidate, lacking bool) {
	var partitions roster.Filter
	for p := range b.runs {
		partitions.Add(p.hash)
	}
	settled := true // Otherwise each step would write a shorter report.
	for p, c := range b.candidates {
		if c.own {
			partitions.Add(p.hash)
		}
		if c.own || lacking {
			settled = false
		}
	}
	if lacking {
		for _, c := range due {
			partitions.Add(c.hash)
		}
	}
	b.member.reporter.include(ctx, partitions, settled)
}

// tryBatch tries the candidates at the same time. now is when they were found to be due.
func (b *balancer) tryBatch(ctx context.Context, batch []*candidate, now time.Time) {
	handles := make([]Handle, len(batch))
	errs := make([]error, len(batch))
	var requests sync.WaitGroup
	for i, c := range batch {
		requests.Go(func() { handles[i], errs[i] = b.store.tryPartition(ctx, c.partition) })
	}
	requests.Wait()

	var failures []error
	var unwanted []int
	for i, c := range batch {
		c.triedAt = now
		stayedFree := c.wasFree && c.checkIsDue(now)
		switch {
		case errors.Is(errs[i], ErrNotAcquired):
			b.foundHeld(c, errs[i], now)
		case errs[i] != nil:
			failures = append(failures, errs[i])
			b.tryFailed(c, errs[i])
		case b.holding < b.share || stayedFree:
			b.start(ctx, c, handles[i])
		default:
			unwanted = append(unwanted, i)
			requests.Go(func() { errs[i] = handles[i].Release(context.WithoutCancel(ctx)) })
		}
	}
	requests.Wait()
	for _, i := range unwanted {
		b.foundFree(batch[i], errs[i] == nil)
	}
	if ctx.Err() == nil {
		b.tryProblem.record(ctx, now, cmp.Or(failures...))
	}
	b.allFailed = len(failures) == len(batch)
}

// foundHeld drops the candidate, unless its check is still to come: on RedLock, two tries can refuse each other.
// A watched lease that looks expired may have had no watcher yet, so its candidate stays for a lease.
func (b *balancer) foundHeld(c *candidate, refusal error, now time.Time) {
	held, known := errors.AsType[*HeldError](refusal)
	if b.store.watchedLeases && known && held.Holder.Until.Before(now) && c.doubtUntil.IsZero() {
		c.doubtUntil = now.Add(b.store.lease + b.store.expirySpread())
	}
	departed := b.view.departed.Has(c.hash)
	c.mayBeFree = departed || now.Before(c.doubtUntil)
	switch {
	case now.Before(c.checkAt):
	case now.Before(c.doubtUntil):
		c.checkAt = now.Add(recheckDelay)
		c.wasFree = false
	case departed: // The next read of the roster would add it again.
		*c = candidate{partition: c.partition, shuffle: c.shuffle, triedAt: now, offeredAt: c.offeredAt, mayBeFree: true}
	default:
		delete(b.candidates, c.partition)
	}
}

// foundFree plans the second check of rule 3. The member has held the lock for a moment, and others may have
// dropped their candidates because of that. So it offers the partition.
//
// A free sample usually belongs to a dead member whose own lock expires a little later. The second check waits
// for that, so that the partitions go straight to the members whose shares grow.
func (b *balancer) foundFree(c *candidate, released bool) {
	if c.sample {
		b.markReleased(c, b.store.expirySpread(), released)
		b.member.watch.checkEverybody()
		return
	}
	b.markReleased(c, recheckDelay, released)
	b.member.offer(c.partition)
}

// tryFailed keeps the candidate. The request may have been granted, in which case the provider releases the lock.
func (b *balancer) tryFailed(c *candidate, err error) {
	if errors.Is(err, ErrInvalid) || errors.Is(err, ErrClosed) {
		b.member.fail(err)
	}
	c.notBefore = time.Now().Add(rosterInterval)
	c.checkAt = c.notBefore
	c.wasFree = false
	b.markDoubtful(c)
}

// start runs the function under h.
func (b *balancer) start(ctx context.Context, c *candidate, h Handle) {
	delete(b.candidates, c.partition)
	b.started++
	b.holding++
	b.shortage.reset()
	run := &partitionRun{partition: c.partition, member: b.member, number: b.started}
	ctx, run.cancel = context.WithCancelCause(ctx)
	b.runs[c.partition] = run
	b.finished.Go(func() { run.serve(ctx, h, b.fn) })
	switch unexpected := c.offeredAt.IsZero(); { // If nobody knew that this partition was free, there may be more.
	case unexpected && c.sample:
		b.checkAll(1)
	case unexpected && b.started == 1:
		b.search(b.list.sorted)
	}
}

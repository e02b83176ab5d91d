package core

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// This file has the step of a balancer that makes requests: it tries the candidates, and starts the functions.

// tryCandidates tries the candidates that are due, in batches.
func (b *balancer) tryCandidates(ctx context.Context) {
	now := time.Now()
	joining := !b.view.joined && !b.view.outdated
	if joining || now.Before(b.gatherUntil) || now.Before(b.idleUntil) || b.spareCapacity() == 0 {
		return
	}
	b.stopGathering()
	lacking := b.holding < b.share
	size := len(b.list.sorted)
	due := b.candidates.due(now, b.store.groupTimes, lacking, func(p partition) int { return (b.list.index[p] - b.first + size) % size })
	b.report(ctx, due, lacking)

	began := time.Now()
	for misses := 0; len(due) > 0 && b.spareCapacity() > 0; {
		batch := due[:min(b.batchSize(misses), len(due), b.spareCapacity())]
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
	lacks := max(b.share-b.holding, 1)
	pause := wasted * time.Duration(b.view.Active.Len()) / time.Duration(4*lacks)
	if b.allFailed {
		pause = jittered(b.store.rosterInterval / 2)
	}
	b.idleUntil = time.Now().Add(min(pause, b.store.rosterInterval))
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
		switch {
		case errors.Is(errs[i], ErrNotAcquired):
			b.foundHeld(c, errs[i], now)
		case errs[i] != nil:
			failures = append(failures, errs[i])
			b.tryFailed(c, errs[i])
		case b.holding < b.share || b.hasStayedFree(c, now):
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
		b.makeRoom(ctx, cmp.Or(failures...))
	}
	b.allFailed = len(failures) == len(batch)
}

// hasStayedFree reports whether the member keeps a partition that it has just acquired beyond its share; see rule 3.
func (b *balancer) hasStayedFree(c *candidate, now time.Time) bool {
	if !c.checkIsDue(now) {
		return false
	}
	deadline, known := b.offerDeadline(c)
	tooLateToOffer := known && time.Until(deadline) < b.store.rosterInterval
	return c.wasFree || tooLateToOffer
}

// offerDeadline returns until when an offered partition is left to the members that lack one. A partition of a
// departed member has no such time, because it is offered long before its lease ends.
func (b *balancer) offerDeadline(c *candidate) (deadline time.Time, known bool) {
	known = !c.offeredAt.IsZero() && !b.view.departed.Has(c.hash)
	return c.offeredAt.Add(b.store.takeBackDelay), known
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
		c.checkAt = now.Add(b.store.recheckDelay)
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
	b.markReleased(c, b.store.recheckDelay, released)
	if deadline, known := b.offerDeadline(c); known && deadline.Before(c.checkAt) {
		c.checkAt = deadline
	}
	b.member.offer(c.partition)
}

// tryFailed keeps the candidate. The request may have been granted, in which case the provider releases the lock.
func (b *balancer) tryFailed(c *candidate, err error) {
	if errors.Is(err, ErrInvalid) || errors.Is(err, ErrClosed) {
		b.member.fail(err)
	}
	c.notBefore = time.Now().Add(b.store.rosterInterval)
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
	run := &partitionRun{partition: c.partition, member: b.member, startedAt: time.Now()}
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

package lease

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A Result is what a call of Config.RenewEach has learned about one lease.
type Result struct {
	Index int       // of the holder in the call
	From  time.Time // before the request that has renewed the lease; zero: the start of the call
	Err   error     // nil if the lease was renewed
}

// An OverdueError says that a renewal has had no reply yet. The reply may still come, and then counts.
type OverdueError struct{ Waited time.Duration }

func (e OverdueError) Error() string {
	return fmt.Sprintf("no reply within %v", e.Waited.Round(time.Millisecond))
}

// Unwrap returns context.DeadlineExceeded.
func (OverdueError) Unwrap() error { return context.DeadlineExceeded }

// A batch is the leases that one call renews. The mutex of the scheduler guards the fields that change during the call.
type batch struct {
	scheduler *Scheduler
	group     *group
	renewals  []renewal
	timeout   time.Duration // after which the call is overdue
	retry     bool          // an earlier attempt for its first lease has failed or hangs, so this one may too
	sent      Instant       // before the call, so that a delay shortens the leases and never lengthens them
	leftGroup bool          // the batch no longer counts towards maxBatches
	abandoned bool          // the call was cancelled, so its errors say nothing about the server
}

// A renewal is one attempt to renew one lease.
type renewal struct {
	*Entry
	late    time.Duration // how long after its due time the attempt was sent
	renewed bool          // the attempt has succeeded
}

// isPending reports whether the lease is still being kept alive, and this attempt has not succeeded yet.
func (r *renewal) isPending() bool { return r.inHeap() && !r.renewed }

// send makes the call, and records its results.
func (b *batch) send() {
	defer b.scheduler.wg.Done()
	defer b.leaveGroup()
	holders := b.begin()
	if len(holders) == 0 {
		return
	}
	if b.scheduler.cfg.RenewEach != nil {
		b.renewEach(holders)
	} else {
		b.renewWithinTimeout(holders)
	}
}

// begin records the time of the call, and returns the holders whose leases must still be renewed. It drops the
// other leases from the batch, and reports those that have expired as lost.
//
// The process may have been paused since the batch was picked. A lease that has ended
// or was removed in the meantime is not renewed: a slow server may have kept it for
// longer than its duration, and the renewal would revive a lease that its holder must
// consider lost, and perhaps already does.
func (b *batch) begin() []Holder {
	s := b.scheduler
	holders := make([]Holder, 0, len(b.renewals))
	kept := b.renewals[:0]
	var lost []*Entry
	s.mu.Lock()
	b.sent = s.cfg.Clock.Read()
	for _, r := range b.renewals {
		if !r.inHeap() { // It was released or lost meanwhile.
			continue
		}
		if r.deadline.Passed(b.sent) {
			heap.Remove(&s.heap, r.index)
			lost = append(lost, r.Entry)
			continue
		}
		kept = append(kept, r)
		holders = append(holders, r.holder)
	}
	b.renewals = kept
	s.mu.Unlock()
	s.reportLosses(lost)
	return holders
}

// renewWithinTimeout calls Config.Renew, and records its results. A missing result counts as a failure.
func (b *batch) renewWithinTimeout(holders []Holder) {
	ctx, cancel := context.WithTimeout(b.scheduler.ctx, b.timeout)
	errs := b.scheduler.cfg.Renew(ctx, holders)
	cancel()
	results := make([]Result, len(holders))
	for i := range results {
		results[i] = Result{Index: i, Err: errNoReply}
		if i < len(errs) {
			results[i].Err = errs[i]
		}
	}
	b.record(results...)
}

// renewEach calls Config.RenewEach. A call that exceeds b.timeout is reported as overdue, but goes on for as long
// as its reply could still extend a lease, which is one lease duration at most.
func (b *batch) renewEach(holders []Holder) {
	s := b.scheduler
	ctx, cancel := context.WithTimeout(s.ctx, b.group.key.duration)
	s.wg.Add(1) // Close waits for the function of the timer.
	overdue := time.AfterFunc(b.timeout, func() {
		defer s.wg.Done()
		defer cancel()
		b.leaveGroup() // A call that hangs must not hold up further batches.
		b.reportOverdue()
		b.waitWhileUseful(ctx)
	})
	s.cfg.RenewEach(ctx, holders, b.record)
	cancel()
	if overdue.Stop() { // Its function will never run.
		s.wg.Done()
	}
}

// waitWhileUseful returns when ctx ends, or when no reply to the batch could extend a lease any more.
func (b *batch) waitWhileUseful(ctx context.Context) {
	for ctx.Err() == nil && !b.abandonIfUseless() {
		select {
		case <-ctx.Done():
		case <-time.After(b.timeout / 4):
		}
	}
}

// awaited returns the renewals whose reply would extend a lease. The caller holds the mutex.
func (b *batch) awaited() (awaited []renewal) {
	for _, r := range b.renewals {
		if r.isPending() && !r.atMaxHold && r.gainsFrom(b.sent) {
			awaited = append(awaited, r)
		}
	}
	return awaited
}

// abandonIfUseless marks the batch as abandoned if no reply is awaited, and reports whether it did.
func (b *batch) abandonIfUseless() bool {
	b.scheduler.mu.Lock()
	defer b.scheduler.mu.Unlock()
	b.abandoned = len(b.awaited()) == 0
	return b.abandoned
}

// reportOverdue warns the holders that still wait for a reply.
func (b *batch) reportOverdue() {
	err := &core.BackendError{Class: core.Unreachable, Err: OverdueError{b.timeout}, Fix: "check the network, and whether the server is overloaded"}
	b.scheduler.mu.Lock()
	now := b.scheduler.cfg.Clock.Read()
	awaited := b.awaited()
	for _, r := range awaited {
		// lastErr explains the loss if the lease expires. An error of the backend explains it better. So does a
		// pause of this process, which is the likely cause if the deadline has passed unnoticed.
		if r.lastErr == nil && !r.deadline.Passed(now) {
			r.lastErr = err
		}
	}
	b.scheduler.mu.Unlock()
	for _, r := range awaited {
		r.holder.Renewed(r.late, err)
	}
}

// leaveGroup makes room for another batch, unless an earlier call has done so.
func (b *batch) leaveGroup() {
	s := b.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	if !b.leftGroup {
		b.leftGroup = true
		s.finishBatch(b.group)
		s.signal()
	}
}

// record applies results to their leases, and then tells the holders, without the mutex.
func (b *batch) record(results ...Result) {
	s := b.scheduler
	var lost []*Entry
	toReport := make([]Result, 0, len(results))
	s.mu.Lock()
	now := s.cfg.Clock.Now()
	for _, result := range results {
		r := &b.renewals[result.Index]
		if !r.isPending() || b.abandoned {
			continue // Nobody waits for this result any more.
		}
		if errors.Is(result.Err, core.ErrLost) {
			r.recordLoss(result.Err)
			heap.Remove(&s.heap, r.index)
			lost = append(lost, r.Entry)
			continue
		}
		b.reschedule(r, result, now)
		toReport = append(toReport, result)
	}
	s.signal() // Another lease may be the first that is due.
	s.mu.Unlock()

	s.reportLosses(lost)
	for _, result := range toReport {
		r := &b.renewals[result.Index]
		r.holder.Renewed(r.late, result.Err)
	}
}

// reschedule plans the next renewal after a success, or a retry after a failure. The caller holds the mutex.
func (b *batch) reschedule(r *renewal, result Result, now time.Time) {
	if result.Err == nil {
		r.renewed = true
		r.recordSuccess(b.sent.mono, b.leaseStart(result), now)
	} else {
		r.recordFailure(b.sent, result.Err, now)
	}
	heap.Fix(&b.scheduler.heap, r.index)
}

// leaseStart returns from when a successful renewal counts.
func (b *batch) leaseStart(result Result) Instant {
	if result.From.IsZero() {
		return b.sent
	}
	return b.scheduler.cfg.Clock.At(result.From)
}

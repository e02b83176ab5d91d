package lease

import (
	"container/heap"
	"errors"
	"fmt"
	"time"
)

// errNoReply replaces a result that Renew did not return.
var errNoReply = errors.New("the backend did not reply")

// An Entry is one lease of a [Scheduler], whose mutex guards it.
type Entry struct {
	holder    Holder
	deadline  Deadline      // the lease counts as lost from then on
	granted   time.Duration // the duration from which the deadline was computed
	duration  time.Duration // by which a renewal extends the lease
	maxHold   time.Duration // Terms.MaxHold
	holdEnd   Deadline      // when maxHold is over; the deadline never exceeds it
	atMaxHold bool          // the deadline has reached holdEnd, so no renewal can move it
	throttled bool          // it is due, but its group has too many batches in flight
	streaming bool          // it is renewed by Config.RenewEach, so late replies count
	scheduled bool          // it has been in the heap
	lost      bool          // the server replied that the lease has ended
	due       time.Time     // when to send the next attempt
	notBefore time.Time     // the earliest time for a further call of its full group
	lastErr   error         // why the last attempt failed
	index     int           // in the heap, or notInHeap

	// A round is a renewal and the further attempts that follow it until one of them succeeds.
	inRound    bool          // a round is in progress
	roundBegan time.Time     // of the latest round
	replyTime  time.Duration // how long the last successful attempt took
}

// notInHeap is the index of an entry that the scheduler does not keep alive, or not yet.
const notInHeap = -1

func (e *Entry) inHeap() bool { return e.index != notInHeap }

// recordAttempt records that an attempt is about to be sent, and plans the next one in case it gets no reply.
func (e *Entry) recordAttempt(now time.Time) {
	if !e.inRound {
		e.inRound = true
		e.roundBegan = now
	}
	e.due = now.Add(e.resendDelay())
}

// gainsFrom reports whether a renewal that counts from that instant would move the deadline.
func (e *Entry) gainsFrom(from Instant) bool {
	return from.After(e.duration).mono.After(e.deadline.mono)
}

// recordSuccess extends the lease after a successful attempt, and plans the next renewal. sent is when the attempt
// began, and from is the instant from which the new lease counts.
func (e *Entry) recordSuccess(sent time.Time, from Instant, now time.Time) {
	e.lastErr = nil
	if !e.gainsFrom(from) {
		return // Replies may arrive out of order, and the deadline must only grow.
	}
	e.deadline = from.After(e.duration)
	e.granted = e.duration
	e.applyMaxHold()
	if sent.Before(e.roundBegan) {
		// This is a late reply to an earlier renewal, and a newer one has begun. If such replies planned renewals
		// too, each repeated attempt to a slow server would have a successor of its own.
		return
	}
	e.inRound = false
	e.replyTime = max(now.Sub(sent), now.Sub(from.mono))
	e.due = from.mono.Add(e.duration / 3)
}

// recordFailure records the error of an attempt and plans a retry, unless a later attempt has succeeded.
func (e *Entry) recordFailure(sent Instant, err error, now time.Time) {
	if sent.After(e.duration).mono.Before(e.deadline.mono) {
		return
	}
	e.lastErr = err
	if retry := now.Add(e.retryDelay()); retry.Before(e.due) {
		e.due = retry
	}
}

// recordLoss records the server's reply that the lease has ended.
func (e *Entry) recordLoss(err error) {
	e.lastErr = err
	e.lost = true
}

// applyMaxHold keeps the deadline within maxHold.
func (e *Entry) applyMaxHold() {
	if e.maxHold > 0 {
		e.deadline = e.deadline.earlier(e.holdEnd)
		e.atMaxHold = !e.deadline.mono.Before(e.holdEnd.mono)
	}
}

// nextCheck returns when the scheduler must check the entry.
func (e *Entry) nextCheck() time.Time {
	next := e.due
	if e.throttled {
		next = e.waitLimit()
	}
	if e.atMaxHold || e.deadline.mono.Before(next) {
		return e.deadline.mono
	}
	return next
}

// waitLimit returns until when the lease may wait for room in its group; see maxBatches.
func (e *Entry) waitLimit() time.Time {
	if !e.streaming || e.inRound {
		return e.deadline.mono
	}
	if half := e.deadline.mono.Add(-e.granted / 2); half.After(e.notBefore) {
		return half
	}
	return e.notBefore
}

// groupKey returns the key of the entry's group. The lease may have moved to another server since the last call.
func (e *Entry) groupKey() groupKey {
	return groupKey{server: e.holder.Server(), duration: e.duration, short: e.granted <= e.duration/2}
}

// cause says why the lease ended.
func (e *Entry) cause(now time.Time) error {
	late := now.Sub(e.nextCheck())
	switch {
	case e.lost: // The server has said so.
		return e.lastErr
	case e.atMaxHold:
		return fmt.Errorf("it was held for the longest time allowed, %v", e.maxHold)
	case e.scheduled && late > e.duration/3 && e.lastErr == nil:
		// No renewal has failed, but the scheduler is behind by more than a whole interval between renewals.
		return expiryError{fmt.Errorf("the lease expired before it was renewed: this process was paused or short of CPU, and ran %v late", late.Round(time.Millisecond))}
	case e.lastErr != nil:
		return expiryError{fmt.Errorf("the lease expired; the last attempt to renew it failed: %w", e.lastErr)}
	default:
		return expiryError{errors.New("the lease expired before it was renewed")}
	}
}

// An expiryError says that no renewal succeeded in time.
type expiryError struct{ error }

func (e expiryError) Unwrap() error { return errors.Unwrap(e.error) }

// LeaseExpired lets package core, which cannot import this one, recognize the error.
func (expiryError) LeaseExpired() {}

// overdueAfter returns after how long a renewal is overdue; a batch gets the shortest time of its
// leases. The renewal of a short grant is overdue while half of the grant is left, so that there is room for a
// retry. This holds if all short grants of a server have the same duration, as those of a hand-over do.
func (e *Entry) overdueAfter() time.Duration { return min(e.duration/4, e.granted/2) }

// resendDelay is how long an attempt may go without a reply before another is sent beside it: an eighth of the
// duration, or a quarter of a shorter grant. After a slow reply the delay grows, up to the usual interval of renewals,
// so that a server which stays slow gets no further attempts.
func (e *Entry) resendDelay() time.Duration {
	expected := min(e.replyTime*3/2, e.duration/3)
	return max(e.overdueAfter()/2, expected, e.retryDelay())
}

// batchWindow is how early a renewal may be sent so that it can share a batch with
// others. It is shorter than any delay between two attempts, so that a lease
// whose renewal was just sent, or has just failed, does not count as due.
func (e *Entry) batchWindow() time.Duration {
	if e.granted < e.duration {
		return e.confirmDelay() / 2
	}
	return min(50*time.Millisecond, e.duration/100)
}

// confirmDelay is how long the first renewal of a short grant waits. Under contention most holds
// end sooner, and so cost no renewal. The delay takes too little of the grant to matter to retries.
func (e *Entry) confirmDelay() time.Duration { return min(4*time.Millisecond, e.granted/200) }

// retryDelay is how long to wait after an attempt that failed at once.
func (e *Entry) retryDelay() time.Duration {
	return max(e.duration/50, 10*time.Millisecond)
}

// entryHeap is a heap in order of the time at which an entry must be checked.
type entryHeap []*Entry

func (h *entryHeap) Len() int           { return len(*h) }
func (h *entryHeap) Less(i, j int) bool { return (*h)[i].nextCheck().Before((*h)[j].nextCheck()) }

func (h *entryHeap) Swap(i, j int) {
	s := *h
	s[i], s[j] = s[j], s[i]
	s[i].index = i
	s[j].index = j
}

// Push implements [heap.Interface].
func (h *entryHeap) Push(x any) {
	e := x.(*Entry)
	e.index = len(*h)
	*h = append(*h, e)
}

// Pop implements [heap.Interface].
func (h *entryHeap) Pop() any {
	last := len(*h) - 1
	e := (*h)[last]
	(*h)[last] = nil
	*h = (*h)[:last]
	e.index = notInHeap
	return e
}

// removeExpired removes and returns every entry whose deadline has passed.
func (h *entryHeap) removeExpired(now Instant) (passed []*Entry) {
	kept := (*h)[:0]
	for _, e := range *h {
		if e.deadline.Passed(now) {
			e.index = notInHeap
			passed = append(passed, e)
			continue
		}
		e.index = len(kept)
		kept = append(kept, e)
	}
	clear((*h)[len(kept):])
	*h = kept
	heap.Init(h)
	return passed
}

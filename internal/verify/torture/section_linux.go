package torture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/internal/verify/judge"
)

// A section is one critical section of one actor.
type section struct {
	*workerObject
	h             core.Handle
	actor         int
	shared        bool
	permits       int
	values        int           // how many values the holder has written
	ownLease      time.Duration // 0: that of the provider
	recovery      bool          // The section began in the recovery phase.
	wrote         bool          // The holder has written to the resource.
	calledAt      int64         // when the acquire was called, by history.Now
	began         timestamp
	doneAt        timestamp // when the handle's Done closed; valid after doneWatcher has finished
	partitionedAt int64     // since when the process was partitioned at doneAt, or 0
	doneWatcher   sync.WaitGroup
	confirmedAt   int64         // when the handle last reported that it holds; 0: never
	staleness     time.Duration // for how long that report may have been out of date
	partition     partitionState

	lastFault int64 // the time of the last fault before doneAt that could have ended the hold
}

// sectionLength chooses the duration of a critical section whose acquire took the given time. Some
// are shorter than a message, and some so long that the lease must be renewed. Many last as long as
// the acquire took, so that there is always a holder to overlap with and to kill, however slow the
// servers and the machine are.
func (w *worker) sectionLength(s *section, took time.Duration) time.Duration {
	lease := max(w.lease(s), w.Bound)
	switch n := rand.IntN(100); {
	case s.recovery && w.control().RenewalTested.Swap(1) == 0: // A short recovery might otherwise have no renewal.
		return lease + 20*time.Millisecond
	case w.Slow && s.recovery && n < 15:
		return lease + rand.N(lease/4)
	case n == 0, n < 10 && s.recovery && w.RecoveryRest > 0: // Of few holds, more must need a renewal.
		return lease + rand.N(20*time.Millisecond)
	case s.values > 1 && w.Lease > 0 && n <= 60:
		return rand.N(lease / 2) // A late copy of the first write should find the hold still valid.
	case w.Rest > 0 && n >= 50:
		return rand.N(w.Rest)
	case n <= 40:
		return rand.N(min(took, lease) + 1)
	default:
		return rand.N(time.Millisecond)
	}
}

// pollInterval is how long a holder sleeps between checks after so many nanoseconds in its critical
// section. It grows, or long sections would keep the machine busy.
func (w *worker) pollInterval(inside int64) time.Duration {
	return min(50*time.Microsecond+w.Rest/500+time.Duration(inside)/8, w.lag.tick*2/5)
}

// lease returns the lease duration of a hold, or 0 if the backend has no leases.
func (w *worker) lease(s *section) time.Duration { return cmp.Or(s.ownLease, w.Lease) }

// maxSilence returns for how long the holder may get no reply; see backend.maxSilence.
func (w *worker) maxSilence(s *section) time.Duration { return cmp.Or(s.ownLease, w.MaxSilence) }

// runSection runs a critical section. The caller ends the hold, and then waits for s.doneWatcher.
func (w *worker) runSection(s *section) {
	a := s.arena
	held := func() bool { return w.stillHeld(s) }
	s.began = w.lag.now()
	s.doneWatcher.Go(func() {
		<-s.h.Done()
		s.doneAt = w.lag.now()
		w.noteFaults(s)
	})
	took := time.Duration(s.began.at - s.calledAt)
	if s.hasValue() && rand.IntN(2) == 0 {
		w.useValue(s)
	}
	done := s.h.Done()
	last := history.Now()
	w.conn.used.Store(true)
	judge.Raise(&a.Entered, s.began.at)
	a.EnteredBy[s.actor].Store(s.calledAt)
	next := a.Enter(s.actor, s.shared, s.permits, max(s.Limit, 1))
	w.checkToken(s, held)
	for end := last + int64(w.sectionLength(s, took)); ; {
		next = a.Answer(s.actor, next, held)
		now := history.Now()
		if woke := w.control().ResumedAt[s.actor].Load(); w.Lease > 0 && woke > last && w.control().PausedFor[s.actor].Load() >= int64(w.lease(s)) {
			w.afterPause(s, woke)
		} else if s.h.Err() == nil {
			s.confirmedAt, s.staleness = now, w.maxStaleness(now)
			w.record.Assure(uint64(s.actor), now-int64(s.staleness))
			w.confirmWriter(s)
		}
		if last = now; !w.checkPartition(s) && now >= end {
			break
		}
		select {
		case <-done:
			done = nil
		case <-time.After(w.pollInterval(now - s.began.at)):
		}
	}
	// An actor that reports an overlap from here on finds this actor outside, or gets its reply below.
	a.Leave(s.actor)
	a.Answer(s.actor, next, held)
	a.Holds.Add(1)
	if s.ownLease != 0 {
		a.OwnLeases.Add(1)
	}
	s.countPartitionOverlap()
	if s.h.Err() != nil {
		w.write(s, s.lateWrite)
	}
}

// checkToken presents the hold's token to the resource, and then to the judge. It skips semaphores:
// their permits are held at the same time, so holders do not arrive here in token order.
func (w *worker) checkToken(s *section, held func() bool) {
	if !s.ordered() {
		return
	}
	s.wrote = w.write(s, s.arena.Written.Write)
	fresh := s.arena.RecordToken(s.h.Token(), s.shared)
	if (!fresh || !s.wrote && !s.shared) && held() {
		s.arena.StaleTokens.Add(1)
	}
}

// write writes to the resource by the given function, and records the write. Readers and holders of
// one of several permits do not write.
func (w *worker) write(s *section, by func(token uint64) bool) bool {
	if s.shared || !s.ordered() {
		return false
	}
	w.fencer.offer(s)
	ticket := w.record.Begin(history.Op{
		Object: s.number + len(w.objects), Actor: uint64(s.actor), Action: history.Write, Token: s.h.Token(),
	})
	if by(s.h.Token()) {
		w.record.End(ticket, history.OK, 0)
		return true
	}
	w.record.End(ticket, history.Refused, 0)
	return false
}

// lateWrite is a write by a holder that has lost its hold, or cannot be sure that it has not.
func (s *section) lateWrite(token uint64) bool {
	if s.confirmedAt == 0 {
		return s.arena.Written.Write(token) // The handle never confirmed the hold.
	}
	return s.arena.Written.WriteLate(token, s.confirmedAt)
}

// confirmWriter reports to the resource's judge that the last writer still holds, unless a fault
// has made the handle less reliable than usual.
func (w *worker) confirmWriter(s *section) {
	if s.wrote && s.staleness == w.Bound {
		s.arena.Written.ConfirmHeld(s.confirmedAt - int64(w.Bound))
	}
}

// allowance returns until when a handle may report a hold that has already ended, and by how much
// that report may be out of date.
//
// A server that forgets its leases, or expires them early, does so for all processes. The next
// renewal reports the loss, and no earlier renewal extends a lease by more than one lease duration.
// A grant may be delayed for as long as a network is silent, which is less than two. A session may
// end while its process is partitioned; the process then learns of that from its timeout, or when
// it is reconnected.
func (w *worker) allowance() (until int64, within time.Duration) {
	m := w.control()
	if w.Lease > 0 {
		if at := m.LastEarlyExpiry.Load(); at != 0 {
			longest := slices.Max(append([]time.Duration{w.Lease}, w.OwnLeases...))
			return at + int64(longest), w.Lease + longest
		}
		return 0, 0
	}
	if at := m.CutOff[w.first].Load(); at != 0 {
		return at + int64(w.MaxSilence), w.MaxSilence + w.Bound
	}
	if at := m.ReconnectedAt[w.first].Load(); at != 0 {
		return at + int64(w.Bound), w.MaxSilence + w.Bound
	}
	return 0, 0
}

// maxStaleness returns for how long a hold may have been over when its handle reported it as held
// after the given time. For a session that is the delay of the notification. For a lease it is
// zero, unless an allowance applies.
func (w *worker) maxStaleness(at int64) time.Duration {
	if until, within := w.allowance(); at <= until {
		return within
	}
	return w.Bound
}

// stillHeld reports whether the handle reports holding. A handle that is about to be notified of a
// loss by its server gets w.Bound for that, counted while the process runs.
func (w *worker) stillHeld(s *section) bool {
	const slice = 5 * time.Millisecond
	start := w.lag.now()
	for left := w.Bound; ; left -= slice {
		now := history.Now()
		if s.h.Err() != nil {
			break
		}
		if until, _ := w.allowance(); left <= 0 && now > until {
			return true
		}
		select {
		case <-s.h.Done():
		case <-time.After(slice):
		}
	}
	judge.Raise(&s.arena.MaxOverlapDelay, w.lag.now().since(start))
	return false
}

// afterPause is called by a holder that was paused for longer than its lease. It writes without
// checking, and then asks its handle, which must report the loss.
func (w *worker) afterPause(s *section, woke int64) {
	a := s.arena
	a.Pauses.Add(1)
	w.write(s, s.lateWrite)
	if s.h.Err() == nil {
		a.PausesUnnoticed.Add(1)
		return
	}
	s.doneWatcher.Wait()
	judge.Raise(&a.MaxResumeDelay, s.doneAt.at-woke)
	if ran := w.lag.firstRun(); ran.at > woke {
		judge.Raise(&a.MaxResumeRunTime, s.doneAt.since(ran))
	}
}

// countUnavailable records an error that matches core.ErrUnavailable.
func (w *worker) countUnavailable(s *section, err error) {
	s.arena.Refused.Add(1)
	countsAsLoss := s.h != nil && errors.Is(err, core.ErrLost) && errors.Is(s.h.Err(), core.ErrLost)
	if s.recovery && !countsAsLoss {
		s.arena.RefusedAfterFaults.Add(w.withSettings(err))
	}
}

// withSettings adds the settings of the process to an error, so that a run can repeat them.
func (w *worker) withSettings(err error) error {
	return fmt.Errorf("%w; the process has the settings %v", err, w.Settings)
}

// release releases the hold. During a fault the outcome may be unknown.
func (w *worker) release(s *section) {
	ticket := w.begin(s, history.Op{Action: history.Release})
	unaware := s.h.Err() == nil
	began := time.Now()
	err := s.h.Release(context.Background())
	w.record.End(ticket, history.OutcomeOf(err), 0)
	if errors.Is(err, core.ErrLost) {
		if unaware { // The duration tells a release that has outlasted its lease from a hold that has ended early.
			err = fmt.Errorf("after %v, on a valid handle: %w", time.Since(began).Round(time.Millisecond), err)
		}
		w.countLoss(s, err, unaware)
	}
	if err != nil {
		w.noteEnd(s)
	}
	switch {
	case err == nil, errors.Is(err, core.ErrLost):
	case errors.Is(err, core.ErrUnavailable):
		w.countUnavailable(s, err)
	default:
		s.arena.Failed.Add(fmt.Errorf("release: %w", err))
	}
}

// countLoss records a lost hold. released is set if the release may have been what revealed the
// loss.
func (w *worker) countLoss(s *section, err error, released bool) {
	s.arena.Losses.Add(1)
	w.measureLossDelay(s, released)
	if s.recovery || w.Slow {
		s.arena.LostAfterFaults.Add(w.withSettings(err))
	}
}

// noteEnd records the end of a hold that is not known to have been released. The actor held until
// its handle last said so, less the allowed staleness.
func (w *worker) noteEnd(s *section) {
	w.record.Note(history.Op{
		Object: s.number, Actor: uint64(s.actor), Action: history.Lost,
		Call: max(s.calledAt, s.confirmedAt-int64(s.staleness)), Return: history.Now(),
	})
}

package record

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core/option"
)

// A Metered store bills each request, or limits the writes of a record, as the stores of the clouds do. Its
// processes may be frozen as soon as a call has returned. Unless [Options].FIFO is set, the queue is therefore short:
//
//   - Only the first waiter of each mode has an entry. The others only read, and follow in about their order of
//     arrival. So waiters leave the writes to the holders' renewals.
//   - A wait removes its entry a second and two write intervals before its deadline, and from then on only takes a
//     free object. So nothing is granted to a process that is frozen after a timeout.
//   - A wait of less than two seconds and three write intervals never has an entry. Like a try, it can miss
//     every turn at an object that is always in demand.
//
// For the record, such a waiter ends its wait and goes on with tries, so exclusion does not depend on these rules.
// If the reply to the removal is lost, the next look repeats it. If the waiter dies first, its entry expires.
//
// A freeze would also stop a release in the background, so a release repeats its requests until its time limit. And a
// wait does not watch a holder that is long dead; see "Which callers rely on the clock" in the package comment.
type Metered interface {
	Store

	// WriteInterval returns the least time between two writes of one record that the store sustains, or 0 if
	// it has no such limit. It is constant.
	WriteInterval() time.Duration
}

// ErrThrottled matches the error of a Swap that the store has refused because of the rate of writes, and that has
// certainly changed nothing. Usually another swap has just won, so the provider pauses and reads the record again. If
// the refusals go on although the record does not change, the error counts as a transient one.
var ErrThrottled = errors.New("the store limits the rate of writes")

// MeteredSkew is the default of [Options].ClockSkew in [MeteredOptions].
const MeteredSkew = 10 * time.Second

// MeteredOptions is [Driver].Common for a [Metered] store. Its defaults need fewer requests than those of
// [Options]: the lease is 30 s, and Poll is 250 ms.
func MeteredOptions(o *Options) option.Set {
	return option.Of(o).With(
		option.Lease(&o.Lease).WithDefault(30*time.Second),
		option.ClockSkew(&o.ClockSkew).WithDefault(MeteredSkew),
		option.Poll(&o.Poll).WithDefault(250*time.Millisecond),
	)
}

// metering is what follows from a [Metered] store. It is zero for any other store.
type metering struct {
	enabled    bool          // the store is Metered
	shortQueue bool          // and Options.FIFO is not set
	interval   time.Duration // see Metered.WriteInterval
}

func meteringOf(store Store, o Options) metering {
	m, ok := store.(Metered)
	if !ok {
		return metering{}
	}
	return metering{enabled: true, shortQueue: !o.FIFO, interval: max(m.WriteInterval(), 0)}
}

// releaseTimeout returns the time limit of a release, or 0 for the usual one. Under a write limit, holders that end
// together need a write each, and a longer lease allows more of them.
func (m metering) releaseTimeout(lease time.Duration) time.Duration {
	if m.interval == 0 {
		return 0
	}
	return max(min(lease/2, 30*m.interval), usualTimeout)
}

// prefersRead reports whether a cached record has probably been changed by the owner of another entry. A refused
// swap is billed as a write, which costs five to twelve reads. And a slow store has no round trip to spare.
func (p *backend) prefersRead(snap snapshot) bool {
	costly := p.metering.enabled || p.isSlow()
	if !costly || snap.fresh || time.Since(snap.currentAt) < time.Second {
		return false
	}
	s, err := decode(snap.Record)
	return err == nil && len(s.entries) > 1
}

// leavesQueueAt returns from when the attempt must not wait in the record, and false if there is no such time.
func (h *hold) leavesQueueAt() (time.Time, bool) {
	m := h.c.p.metering
	until := h.waitDeadline.until
	return until.Add(-time.Second - 2*m.interval), m.shortQueue && !until.IsZero()
}

// mustLeaveWithin reports whether the time of leavesQueueAt is at most d away.
func (h *hold) mustLeaveWithin(d time.Duration) bool {
	at, ok := h.leavesQueueAt()
	return ok && time.Until(at) <= d
}

// shortQueuePause returns how long a waiter may sleep on a metered store, where only the first waiter has an entry.
func (h *hold) shortQueuePause(s *state, t clockBounds) time.Duration {
	poll := h.c.p.opts.Poll
	var pause time.Duration
	if h.hasEntry {
		pause = max(h.pollInterval(s, t, s.waitersAhead(h.id)), poll/10)
	} else {
		pause = max(h.pollInterval(s, t, s.waiters()), poll)
	}
	if at, limited := h.leavesQueueAt(); limited && h.hasEntry {
		pause = min(pause, time.Until(at))
	}
	return min(pause, h.untilExpiry(s, t))
}

// refusals is what a writer knows of the swaps that have ended in ErrThrottled.
type refusals struct {
	last    bool      // the last swap was one of them
	version uint64    // that the latest one has expected
	since   time.Time // of the first one that has expected this version
}

// noteRefusal records whether the store has throttled a swap from that version, and returns the swap's error.
// Throttling usually means that another swap has just won, so it counts as a lost swap, and the result is nil. It is
// an error only once it has lasted for three write intervals in which the record did not change.
func (w *batchWriter) noteRefusal(version uint64, err error) error {
	throttled := errors.Is(err, ErrThrottled)
	w.refusals.last = throttled
	if !throttled {
		return err
	}
	w.p.cache.updateTraffic(w.queue.key, func(tr *traffic) { tr.throttled = true })
	if w.refusals.since.IsZero() || w.refusals.version != version {
		w.refusals.version = version
		w.refusals.since = time.Now()
	}
	interval := cmp.Or(w.p.metering.interval, time.Second)
	if time.Since(w.refusals.since) > 3*interval {
		return err
	}
	return nil
}

// afterRefusal returns the pause after ErrThrottled. The next write goes to whoever asks first, so holders ask most
// often. A process that has made the last write itself knows when the next one is possible.
func (w *batchWriter) afterRefusal() time.Duration {
	interval := cmp.Or(w.p.metering.interval, min(time.Second, w.p.opts.Lease/30))
	if w.priority() == priorityAcquire {
		return interval/4 + rand.N(interval/2+1)
	}
	lastWrite := w.p.cache.get(w.queue.key).traffic.lastWrite
	known := time.Until(lastWrite.Add(w.p.metering.interval - 2*w.p.clock.roundTrip())) // A read comes first.
	return max(known, rand.N(interval/16+1))
}

// pauseForEntries returns how long new acquires should leave a rate-limited record to its holders and waiters before
// they look again, or 0 if the batch may write its result s. The record had entriesBefore holders and waiters.
//
// Under a write limit, a release or a renewal has time for about twenty writes at most, and a crowd could win them all.
// So a new acquire takes only a write that nobody else has wanted. Thus holders and waiters compete only with each
// other, and with the first swap of a new process.
//
// The pause only delays a swap that was not sent yet, so neither a failure nor a wrong clock can affect exclusion.
func (w *batchWriter) pauseForEntries(entriesBefore int, s *state, t clockBounds) time.Duration {
	interval := w.p.metering.interval
	if interval == 0 || entriesBefore == 0 || !w.hasOnlyNewAcquires() {
		return 0
	}
	tr := w.p.cache.updateTraffic(w.queue.key, func(tr *traffic) {
		if tr.seenVersion != s.version {
			tr.seenVersion = s.version
			tr.seenAt = time.Now()
		}
	})
	if !tr.throttled { // The store has not enforced its limit so far.
		return 0
	}
	// The first waiter behind a single holder costs that holder one write. If it paused, it would never queue behind
	// brief holds.
	if firstWaiter := entriesBefore == 1 && s.holders() == 1 && s.waiters() == 1; firstWaiter {
		return 0
	}
	nextLook := interval/4 + rand.N(interval/4+1) // at random, a quarter to half of the time between two writes
	return min(w.untilSpareWrite(s.version, tr.seenAt, t), nextLook)
}

// untilSpareWrite returns the time until a version, which was first seen at seenAt, has stayed unchanged for a write
// interval and a head start. The head start is longer than a holder's cycle of read, swap and pause.
func (w *batchWriter) untilSpareWrite(version uint64, seenAt time.Time, t clockBounds) time.Duration {
	interval := w.p.metering.interval
	roundTrip := w.p.clock.roundTrip()
	// A version is about the time at which its swap was sent.
	ageByClock := time.Duration(t.latest-int64(version))*time.Microsecond - w.p.clock.resolution - 2*roundTrip
	unchangedFor := max(time.Since(seenAt), ageByClock)
	headStart := max(interval/4, 4*roundTrip)
	return max(interval+headStart-unchangedFor, 0)
}

// errNoSpareWrite ends an acquire that the write limit has delayed until its deadline, or for as long as a try may pause.
var errNoSpareWrite = notReady(fmt.Errorf("%w, and this lock has none to spare; wait longer, or spread the load over more names", ErrThrottled))

// isOverdueTry reports whether a new acquire is a try that may pause no longer.
func (c *change) isOverdueTry() bool {
	return c.stillWaits == nil && time.Now().After(c.mayPauseUntil)
}

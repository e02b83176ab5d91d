package record

import (
	"math/rand/v2"
	"time"
)

// A starved writer is a process that keeps losing the swaps of its acquire or release. A record does not show such
// writers, so the other processes leave quiet windows for them without being asked. Like the pauses of
// renewal_priority.go, these windows cannot affect exclusion.
//
// On a quick store, a whole crowd pauses at regular times, unless starved writers can lock the record. Only the machines'
// own clocks are precise enough for that. If those disagree, the windows are merely of no use. A single process
// or an orderly queue can starve a distant process as well. Once those have been busy for a whole period, they leave
// windows at the longer rareWindowPeriod, which costs 2.5 % of their time. A process with tries or short waits leaves none.
//
// On a slow store, a process that has won a swap pauses before its next acquire. That acquire needs no read, and so would
// always be ahead of the others.
const (
	quietWindowPeriod = 4 * time.Second // less than a release may take
	rareWindowPeriod  = 3 * quietWindowPeriod
	quietWindowLength = 300 * time.Millisecond
	starvedConflicts  = 8 // after which a batch may use a quiet window

	shortTimeout    = 10 * quietWindowLength // below which a wait cannot afford a quiet window
	shortWaitMemory = time.Minute            // for how long a process expects another try or short wait

	slowRoundTrip      = quietWindowLength / 5
	winPauseRoundTrips = 8 // the pause after a win, on a slow store
)

// noteShortWait records the beginning of a try or a short wait. While one acquire of a process pauses, the next
// ones may be refused or kept waiting in the engine's queue, so such a process must not pause any acquire.
func (h *hold) noteShortWait() {
	if until := h.waitDeadline.until; !until.IsZero() && time.Until(until) < shortTimeout {
		h.c.p.cache.updateTraffic(h.c.key, func(tr *traffic) { tr.lastShortWait = time.Now() })
	}
}

// starved reports whether the writer has been losing for so long that it may swap during a quiet window.
func (c *contention) starved() bool {
	return c.conflicts >= starvedConflicts || c.backedOff >= quietWindowPeriod/2
}

// nextQuietWindow returns when the current or the next quiet window begins.
func nextQuietWindow(period time.Duration) time.Time {
	return time.Now().Truncate(period).Add(period - quietWindowLength)
}

// pauseForStarvedWriters returns how long the writer should leave a busy record alone, so that distant processes,
// which lose every race for a swap, get a turn. All processes do that in the same periodic quiet windows. A result of
// 0 or less means no pause.
func (w *batchWriter) pauseForStarvedWriters() time.Duration {
	tr := w.p.cache.get(w.queue.key).traffic
	if w.priority() == priorityRenewal {
		return 0
	}
	if w.p.metering.interval > 0 {
		// Under a write limit, a window is shorter than the time between two writes, and would only delay releases.
		return 0
	}
	if roundTrip := w.p.clock.roundTrip(); roundTrip > slowRoundTrip { // A window would be too short to help.
		return w.pauseAfterWin(&tr, roundTrip)
	}
	if w.p.canLockRecords() { // Starved writers lock the record instead.
		return 0
	}
	if w.starved() { // The windows are for writers like this one.
		return 0
	}
	if time.Since(tr.crowdedAt) <= quietWindowPeriod { // Many processes keep defeating each other's swaps.
		return leftOfQuietWindow(quietWindowPeriod, 0)
	}
	return w.pauseForRareWindow(&tr)
}

// pauseAfterWin returns how long a new acquire on a slow store should wait after this process's last swap, if the
// object is contended and has several holders.
func (w *batchWriter) pauseAfterWin(tr *traffic, roundTrip time.Duration) time.Duration {
	newAcquire := w.priority() == priorityAcquire && w.conflicts == 0
	if newAcquire && w.state.holders() > 1 && time.Since(tr.lastConflictStreak) < w.p.opts.Lease {
		return time.Until(tr.lastSwap.Add(winPauseRoundTrips * roundTrip))
	}
	return 0
}

// pauseForRareWindow returns what is left of a quiet window on a record that is busy, but has few conflicts.
func (w *batchWriter) pauseForRareWindow(tr *traffic) time.Duration {
	if !w.leavesRareWindows(tr) {
		return 0
	}
	if !w.state.hasCrowd() && w.state.waiters() > 0 {
		// The releases go on, so the pause begins early, for the queue to run empty first.
		return leftOfQuietWindow(rareWindowPeriod, quietWindowLength)
	}
	return leftOfQuietWindow(rareWindowPeriod, 0)
}

// leavesRareWindows reports whether the record has long been busy, and the batch can pause without making an acquire
// fail. A change of an attempt that has an entry would keep the object from others, which only a crowd accepts.
func (w *batchWriter) leavesRareWindows(tr *traffic) bool {
	busy := time.Since(tr.busyAt) <= renewalPause && time.Since(tr.busySince) >= quietWindowPeriod
	if !busy || time.Since(tr.lastShortWait) < shortWaitMemory {
		return false
	}
	return w.state.hasCrowd() || w.hasOnlyNewAcquires()
}

// leftOfQuietWindow returns the time until the end of the current quiet window, or of one that begins within soon.
// Otherwise it returns 0.
func leftOfQuietWindow(period, soon time.Duration) time.Duration {
	if until := time.Until(nextQuietWindow(period)); until <= soon {
		return until + quietWindowLength
	}
	return 0
}

// untilQuietWindow shortens a pause, so that a starved writer does not sleep through a quiet window.
func (w *batchWriter) untilQuietWindow(pause time.Duration) time.Duration {
	if w.p.canLockRecords() || !w.starved() {
		return pause
	}
	return min(pause, max(time.Until(nextQuietWindow(quietWindowPeriod)), rand.N(2*time.Millisecond)))
}

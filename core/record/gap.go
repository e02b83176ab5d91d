package record

import "time"

// A late holder that is alive keeps trying, and succeeds as soon as the record stays unchanged for a few of its round
// trips. So a writer that has just seen such a gap need not pause for that holder, which is probably dead. Among a few
// near processes these gaps occur by themselves.
//
// A gap excuses a writer only briefly. A holder that has missed one, for example in a garbage collection, therefore
// gets more of them in each pause. All this is measured by the local clock, and the writers need not agree.

const (
	gapRoundTrips = 4                     // the rest of a failing attempt, a read, a swap, and one to spare
	minGap        = 20 * time.Millisecond // allows for the scheduler of the holder's machine
	gapExcuses    = 4                     // for how many times its length a gap excuses a writer
)

// A gapWatch finds the times in which a record has not changed.
type gapWatch struct {
	version uint64    // the last one that the process has seen
	since   time.Time // the record had that version then or earlier

	length time.Duration // of the last gap that was long enough for the late holders
	end    time.Time     // of that gap
}

// note records that the record had the version at some time between sent and now. needed is the result of neededGap.
func (g *gapWatch) note(version uint64, sent time.Time, needed time.Duration) {
	if version != g.version {
		g.version = version
		g.since = time.Now()
	} else if length := sent.Sub(g.since); needed > 0 && length >= needed {
		g.length = length
		g.end = sent
	}
}

// had reports whether the record has had a gap of the needed length, within the given time before now.
func (g *gapWatch) had(needed, within time.Duration) bool {
	return needed > 0 && g.length >= needed && time.Since(g.end) < within
}

// neededGap returns the length of a gap in which each late holder could renew, or 0 if that is not known. A holder's
// round trip is as old as its lease, so the writer's own one counts if the store has become slower since.
func (w *batchWriter) neededGap() (needed time.Duration) {
	for _, l := range w.late {
		if l.roundTrip == 0 {
			return 0
		}
		needed = max(needed, minGap, gapRoundTrips*max(l.roundTrip, w.p.clock.roundTrip()))
	}
	return needed
}

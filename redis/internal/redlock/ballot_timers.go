package redlock

import (
	"time"
)

// A retryTimer says when a ballot repeats its requests to the servers that have refused. The pauses grow.
type retryTimer struct {
	*time.Timer
	pause  time.Duration // before the next retry; 0 at first
	setFor ballotState   // the state in which the timer was set; awaiting if it is not set
}

func newRetryTimer() retryTimer { return retryTimer{Timer: time.NewTimer(time.Hour), setFor: awaiting} }

// setLater sets the timer, unless it is set already. The pause is one step longer than that of setSoon, because
// outstanding replies may make the retry unnecessary.
func (t *retryTimer) setLater() {
	if t.setFor == awaiting {
		t.setFor = awaitingOrRefused
		t.Reset(nextPause(t.pause))
	}
}

// setSoon sets the timer for a ballot that only a retry can win. It overrides setLater, but not itself.
func (t *retryTimer) setSoon() {
	if t.setFor != awaitingReleases {
		t.setFor = awaitingReleases
		t.Reset(t.pause)
	}
}

// backOff lengthens the pause after the timer has fired.
func (t *retryTimer) backOff() {
	t.setFor = awaiting
	t.pause = nextPause(t.pause)
}

// nextPause returns the pause before servers that refused are asked again. last is the
// pause before that.
func nextPause(last time.Duration) time.Duration {
	return min(2*last+time.Millisecond, 50*time.Millisecond)
}

// endsWithin reports whether done is closed within d. It waits in two halves, because a pause of this
// process, however long, uses up only one of them. The other half remains for reading the reply.
func endsWithin(done <-chan struct{}, d time.Duration, after func(time.Duration) <-chan time.Time) bool {
	for range 2 {
		select {
		case <-done:
			return true
		case <-after(d / 2):
		}
	}
	return false
}

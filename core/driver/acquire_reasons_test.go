package driver

import (
	"context"
	"log"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// With the option Failover, an acquire first waits until the server is confirmed as the primary, and then queues within
// its process. Without an observer, a long outage in the first step is logged. Its end is logged when the acquire
// enters the queue, even if the acquire never gets the lock.
func TestAnOutageBeforeTheQueueIsLoggedUntilItEnds(t *testing.T) {
	const quietTime = time.Minute // shorter outages are not logged
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)

	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) { c.Observer = nil })

		// An acquire tells its waitReasons of each step, and those write the log. The test makes the same calls.
		reasons := &f.lock(e, "a").(*lockMode).newAttempt(t.Context()).reasons
		reasons.forEpoch(t.Context(), core.ErrUnavailable) // The server cannot be confirmed.
		time.Sleep(quietTime * 3 / 2)                      // The outage becomes long enough to be logged.
		reasons.enterQueue()                               // The server is back, which is logged too.
		reasons.request.Finish(resultOf(context.Canceled)) // The caller gives up, which alone would log no recovery.
	})

	for _, want := range []string{"the backend is unavailable; still trying", "the backend works again"} {
		if !strings.Contains(logged.String(), want) {
			t.Errorf("the log is %q, want %q in it", logged.String(), want)
		}
	}
}

// A call has queued behind another one of its process, which found the lock held. Then its context ends, and its own
// request fails like an outage. Acquire blames the holder that it has waited for, because an aborted request often
// looks like an outage. TryAcquire always reports the result of its own request.
func TestATryPrefersItsOwnOutageToAKnownHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		l := f.lock(f.engine(t, nil), "a").(*lockMode)
		ended, cancel := context.WithCancel(t.Context())
		cancel()

		// errorOfCall puts a call into that state by hand, and returns the error that its caller would get.
		errorOfCall := func(try bool) error {
			a := l.newAttempt(ended)
			a.reasons.queued = &queueWait{reason: core.ErrNotAcquired} // what the call ahead has found
			outage := MayPass(core.ErrUnavailable)                     // a transient error of the call's own request
			return a.reasons.recordResult(ended, outage, try)
		}

		wantError(t, "TryAcquire", errorOfCall(tryOnly), core.ErrUnavailable)
		wantError(t, "Acquire", errorOfCall(mayWait), core.ErrNotAcquired)
	})
}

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

// With the option Failover, an acquire first waits until the server is confirmed as the primary. Without an
// observer, a long outage in that step is logged, and so is its end when the acquire moves on to its next step,
// the queue within the process. The test calls the two steps' reports directly.
func TestAnOutageBeforeTheQueueIsLoggedUntilItEnds(t *testing.T) {
	const quietTime = time.Minute // shorter outages are not logged
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)

	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) { c.Observer = nil })
		reasons := &f.lock(e, "a").(*lockMode).newAttempt(t.Context()).reasons

		reasons.forEpoch(t.Context(), core.ErrUnavailable) // The server cannot be confirmed.
		time.Sleep(quietTime * 3 / 2)
		reasons.enterQueue()                               // The server is back.
		reasons.request.Finish(resultOf(context.Canceled)) // The caller gives up, which alone would log no recovery.
	})

	for _, want := range []string{"still trying", "works again"} {
		if !strings.Contains(logged.String(), want) {
			t.Errorf("the log is %q, want %q in it", logged.String(), want)
		}
	}
}

// A call has queued behind another one of its process, which found the lock held. Then its context ends, and its
// own request fails like an outage. TryAcquire reports that outage, whereas Acquire reports the holder that it
// has waited for.
func TestATryPrefersItsOwnOutageToAKnownHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		l := f.lock(f.engine(t, nil), "a").(*lockMode)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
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

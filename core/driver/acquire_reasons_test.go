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

// A wait for the option Failover is logged, and its outage ends when the attempt goes on to the local queue.
func TestAnOutageBeforeTheQueueIsLoggedUntilItEnds(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) { c.Observer = nil })
		a := acquire(t, f.lock(e, "a")).(*handle).hold.mode.newAttempt(t.Context())
		a.reasons.forEpoch(t.Context(), core.ErrUnavailable)
		time.Sleep(90 * time.Second)
		a.reasons.enterQueue()
		a.reasons.request.Finish(resultOf(context.Canceled))
	})
	if text := logged.String(); !strings.Contains(text, "still trying") || !strings.Contains(text, "works again") {
		t.Errorf("logged %q", text)
	}
}

// A try reports its own transient error, and not the holder that the attempts ahead of it have found.
func TestATryPrefersItsOwnOutageToAKnownHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		mode := acquire(t, f.lock(f.engine(t, nil), "a")).(*handle).hold.mode
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for try, want := range map[bool]error{true: core.ErrUnavailable, false: core.ErrNotAcquired} {
			a := mode.newAttempt(ctx)
			a.reasons.queued = &queueWait{reason: core.ErrNotAcquired}
			wantError(t, "the result", a.reasons.recordResult(ctx, MayPass(core.ErrUnavailable), try), want)
		}
	})
}

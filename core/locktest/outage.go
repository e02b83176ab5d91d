package locktest

import (
	"context"

	"github.com/distlock/distlock-go/core"
)

var outageRules = []rule{
	{
		name:     "wait-outlasts-an-outage",
		text:     "A wait ends with its context, with Close, or with a mistake before it has reached the backend. During a short outage of the backend it continues, and then succeeds.",
		requires: []requirement{hasOutage},
		test: func(t *testCase) {
			p, name := t.open(), t.name()
			for _, l := range everyKind(p, name) {
				t.release(t.acquire(l))
			}
			end := t.startOutage()
			var waiters []*waiter
			for _, l := range []core.Lock{p.NewLock(name), writer(p, name), p.NewSemaphore(name, 2)} {
				waiters = append(waiters, t.startAcquire(l))
			}
			for _, w := range waiters {
				w.assertWaiting()
			}
			end()
			for _, w := range waiters {
				t.release(w.granted())
			}
		},
	},
	{
		name:     "wait-during-an-outage-ends",
		text:     "During an outage, a wait ends with its context, and the error blames the backend and not a holder. Close ends such a wait with ErrClosed.",
		requires: []requirement{hasOutage},
		test: func(t *testCase) {
			p, name := t.open(), t.name()
			t.release(t.acquire(p.NewLock(name)))
			end := t.startOutage()
			ctx, cancel := context.WithTimeout(t.Context(), 10*t.h.Pause)
			defer cancel()
			_, err := p.NewLock(name).Acquire(ctx)
			t.assertErrorIs("Acquire during an outage", err, context.DeadlineExceeded, core.ErrUnavailable)
			t.assertErrorIsNot("Acquire during an outage", err, core.ErrNotAcquired)
			w := t.startAcquire(p.NewLock(name))
			w.assertWaiting()
			t.close(p)
			t.assertErrorIs("Acquire of a provider that was closed", w.failed(), core.ErrClosed)
			end()
			t.release(t.eventuallyAcquire(t.open().NewLock(name)))
		},
	},
}

// startOutage makes the backend unreachable until end is called or the case ends.
func (t *testCase) startOutage() (end func()) {
	t.Helper()
	stop, over := t.h.Outage(t.T), false
	end = func() {
		if !over {
			over = true
			stop()
		}
	}
	t.Cleanup(end)
	return end
}

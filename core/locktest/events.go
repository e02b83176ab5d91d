package locktest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/distlock/distlock-go/core"
)

// An eventLog is the observer that records the events of a case's providers.
type eventLog struct {
	mu  sync.Mutex
	all []core.Event

	lossExpected bool // the case ends holds on purpose
}

// Observe implements core.Observer.
func (e *eventLog) Observe(ctx context.Context, ev core.Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.all = append(e.all, ev)
	if w, ok := ctx.Value(waiterKey{}).(*waiter); ok && ev.Type == core.EventWaiting {
		select {
		case w.queued <- struct{}{}:
		default:
		}
	}
}

// expectLoss turns off the report of unexpected losses. A case calls it before it ends holds on
// purpose, because other holds of the same provider may end with them.
func (e *eventLog) expectLoss() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lossExpected = true
}

// unexpectedLosses describes the holds that were lost although the case did not end them.
func (e *eventLog) unexpectedLosses() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	var text strings.Builder
	for _, ev := range e.all {
		if ev.Type == core.EventLost && !e.lossExpected && !errors.Is(ev.Err, core.ErrClosed) {
			fmt.Fprintf(&text, "\n\tUnexpected loss after %v: the hold with the token %d on %s %q: %v", ev.Duration, ev.Token, ev.Kind, ev.Name, ev.Err)
		}
	}
	return text.String()
}

// backendErrors describes the errors between the providers and the backend, which may explain a
// wait that does not end.
func (e *eventLog) backendErrors() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	var text strings.Builder
	for _, typ := range []core.EventType{core.EventRenewFailed, core.EventGiveBackFailed, core.EventDegraded, core.EventProbeFailed} {
		n, last := 0, error(nil)
		for _, ev := range e.all {
			if ev.Type == typ && !errors.Is(ev.Err, core.ErrClosed) {
				n, last = n+1, ev.Err
			}
		}
		if n > 0 {
			fmt.Fprintf(&text, "\n\tReported by the backend %d times: %s, last error: %v", n, typ, last)
		}
	}
	return text.String()
}

// find returns the events of one type for a name.
func (e *eventLog) find(name string, typ core.EventType) []core.Event {
	e.mu.Lock()
	defer e.mu.Unlock()
	var found []core.Event
	for _, ev := range e.all {
		if ev.Name == name && ev.Type == typ {
			found = append(found, ev)
		}
	}
	return found
}

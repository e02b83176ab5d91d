package driver

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A caller such as core.AcquireAll can put a callback into the context, under the key EventWaiting, to learn why an
// Acquire waits. The callback is called once for each change of the reason, and not for each attempt.
func TestWaitReportsEachChangeOfItsReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// For a minute each, the lock is held elsewhere, the server is down, and the server is starting.
		lock, server := newHeldLock(t)
		go func() {
			time.Sleep(time.Minute)
			server.replyFor(time.Minute, MayPass(errorOf(core.Unreachable)))
			server.replyFor(time.Minute, MayPass(errorOf(core.NotReady)))
			server.grantFromNowOn()
		}()

		var got []core.ErrorClass
		onWaiting := func(reason error) { got = append(got, core.Explain(reason).Class) }
		if _, err := lock.Acquire(context.WithValue(t.Context(), core.EventWaiting, onWaiting)); err != nil {
			t.Fatal(err)
		}
		const heldElsewhere = "" // That is no failure, and so has no class.
		if want := []core.ErrorClass{heldElsewhere, core.Unreachable, core.NotReady}; !slices.Equal(got, want) {
			t.Errorf("the reasons were %q, want %q", got, want)
		}
	})
}

// A stayingQueuer keeps its place through refused logins, as a waiter on Redis does.
type stayingQueuer struct {
	nopClaimer
	reasonsBeforeGrant []error // what Wait reports, before it grants the lock
}

func (q *stayingQueuer) Wait(ctx context.Context, busy func(error)) (Claim, error) {
	for _, reason := range q.reasonsBeforeGrant {
		busy(reason)
	}
	return q.Claim(ctx)
}

// A backend with its own queue may keep waiting through an error that somebody must fix, such as a refused login. The observer
// then gets one EventDegraded however often that error comes, and EventRecovered with the grant.
func TestMistakeThatTheBackendWaitsOutIsObserved(t *testing.T) {
	var events []core.EventType
	observer := core.ObserverFunc(func(_ context.Context, ev core.Event) {
		if ev.Type == core.EventDegraded || ev.Type == core.EventRecovered {
			events = append(events, ev.Type)
		}
	})
	e, err := New(Config{Backend: "test", Observer: observer})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	refusedLogin := errorOf(core.Denied)
	backend := stayingQueuer{reasonsBeforeGrant: []error{core.ErrNotAcquired, refusedLogin, refusedLogin}}
	h := acquire(t, e.NewLock("a", &backend))
	defer h.Release(t.Context())
	if want := []core.EventType{core.EventDegraded, core.EventRecovered}; !slices.Equal(events, want) {
		t.Errorf("the events were %v, want %v", events, want)
	}
}

// SameReason decides whether a wait has a new reason to report. Errors are different reasons if they differ in their
// class, in their advice to the operator, or in whether they mean a holder. So each error here is the same reason only as itself.
func TestSameReason(t *testing.T) {
	reasons := map[string]error{
		"no reason to wait":             nil,
		"an error without a class":      errDown,
		"a holder":                      core.ErrNotAcquired,
		"the class Unreachable":         errorOf(core.Unreachable),
		"the class Denied":              errorOf(core.Denied),
		"the class Denied, with advice": errclass.New(core.Denied, errDown, "log in"),
	}
	for nameA, a := range reasons {
		for nameB, b := range reasons {
			wantSame(t, "SameReason of "+nameA+" and "+nameB, SameReason(a, b), nameA == nameB)
		}
	}
}

// SameReason decides whether a wait has a new reason to report. An error that differs from the last one only in its
// text is no new reason.
func TestSameReasonIgnoresTheText(t *testing.T) {
	const advice = "log in"
	a := errclass.New(core.Denied, errors.New("one text"), advice)
	b := errclass.New(core.Denied, errors.New("another text"), advice)
	wantSame(t, "SameReason", SameReason(a, b), true)
}

package driver

import (
	"context"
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
type stayingQueuer struct{ *replyingClaimer }

func (q stayingQueuer) Wait(ctx context.Context, busy func(error)) (Claim, error) {
	busy(core.ErrNotAcquired)
	busy(errorOf(core.Denied))
	busy(errorOf(core.Denied))
	return q.Claim(ctx)
}

// A backend may keep waiting through an error that somebody must fix, such as a refused login. The observer then gets
// one EventDegraded, and EventRecovered with the grant. The stayingQueuer reports a holder and two refused logins, and
// then grants the lock.
func TestMistakeThatTheBackendWaitsOutIsObserved(t *testing.T) {
	server := new(replyingClaimer) // As an observer, it records EventDegraded and EventRecovered.
	e, err := New(Config{Backend: "test", Observer: server})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	h := acquire(t, e.NewLock("a", stayingQueuer{server}))
	defer h.Release(t.Context())
	if want := []core.EventType{core.EventDegraded, core.EventRecovered}; !slices.Equal(server.events, want) {
		t.Errorf("the events were %v, want %v", server.events, want)
	}
}

// SameReason decides whether a wait has a new reason to report. Each error of the list is the same reason only as
// itself: they differ in their class, in their advice, or in whether they mean a holder.
func TestSameReason(t *testing.T) {
	deniedWithAdvice := errclass.New(core.Denied, errDown, "log in")
	reasons := []error{nil, errDown, core.ErrNotAcquired, errorOf(core.Unreachable), errorOf(core.Denied), deniedWithAdvice}
	for i, a := range reasons {
		for j, b := range reasons {
			want := i == j
			if got := SameReason(a, b); got != want {
				t.Errorf("SameReason(%v, %v) = %t, want %t", a, b, got, want)
			}
		}
	}
}

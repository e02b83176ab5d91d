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

func TestWaitReportsEachChangeOfItsReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lock, c := newHeldLock(t)
		go func() {
			time.Sleep(time.Minute)
			c.replyFor(time.Minute, MayPass(errorOf(core.Unreachable)))
			c.replyFor(time.Minute, MayPass(errorOf(core.NotReady)))
			c.replyFor(0, nil)
		}()
		var got []core.ErrorClass
		ctx := context.WithValue(t.Context(), core.EventWaiting, func(reason error) { got = append(got, core.Explain(reason).Class) })
		_, err := lock.Acquire(ctx)
		if want := []core.ErrorClass{"", core.Unreachable, core.NotReady}; err != nil || !slices.Equal(got, want) {
			t.Errorf("the reasons were %q, want %q: %v", got, want, err)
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

func TestMistakeThatTheBackendWaitsOutIsObserved(t *testing.T) {
	c := new(replyingClaimer)
	e, err := New(Config{Backend: "test", Observer: c})
	if err != nil {
		t.Fatal(err)
	}
	defer e.Close()
	_, err = e.NewLock("a", stayingQueuer{c}).Acquire(t.Context())
	if want := []core.EventType{core.EventDegraded, core.EventRecovered}; err != nil || !slices.Equal(c.events, want) {
		t.Errorf("the events were %v, want %v: %v", c.events, want, err)
	}
}

func TestSameReason(t *testing.T) {
	withFix := errclass.New(core.Denied, errDown, "log in")
	reasons := []error{nil, errDown, core.ErrNotAcquired, errorOf(core.Unreachable), errorOf(core.Denied), withFix}
	for i, a := range reasons {
		for j, b := range reasons {
			if got := SameReason(a, b); got != (i == j) {
				t.Errorf("SameReason(%v, %v) = %t", a, b, got)
			}
		}
	}
}

package driver

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
	"github.com/distlock/distlock-go/core/locktest"
)

func TestDeadlineCountsFromBeforeTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{
			onClaim: func(context.Context) error { time.Sleep(time.Second); return nil },
			onRenew: func(ctx context.Context, _ int) error { <-ctx.Done(); return ctx.Err() }, // hangs forever
		}
		start := time.Now()
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		until := f.owners["a"].until
		time.Sleep(trustedLease - time.Second - 1)
		if err := h.Err(); err != nil {
			t.Errorf("a nanosecond before the deadline Err is %v", err)
		}
		if got := lostAfter(t, h, start); got != trustedLease {
			t.Errorf("lost %v after the request was sent, want %v", got, trustedLease)
		}
		if !time.Now().Before(until) {
			t.Error("the server could have granted the lock to another before the client gave up")
		}
	})
}

func TestRenewalsKeepALeaseForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRenew: func(context.Context, int) error { time.Sleep(50 * time.Millisecond); return nil }}
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		time.Sleep(24 * time.Hour)
		if err := h.Err(); err != nil {
			t.Fatalf("after a day: %v", err)
		}
		// Each renewal is due a third of the lease duration after the previous one was sent.
		if n, want := len(f.renewals(time.Now())), int(24*time.Hour/(leaseDuration/3)); n < want-1 || n > want*102/100 {
			t.Errorf("%d renewals in a day, want about %d", n, want)
		}
		if err := h.Release(t.Context()); err != nil {
			t.Error(err)
		}
		n := len(f.renewals(time.Now()))
		time.Sleep(time.Hour)
		if len(f.renewals(time.Now())) != n {
			t.Error("a renewal was sent after the release")
		}
	})
}

func TestAHungRenewalIsNotWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRenew: func(ctx context.Context, n int) error {
			if n == 1 {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		}}
		start := time.Now()
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		time.Sleep(2 * leaseDuration)
		if err := h.Err(); err != nil {
			t.Errorf("one hung renewal lost the hold: %v", err)
		}
		at := f.renewals(start)
		if at[0] != leaseDuration/3 || at[1] != leaseDuration/3+leaseDuration/8 {
			t.Errorf("renewals were sent after %v, want the first after %v and another one %v later", at[:2], leaseDuration/3, leaseDuration/8)
		}
	})
}

func TestFailingRenewalsLoseAtTheDeadlineAndNotBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRenew: func(context.Context, int) error { return errDown }}
		start := time.Now()
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		if got := lostAfter(t, h, start); got != trustedLease {
			t.Errorf("lost after %v, want %v", got, trustedLease)
		}
		if err := h.Err(); !errors.Is(err, errDown) {
			t.Errorf("Err is %v, want the cause of the last failure in it", err)
		}
		if n := len(f.renewals(start)); n < 10 || n > 50 {
			t.Errorf("%d attempts were made, want them about every %v", n, leaseDuration/50)
		}
	})
}

func TestARenewalAfterFailuresCountsFromItsOwnSending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent time.Time
		f := &fakeBackend{}
		f.onRenew = func(ctx context.Context, n int) error {
			if n != 5 {
				return errDown
			}
			sent = time.Now()
			time.Sleep(time.Second)
			return nil
		}
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		lostAfter(t, h, time.Now())
		if got := time.Since(sent); got != trustedLease {
			t.Errorf("lost %v after the last good renewal was sent, want %v", got, trustedLease)
		}
	})
}

func TestALateSuccessDoesNotReviveALostHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replied := make(chan struct{})
		f := &fakeBackend{onRenew: func(ctx context.Context, n int) error {
			if n == 1 {
				time.Sleep(leaseDuration) // Ignore ctx, as a driver may.
				close(replied)
				return nil
			}
			return errDown
		}}
		start := time.Now()
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		if got := lostAfter(t, h, start); got != trustedLease {
			t.Errorf("lost after %v, want %v", got, trustedLease)
		}
		<-replied
		synctest.Wait()
		if h.Err() == nil {
			t.Error("the lost hold is valid again")
		}
		if f.held("a") {
			t.Error("the late renewal keeps a lock that nobody holds")
		}
	})
}

func TestRejectedRenewalLosesTheHoldAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		start := time.Now()
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		f.mu.Lock()
		delete(f.owners, "a")
		f.mu.Unlock()
		if got := lostAfter(t, h, start); got != leaseDuration/3 {
			t.Errorf("lost after %v, want at the first renewal, %v", got, leaseDuration/3)
		}
		if err := h.Release(t.Context()); !errors.Is(err, core.ErrLost) {
			t.Errorf("Release of a lost hold: %v, want ErrLost", err)
		}
	})
}

// A skewedClock is the system clock, with a wall clock that a test can move.
type skewedClock struct{ by atomic.Int64 }

func (s *skewedClock) clock() lease.Clock {
	return lease.Clock{Now: time.Now, Wall: func() time.Time { return time.Now().Add(time.Duration(s.by.Load())) }}
}

func TestAJumpOfTheWallClockAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s skewedClock
		f := &fakeBackend{}
		h := acquire(t, f.lock(f.engineAt(t, s.clock(), nil), "a"))
		other := acquire(t, f.lock(f.engine(t, nil), "b"))
		// The machine was suspended for an hour, which the monotonic clock did not count.
		s.by.Store(int64(time.Hour))
		if err := h.Err(); !errors.Is(err, core.ErrLost) {
			t.Errorf("the first Err after a suspend is %v, want ErrLost", err)
		}
		select {
		case <-h.Done():
		default:
			t.Error("Done is open after Err has reported the loss")
		}
		if err := other.Err(); err != nil {
			t.Errorf("a provider whose clock did not jump: %v", err)
		}
	})
}

func TestSchedulerDetectsAClockJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s skewedClock
		f := &fakeBackend{}
		e := f.engineAt(t, s.clock(), nil)
		start := time.Now()
		h, other := acquire(t, f.lock(e, "a")), acquire(t, f.lock(e, "b"))
		s.by.Store(int64(time.Hour))
		if got := lostAfter(t, h, start); got > leaseDuration/3 {
			t.Errorf("the loss after a clock jump was reported after %v, want at the next renewal", got)
		}
		lostAfter(t, other, start)
	})
}

func TestAJumpOfTheWallClockBackChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s skewedClock
		f := &fakeBackend{onRenew: func(context.Context, int) error { return errDown }}
		start := time.Now()
		h := acquire(t, f.lock(f.engineAt(t, s.clock(), nil), "a"))
		s.by.Store(-int64(time.Hour))
		if got := lostAfter(t, h, start); got != trustedLease {
			t.Errorf("lost after %v, want %v by the monotonic clock", got, trustedLease)
		}
	})
}

func TestNightlyTenThousandLeasesShareOneBatch(t *testing.T) {
	locktest.Nightly(t)
	synctest.Test(t, func(t *testing.T) {
		const n = 10_000
		f := &fakeBackend{}
		e := f.engine(t, nil)
		start := time.Now()
		handles := make([]core.Handle, n)
		for i := range handles {
			handles[i] = acquire(t, f.lock(e, strconv.Itoa(i)))
		}
		time.Sleep(leaseDuration)
		f.mu.Lock()
		rounds := slices.Clone(f.renewed)
		f.mu.Unlock()
		for i, r := range rounds {
			if r.batch != n {
				t.Errorf("round %d carried %d leases, want all %d in one", i, r.batch, n)
			}
		}
		if len(rounds) != 2 && len(rounds) != 3 {
			t.Errorf("%d rounds in one lease duration", len(rounds))
		}
		time.Sleep(10 * leaseDuration)
		for i, h := range handles {
			if err := h.Err(); err != nil {
				t.Fatalf("lease %d: %v", i, err)
			}
		}
		if since := time.Since(start); since != 11*leaseDuration {
			t.Errorf("virtual time is off: %v", since)
		}
	})
}

func TestMaxHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		start := time.Now()
		h := acquire(t, f.lock(f.engine(t, func(c *Config) { c.MaxHold = 25 * time.Second }), "a"))
		if got := lostAfter(t, h, start); got != 25*time.Second {
			t.Errorf("lost after %v, want 25s", got)
		}
		if err := h.Err(); !strings.Contains(err.Error(), "25s") {
			t.Errorf("Err is %v, want it to mention MaxHold", err)
		}
		synctest.Wait()
		if f.held("a") {
			t.Error("the server keeps the lock")
		}
	})
}

func TestLateGrantIsRejectedAndReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Int64
		slow.Store(int64(trustedLease))
		f := &fakeBackend{onClaim: func(context.Context) error { time.Sleep(time.Duration(slow.Load())); return nil }}
		l := f.lock(f.engine(t, nil), "a")
		_, err := l.TryAcquire(t.Context())
		if !errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("TryAcquire: %v, want ErrUnavailable", err)
		}
		synctest.Wait()
		if f.held("a") {
			t.Error("the late grant was not released")
		}
		// A wait continues until a grant arrives in time.
		time.AfterFunc(5*trustedLease/2, func() { slow.Store(int64(trustedLease - 1)) })
		start := time.Now()
		h := acquire(t, l)
		if took := time.Since(start); took < 3*trustedLease || took > 5*trustedLease {
			t.Errorf("Acquire took %v", took)
		}
		h.Release(t.Context())
	})
}

func TestAReleaseDuringARenewalIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRenew: func(context.Context, int) error { time.Sleep(time.Second); return nil }}
		h := acquire(t, f.lock(f.engine(t, nil), "a"))
		time.Sleep(leaseDuration/3 + time.Second/2) // The renewal is in flight.
		if err := h.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(leaseDuration)
		if f.held("a") {
			t.Error("a renewal brought a released lock back")
		}
		if err := h.Err(); !errors.Is(err, core.ErrReleased) {
			t.Errorf("Err is %v", err)
		}
	})
}

func TestEndedHoldsAreNotRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, nil)
		lost := acquire(t, f.lock(e, "lost"))
		reportLoss := f.owners["lost"].lost
		released := acquire(t, f.lock(e, "released"))
		reportLoss(errDown)
		<-lost.Done()
		released.Release(t.Context())
		time.Sleep(10 * leaseDuration)
		if at := f.renewals(time.Now()); len(at) != 0 {
			t.Errorf("%d renewals were sent", len(at))
		}
	})
}

func TestReleaseAfterAClockJumpIsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s skewedClock
		f := &fakeBackend{}
		h := acquire(t, f.lock(f.engineAt(t, s.clock(), nil), "a"))
		s.by.Store(int64(time.Hour))
		if err := h.Release(t.Context()); !errors.Is(err, core.ErrLost) {
			t.Errorf("Release: %v, want ErrLost: the lease expired while the machine was suspended", err)
		}
	})
}

func TestLeasesThatAreDueCloseTogetherShareARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.engine(t, nil)
		defer acquire(t, f.lock(e, "a")).Release(t.Context())
		time.Sleep(20 * time.Millisecond)
		defer acquire(t, f.lock(e, "b")).Release(t.Context())
		start := time.Now()
		time.Sleep(leaseDuration / 2)
		if at := f.renewals(start); len(at) != 1 {
			t.Errorf("renewals were sent at %v, want one for both leases", at)
		}
	})
}

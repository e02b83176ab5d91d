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

// Without a successful renewal, a handle must end before the server's lease (10 s) does. So the client relies only on
// trustedLease (about 9.9 s), and counts that from when it sent its request, however slow the grant was.
func TestDeadlineCountsFromBeforeTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const grantDelay = time.Second
		f := &fakeBackend{
			onClaim: succeedAfter(grantDelay),
			onRenew: func(ctx context.Context, _ int) error { return neverReply(ctx) },
		}
		start := time.Now()
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		expiryOnServer := f.owners["a"].until

		deadline := start.Add(trustedLease)
		time.Sleep(time.Until(deadline) - time.Nanosecond)
		if err := h.Err(); err != nil {
			t.Errorf("a nanosecond before the deadline Err is %v, want nil", err)
		}
		if got := lostAfter(t, h, start); got != trustedLease {
			t.Errorf("lost %v after the request was sent, want %v", got, trustedLease)
		}
		if !time.Now().Before(expiryOnServer) {
			t.Error("the server could have granted the lock to another before the client gave up")
		}
	})
}

// A lock is renewed three times in each lease for as long as it is held, and never after its release.
func TestRenewalsKeepALeaseForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			day       = 24 * time.Hour
			interval  = leaseDuration / 3     // from the sending of one renewal to the next
			replyTime = 50 * time.Millisecond // must not add to the interval
			expected  = int(day / interval)
			least     = expected - 1         // The last one is due just as the day ends.
			most      = expected * 102 / 100 // The engine may send each up to 2 % early, to batch it with others.
		)
		f := &fakeBackend{onRenew: func(context.Context, int) error {
			time.Sleep(replyTime)
			return nil
		}}
		start := time.Now()
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		time.Sleep(day)
		wantSame(t, "Err after a day", h.Err(), nil)
		if n := len(f.renewals(start)); n < least || n > most {
			t.Errorf("%d renewals in a day, want %d to %d", n, least, most)
		}

		wantSame(t, "the error of Release", h.Release(t.Context()), nil)
		atRelease := len(f.renewals(start))
		time.Sleep(time.Hour)
		wantSame(t, "renewals after the release", len(f.renewals(start))-atRelease, 0)
	})
}

// If a renewal gets no reply, as on a dead connection, the engine sends another beside it, and the lock survives.
func TestAHungRenewalIsNotWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			firstRenewal = leaseDuration / 3 // when the engine renews a lease
			resendDelay  = leaseDuration / 8 // how long it waits for a reply before it sends another renewal
		)
		f := &fakeBackend{onRenew: func(ctx context.Context, renewal int) error {
			if renewal == 1 {
				return neverReply(ctx)
			}
			return nil
		}}
		start := time.Now()
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		time.Sleep(2 * leaseDuration)
		if err := h.Err(); err != nil {
			t.Errorf("one hung renewal lost the lock: %v", err)
		}
		sentAfter := f.renewals(start)
		wantSame(t, "the time of the first renewal", sentAfter[0], firstRenewal)
		wantSame(t, "the time of the second renewal", sentAfter[1], firstRenewal+resendDelay)
	})
}

// While the server is down, renewals are retried, and the lock stays valid for trustedLease: the lease less a safety
// margin. Then it is lost, with the error of the renewals as the cause.
func TestFailingRenewalsLoseAtTheDeadlineAndNotBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			firstRenewal = leaseDuration / 3  // when the engine renews a lease
			retryDelay   = leaseDuration / 50 // its pause after a failed renewal
			retries      = int((trustedLease - firstRenewal) / retryDelay)
			wantAttempts = 1 + retries // the first renewal, and the retries that fit in before the loss
		)
		f := &fakeBackend{onRenew: func(context.Context, int) error { return errDown }}
		start := time.Now()
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		wantSame(t, "the time until the loss", lostAfter(t, h, start), trustedLease)
		wantError(t, "Err", h.Err(), errDown)
		wantSame(t, "attempts to renew", len(f.renewals(start)), wantAttempts)
	})
}

// One renewal succeeds, slowly, in the middle of an outage. The lock then lasts for trustedLease (the lease less a
// safety margin) from when that renewal was sent: neither from the failed attempts before it, nor from its reply.
func TestARenewalAfterFailuresCountsFromItsOwnSending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const successful = 5 // any attempt but the first
		var sent time.Time
		f := &fakeBackend{onRenew: func(_ context.Context, attempt int) error {
			if attempt != successful {
				return errDown
			}
			sent = time.Now()
			time.Sleep(time.Second)
			return nil
		}}
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		lostAfter(t, h, time.Now()) // This waits for the loss.
		if got := time.Since(sent); got != trustedLease {
			t.Errorf("lost %v after the successful renewal was sent, want %v", got, trustedLease)
		}
	})
}

// The first renewal takes a whole lease, and all others fail, so the lock is lost after trustedLease: the lease less
// a safety margin. The loss is final. When the slow renewal ends, neither the handle nor the server has the lock.
func TestALateSuccessDoesNotReviveALostHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replied := make(chan struct{})
		f := &fakeBackend{onRenew: func(_ context.Context, renewal int) error {
			if renewal == 1 {
				time.Sleep(leaseDuration) // It ignores its context, as a driver may.
				close(replied)
				return nil
			}
			return errDown
		}}
		start := time.Now()
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		wantSame(t, "the time until the loss", lostAfter(t, h, start), trustedLease)

		<-replied
		synctest.Wait()
		if h.Err() == nil {
			t.Error("the lost handle is valid again")
		}
		if f.held("a") {
			t.Error("the late renewal keeps a lock that nobody holds")
		}
	})
}

// If the lock has vanished from the server, as when an operator deletes it, the holder learns of that at its next
// renewal, and not only at the end of the lease.
func TestRejectedRenewalLosesTheHoldAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const firstRenewal = leaseDuration / 3 // when the engine renews a lease
		f := &fakeBackend{}
		start := time.Now()
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		f.deleteOnServer("a")
		wantSame(t, "the time until the loss", lostAfter(t, h, start), firstRenewal)
		wantError(t, "Release after the loss", h.Release(t.Context()), core.ErrLost)
	})
}

// A skewedClock is the system clock, with a wall clock that a test can move.
type skewedClock struct{ by atomic.Int64 }

func (s *skewedClock) clock() lease.Clock {
	return lease.Clock{Now: time.Now, Wall: func() time.Time { return time.Now().Add(time.Duration(s.by.Load())) }}
}

// defaultEngineOn returns an engine on f that reads this clock.
func (s *skewedClock) defaultEngineOn(t *testing.T, f *fakeBackend) *Engine {
	t.Helper()
	return f.engineAt(t, s.clock(), nil)
}

// shiftWallClock puts the wall clock ahead of the monotonic clock by d, or behind it if d is negative.
func (s *skewedClock) shiftWallClock(d time.Duration) { s.by.Store(int64(d)) }

// While a machine is suspended its monotonic clock stops, so on waking only the wall clock shows that a lease has run
// out. The very first call of Err then reports the loss, without waiting for a timer.
func TestAJumpOfTheWallClockAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock skewedClock
		f := &fakeBackend{}
		suspended := acquire(t, f.lock(clock.defaultEngineOn(t, f), "a"))
		onOtherMachine := acquire(t, f.lock(f.defaultEngine(t), "b"))

		clock.shiftWallClock(time.Hour) // far longer than the lease
		wantError(t, "the first Err after the suspend", suspended.Err(), core.ErrLost)
		wantSame(t, "Done is closed after that Err", doneIsClosed(suspended), true)
		wantSame(t, "Err on a machine whose clock did not jump", onOtherMachine.Err(), nil)
	})
}

// After a suspend of the machine, only the wall clock shows that leases have run out. A program that only waits on
// Done learns of the loss of each lock, at the latest when the next renewal is due.
func TestSchedulerDetectsAClockJump(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const firstRenewal = leaseDuration / 3 // when the engine renews a lease
		var clock skewedClock
		f := &fakeBackend{}
		e := clock.defaultEngineOn(t, f)
		start := time.Now()
		handles := []core.Handle{acquire(t, f.lock(e, "a")), acquire(t, f.lock(e, "b"))}

		clock.shiftWallClock(time.Hour) // far longer than the lease
		for _, h := range handles {
			if got := lostAfter(t, h, start); got > firstRenewal {
				t.Errorf("the loss of %s was reported after %v, want at most %v", h.Name(), got, firstRenewal)
			}
		}
	})
}

// Setting the wall clock back does not lengthen a lease. If renewals fail, the lock is still lost after trustedLease
// (the lease less a safety margin) by the monotonic clock.
func TestAJumpOfTheWallClockBackChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock skewedClock
		f := &fakeBackend{onRenew: func(context.Context, int) error { return errDown }}
		start := time.Now()
		h := acquire(t, f.lock(clock.defaultEngineOn(t, f), "a"))
		clock.shiftWallClock(-time.Hour)
		wantSame(t, "the time until the loss", lostAfter(t, h, start), trustedLease)
	})
}

// Locks that were acquired at the same time are renewed together, in one call of the backend, however many they are.
func TestNightlyTenThousandLeasesShareOneBatch(t *testing.T) {
	locktest.Nightly(t)
	synctest.Test(t, func(t *testing.T) {
		const locks = 10_000
		f := &fakeBackend{}
		e := f.defaultEngine(t)
		start := time.Now()
		handles := make([]core.Handle, locks)
		for i := range handles {
			handles[i] = acquire(t, f.lock(e, strconv.Itoa(i)))
		}

		time.Sleep(leaseDuration)
		f.mu.Lock()
		calls := slices.Clone(f.renewed)
		f.mu.Unlock()
		for i, call := range calls {
			if call.batch != locks {
				t.Errorf("call %d renewed %d leases, want all %d", i, call.batch, locks)
			}
		}
		// A renewal is due after each third of the lease, so the third one comes just as the sleep ends.
		if len(calls) != 2 && len(calls) != 3 {
			t.Errorf("%d calls in one lease, want 2 or 3", len(calls))
		}

		// The renewals keep all locks alive.
		const furtherLeases = 10
		time.Sleep(furtherLeases * leaseDuration)
		for i, h := range handles {
			if err := h.Err(); err != nil {
				t.Fatalf("lock %d: %v", i, err)
			}
		}
		// Only the two sleeps have taken time, so all locks were indeed acquired at one instant.
		wantSame(t, "the virtual time of the test", time.Since(start), (1+furtherLeases)*leaseDuration)
	})
}

// With MaxHold, a lock is lost after exactly that time although its renewals succeed. The error names the limit, and
// the lock is released at the server.
func TestMaxHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxHold = leaseDuration * 5 / 2 // needs renewals, and ends between two of them
		f := &fakeBackend{}
		e := f.engine(t, func(c *Config) { c.MaxHold = maxHold })
		start := time.Now()
		h := acquire(t, f.lock(e, "a"))
		wantSame(t, "the time until the loss", lostAfter(t, h, start), maxHold)
		if err := h.Err(); !strings.Contains(err.Error(), maxHold.String()) {
			t.Errorf("Err is %v, want it to mention %v", err, maxHold)
		}
		synctest.Wait()
		wantSame(t, "held at the server", f.held("a"), false)
	})
}

// The client relies on a lease of 10 s for trustedLease (about 9.9 s) from its request. If an overloaded server takes
// that long to grant the lock, the grant is useless: TryAcquire fails with ErrUnavailable, and releases it.
func TestLateGrantIsRejectedAndReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onClaim: succeedAfter(trustedLease)}
		_, err := f.lock(f.defaultEngine(t), "a").TryAcquire(t.Context())
		if !errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrNotAcquired) {
			t.Errorf("TryAcquire: %v, want ErrUnavailable and not ErrNotAcquired", err)
		}
		synctest.Wait()
		if f.held("a") {
			t.Error("the late grant was not released")
		}
	})
}

// The client relies on a lease of 10 s for trustedLease (about 9.9 s) from its request. If an overloaded server takes
// that long to grant the lock, the grant is useless. Acquire then asks again, until a grant arrives in time.
func TestAcquireAsksAgainAfterALateGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			lateGrants   = 3
			tooLate      = trustedLease
			justInTime   = trustedLease - time.Nanosecond
			longestPause = time.Second // of the engine, between a late grant and its next request
		)
		requests := 0
		f := &fakeBackend{onClaim: func(context.Context) error {
			requests++
			if requests <= lateGrants {
				time.Sleep(tooLate)
			} else {
				time.Sleep(justInTime)
			}
			return nil
		}}
		start := time.Now()
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		defer h.Release(t.Context())

		wantSame(t, "requests", requests, lateGrants+1)
		const least = lateGrants*tooLate + justInTime
		const most = least + lateGrants*longestPause
		if took := time.Since(start); took < least || took > most {
			t.Errorf("Acquire took %v, want %v to %v", took, least, most)
		}
	})
}

// A slow renewal that is overtaken by the release neither brings the lock back nor turns the release into a loss.
func TestAReleaseDuringARenewalIsFinal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			firstRenewal = leaseDuration / 3 // when the engine renews a lease
			renewalTakes = time.Second
		)
		f := &fakeBackend{onRenew: func(context.Context, int) error {
			time.Sleep(renewalTakes)
			return nil
		}}
		h := acquire(t, f.lock(f.defaultEngine(t), "a"))
		time.Sleep(firstRenewal + renewalTakes/2) // The renewal is in flight.
		if err := h.Release(t.Context()); err != nil {
			t.Fatal(err)
		}

		time.Sleep(leaseDuration)
		if f.held("a") {
			t.Error("a renewal brought a released lock back")
		}
		wantError(t, "Err", h.Err(), core.ErrReleased)
	})
}

// No renewal is sent for a lock that was released, or whose loss the backend has reported.
func TestEndedHoldsAreNotRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		e := f.defaultEngine(t)
		start := time.Now()
		lost := acquire(t, f.lock(e, "lost"))
		reportLoss := f.owners["lost"].lost // the callback that the engine has given to the backend
		released := acquire(t, f.lock(e, "released"))
		reportLoss(errDown)
		<-lost.Done()
		released.Release(t.Context())

		time.Sleep(10 * leaseDuration)
		if at := f.renewals(start); len(at) != 0 {
			t.Errorf("renewals were sent after %v, want none", at)
		}
	})
}

// If the lease ran out while the machine was suspended, which only the wall clock shows, Release returns ErrLost.
// So the program learns that its work was not protected.
func TestReleaseAfterAClockJumpIsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock skewedClock
		f := &fakeBackend{}
		h := acquire(t, f.lock(clock.defaultEngineOn(t, f), "a"))
		clock.shiftWallClock(time.Hour) // far longer than the lease
		wantError(t, "Release", h.Release(t.Context()), core.ErrLost)
	})
}

// Two locks that were acquired a moment apart are renewed in one call of the backend.
func TestLeasesThatAreDueCloseTogetherShareARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const gap = 20 * time.Millisecond // The engine sends a renewal up to 50 ms early, to batch it with another.
		f := &fakeBackend{}
		e := f.defaultEngine(t)
		start := time.Now()
		a := acquire(t, f.lock(e, "a"))
		defer a.Release(t.Context())
		time.Sleep(gap)
		b := acquire(t, f.lock(e, "b"))
		defer b.Release(t.Context())

		time.Sleep(leaseDuration / 2) // Each lock is due once in this time, after a third of its lease.
		if at := f.renewals(start); len(at) != 1 {
			t.Errorf("renewals were sent after %v, want one for both locks", at)
		}
	})
}

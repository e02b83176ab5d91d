package record_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

func TestRenewerReportsABrokenHoldWithoutWritingItsRecord(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "ab")
		if _, err := r.other.Break(t.Context(), core.KindSemaphore, "b"); err != nil {
			t.Fatal(err)
		}
		errs := record.EngineRenewer(r.own).Renew(t.Context(), claims)
		if errs[0] != nil || !errors.Is(errs[1], core.ErrLost) {
			t.Errorf("Renew returned %v", errs)
		}
		r.wantBatches(2)
	})
}

func TestRenewerKeepsAHoldThatAStaleReadLacks(t *testing.T) {
	onRenewalRig(t, func(_ *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "a")
		r.claim(r.other, "a")
		r.script("Read", renewalStep{stale: true})
		r.renew(claims)
	})
}

func TestRenewerCountsFromTheSwapThatSucceeded(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "a")
		r.claim(r.other, "a")
		r.script("Swap", renewalStep{delay: time.Second}, renewalStep{delay: time.Second})
		want := time.Now().Add(time.Second)
		if got := r.renew(claims)[0].From; !got.Equal(want) {
			t.Errorf("the lease counts from %v, want %v", got, want)
		}
	})
}

// Counted from the later call, the hold would outlast its lease in the store.
func TestRenewerCountsFromTheEarlierCallThatRenewed(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "a")
		r.script("Swap", renewalStep{delay: time.Second})
		want := time.Now()
		wait := r.meanwhile(func() { r.renew(claims) })
		defer wait()
		time.Sleep(time.Second / 2)
		if got := r.renew(claims)[0].From; !got.Equal(want) {
			t.Errorf("the lease counts from %v, want %v", got, want)
		}
	})
}

func TestRenewerFailsIfAClockJumpShortensTheLease(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "ab")
		r.records.SetClock(10 * time.Second)
		for _, err := range record.EngineRenewer(r.own).Renew(t.Context(), claims) {
			if err == nil || errors.Is(err, core.ErrLost) {
				t.Errorf("Renew returned %v, want a transient error", err)
			}
		}
	})
}

func TestRenewerEndsItsDiagnosisBeforeItReturns(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "a")
		var interrupted atomic.Bool
		r.diagnose = func(ctx context.Context) error {
			select {
			case <-ctx.Done():
				time.Sleep(time.Second)
				interrupted.Store(true)
			case <-time.After(time.Minute):
			}
			return errReset
		}
		r.script("Swap", renewalStep{delay: 13 * time.Second})
		r.renew(claims)
		if !interrupted.Load() {
			t.Error("the diagnosis was not interrupted, or still runs")
		}
	})
}

// A result without an error would extend a hold that the store has not renewed.
func TestRenewerReportsNothingIfTheDiagnosisFindsNothing(t *testing.T) {
	onRenewalRig(t, func(_ *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "a")
		r.script("Swap", renewalStep{delay: 13 * time.Second})
		r.renew(claims)
	})
}

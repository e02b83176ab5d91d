package record_test

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

func TestRenewerSendsNoBatchForOneRecord(t *testing.T) {
	onRenewalRig(t, func(_ *testing.T, r *renewalRig) {
		r.renew(r.claim(r.own, "aa"))
		r.wantBatches()
	})
}

func TestRenewerKeepsAFewSharedRecordsOutOfASlowBatch(t *testing.T) {
	for name, c := range map[string]struct {
		shared string
		slow   bool
		batch  int
	}{
		"few":   {"abcdefgh", true, 2},
		"many":  {"abcdefghi", true, 11},
		"quick": {"abcdefgh", false, 10},
	} {
		t.Run(name, func(t *testing.T) {
			onRenewalRig(t, func(_ *testing.T, r *renewalRig) {
				r.claim(r.other, c.shared)
				claims := r.claim(r.own, c.shared+"xy")
				if c.slow {
					r.seemSlow()
				}
				r.renew(claims)
				r.wantBatches(c.batch)
			})
		})
	}
}

func TestRenewerRetriesAFewConflictsAloneOnASlowStore(t *testing.T) {
	onRenewalRig(t, func(_ *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "abc")
		r.claim(r.other, "ab")
		r.script("SwapAll", renewalStep{delay: 3 * time.Second})
		r.renew(claims)
		r.wantBatches(3)
	})
}

func TestRenewerReportsSuccessesBeforeItRetriesConflicts(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "abc")
		r.claim(r.other, "bc")
		r.script("SwapAll", renewalStep{}, renewalStep{delay: time.Second})
		if after := r.renew(claims)[0].after; after != 0 {
			t.Errorf("the success was reported after %v", after)
		}
		r.wantBatches(3, 2)
	})
}

func TestRenewerDelaysNoReleaseWhileItReportsAWholeBatch(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "ab")
		record.EngineRenewer(r.own).RenewEach(t.Context(), claims, func(results ...driver.RenewResult) {
			began := time.Now()
			for _, result := range results {
				if err := claims[result.Index].Release(t.Context()); err != nil || time.Since(began) != 0 {
					t.Errorf("Release returned %v after %v", err, time.Since(began))
				}
			}
		})
	})
}

func TestRenewerJoinsAWriterWithoutWaitingForTheBatch(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "abc")
		r.script("Swap", renewalStep{delay: time.Millisecond})
		r.script("SwapAll", renewalStep{delay: time.Second})
		wait := r.meanwhile(func() { r.claim(r.own, "a") })
		defer wait()
		if got := r.renew(claims); got[0].after >= got[1].after {
			t.Errorf("the busy record was renewed after %v, and the batch after %v", got[0].after, got[1].after)
		}
	})
}

func TestRenewerRetriesAFailedBatchWithoutWaitingForAnotherCall(t *testing.T) {
	onRenewalRig(t, func(t *testing.T, r *renewalRig) {
		claims := r.claim(r.own, "abcd")
		r.script("SwapAll", renewalStep{delay: time.Second}, renewalStep{err: errReset})
		wait := r.meanwhile(func() { r.renew(claims[:2]) })
		defer wait()
		if after := r.renew(claims)[3].after; after != 0 {
			t.Errorf("the record of the failed batch was renewed after %v", after)
		}
	})
}

func TestRenewerSendsNoBatchThatAnEarlierCallHasMadeNeedless(t *testing.T) {
	onRenewalRig(t, func(_ *testing.T, r *renewalRig) {
		r.records.Terse = true // Renewals then begin with a read.
		claims := r.claim(r.own, "ab")
		r.script("SwapAll", renewalStep{delay: 9 * time.Second})
		wait := r.meanwhile(func() { r.renew(claims) })
		defer wait()
		time.Sleep(8 * time.Second) // The first call seems stuck, but succeeds during the read of the second.
		r.script("ReadAll", renewalStep{delay: 2 * time.Second})
		r.renew(claims)
		r.wantBatches(2)
	})
}

func TestRenewerTakesTheTimeFromTheReadOfABatch(t *testing.T) {
	onRenewalRig(t, func(_ *testing.T, r *renewalRig) {
		r.records.Terse = true // Renewals then begin with a read.
		claims := r.claim(r.own, "ab")
		time.Sleep(5 * time.Second)
		r.records.SetClock(5 * time.Second)
		r.renew(claims)
		r.wantBatches(2)
	})
}

// A conflict shows that the record is busy. The pauses for a late holder come once in each sixth of its lease.
func TestRenewerPausesForALateHolderAfterAConflictInABatch(t *testing.T) {
	var longest time.Duration
	for age := 13 * time.Second; age < 18*time.Second; age += time.Second / 4 {
		onRenewalRig(t, func(t *testing.T, r *renewalRig) {
			r.claim(r.other, "a")
			time.Sleep(10 * time.Second)
			leaving := r.claim(r.other, "a")[0]
			claims := r.claim(r.own, "ab")
			time.Sleep(age - 10*time.Second)
			r.renew(claims)
			if err := leaving.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			longest = max(longest, r.renew(claims)[0].after)
		})
	}
	if longest == 0 {
		t.Error("no renewal has paused")
	}
}

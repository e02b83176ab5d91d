package lease_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
)

func TestRejectedRenewalEndsTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := server{reply: func(int) error { return fmt.Errorf("%w: it was broken", core.ErrLost) }}
		sched := newScheduler(t, &s, nil)
		h := newHolder()
		sched.Add(h, time.Now(), leaseDuration)
		if cause := h.awaitLoss(t, leaseDuration/3); !errors.Is(cause, core.ErrLost) {
			t.Errorf("the cause is %q, want the server's reply", cause)
		}
		if !slices.Equal(s.renewed, []time.Duration{leaseDuration / 3}) {
			t.Errorf("renewals were sent after %v, want one", s.renewed)
		}
	})
}

// After a failure the retry follows soon, even if other leases are due later. After a success, a
// lease that is due earlier does not wait for the next renewal of this one.
func TestRenewalsAreSentInOrderOfDueTime(t *testing.T) {
	const soon = 200 * time.Millisecond
	for name, c := range map[string]struct {
		fails bool
		apart time.Duration // of the two leases
		want  []time.Duration
	}{
		"failures":  {true, time.Second / 2, []time.Duration{leaseDuration / 3, leaseDuration/3 + soon, leaseDuration/3 + 2*soon}},
		"successes": {false, 1600 * time.Millisecond, []time.Duration{leaseDuration / 3, leaseDuration/3 + 1600*time.Millisecond, 2 * (leaseDuration / 3)}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var s server
				if c.fails {
					s.reply = func(int) error { return errDown }
				}
				sched := newScheduler(t, &s, nil)
				sched.Add(newHolder(), time.Now(), leaseDuration)
				time.Sleep(c.apart)
				sched.Add(newHolder(), time.Now(), leaseDuration)
				synctest.Sleep(leaseDuration)
				if len(s.renewed) < 3 || !slices.Equal(s.renewed[:3], c.want) {
					t.Errorf("renewals were sent after %v, want %v first", s.renewed, c.want)
				}
			})
		})
	}
}

// The scheduler does not wait for renewals that hang, and limits their number.
func TestHungRenewalsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		var hung, most atomic.Int64
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Renew = func(_ context.Context, holders []lease.Holder) []error {
				most.Store(max(most.Load(), hung.Add(1)))
				time.Sleep(10 * leaseDuration)
				hung.Add(-1)
				return make([]error, len(holders))
			}
		})
		for range 20 {
			sched.Add(newHolder(), time.Now(), leaseDuration)
			time.Sleep(200 * time.Millisecond)
		}
		synctest.Sleep(leaseDuration)
		if n := most.Load(); n != 4 {
			t.Errorf("%d renewals were in flight, want 4", n)
		}
	})
}

// A recordingHolder records the results of its renewals.
type recordingHolder struct {
	*holder
	results chan error
}

func newRecordingHolder() recordingHolder { return recordingHolder{newHolder(), make(chan error, 100)} }

func (h recordingHolder) Renewed(_ time.Duration, err error) { h.results <- err }

// Each holder in a batch gets the result of its own renewal, whatever happened to the others.
func TestEachHolderGetsItsOwnResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var removed *lease.Entry
		var sched *lease.Scheduler
		all := []recordingHolder{newRecordingHolder(), newRecordingHolder(), newRecordingHolder(), newRecordingHolder()} // is removed, is lost, fails, succeeds
		replies := map[lease.Holder]error{all[1]: core.ErrLost, all[2]: errDown}
		var s server
		sched = newScheduler(t, &s, func(c *lease.Config) {
			c.Renew = func(_ context.Context, holders []lease.Holder) (errs []error) {
				sched.Remove(removed)
				for _, h := range holders {
					errs = append(errs, replies[h])
				}
				return errs
			}
		})
		for i, h := range all {
			if e := sched.Add(h, time.Now(), leaseDuration); i == 0 {
				removed = e
			}
		}
		synctest.Sleep(leaseDuration/3 + 1)
		for i, want := range []int{0, 0, 1, 1} {
			if len(all[i].results) != want || len(all[i].lost) != 1-want && i == 1 || i == 0 && len(all[i].lost) != 0 {
				t.Errorf("holder %d got %d calls of Renewed and %d of Lost", i, len(all[i].results), len(all[i].lost))
			}
		}
		if err := <-all[2].results; !errors.Is(err, errDown) {
			t.Errorf("the holder whose renewal failed got %v", err)
		}
		if err := <-all[3].results; err != nil {
			t.Errorf("the holder whose renewal succeeded got %v", err)
		}
	})
}

func TestMissingReplyIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		h := newRecordingHolder()
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Renew = func(context.Context, []lease.Holder) []error { return nil }
		})
		sched.Add(h, time.Now(), leaseDuration)
		if cause := h.awaitLoss(t, trustedLease); errors.Unwrap(cause) == nil {
			t.Errorf("the cause is %q, want the missing reply in it", cause)
		}
		if err := <-h.results; err == nil {
			t.Error("a renewal without a reply was reported as a success")
		}
	})
}

// A scheduler that has been idle for a long time renews new leases.
func TestIdleSchedulerRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		var renewals atomic.Int64
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Renew = func(_ context.Context, holders []lease.Holder) []error {
				renewals.Add(1)
				return make([]error, len(holders))
			}
		})
		for range 3 {
			h := newHolder()
			e := sched.Add(h, time.Now(), leaseDuration)
			before := renewals.Load()
			synctest.Sleep(leaseDuration)
			if renewals.Load() == before || len(h.lost) != 0 {
				t.Fatal("a lease was not renewed after an idle period")
			}
			sched.Remove(e)
			synctest.Sleep(2 * leaseDuration)
		}
	})
}

func TestCloseWaitsForRenewalsAndForNothingElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s server
		var over atomic.Bool
		sched := newScheduler(t, &s, func(c *lease.Config) {
			c.Renew = func(ctx context.Context, holders []lease.Holder) []error {
				<-ctx.Done()
				time.Sleep(time.Millisecond)
				over.Store(true)
				return make([]error, len(holders))
			}
		})
		sched.Add(newHolder(), time.Now(), leaseDuration)
		synctest.Sleep(leaseDuration/3 + time.Millisecond)
		began := time.Now()
		sched.Close()
		if !over.Load() {
			t.Error("a renewal is in flight after Close")
		}
		if took := time.Since(began); took != time.Millisecond {
			t.Errorf("Close took %v, and the renewal 1ms", took)
		}
	})
}

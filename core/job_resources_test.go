package core_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/internal/wait"
	"github.com/distlock/distlock-go/core/memory"
)

func delayEachMessage(d time.Duration) memory.Fault {
	return func(ctx context.Context, _ memory.Message) error { return driver.Sleep(ctx, d) }
}

// Reading and listing take 7 s here, which must not count against the time for writing the record.
func TestJobStartsAtOnceOnASlowServer(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.fault = delayEachMessage(550 * time.Millisecond)
		expectError(t, f.daily("a", core.JobOptions{Wait: -1}).Run(t.Context(), succeed), nil)
	})
}

func TestTheTimeLimitEndsWithAPanic(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.fault = delayEachMessage(100 * time.Millisecond) // The limit passes while the panic is recorded.
		defer func() {
			timedOut := slices.ContainsFunc(f.events, func(e core.Event) bool { return e.Type == core.EventJobTimedOut })
			if recover() == nil || timedOut {
				t.Errorf("want a panic and no timeout; the events are %v", f.events)
			}
		}()
		_ = f.daily("a", core.JobOptions{MaxTime: time.Minute}).Run(t.Context(), func(context.Context) error {
			time.Sleep(time.Minute - time.Millisecond)
			panic("bug")
		})
	})
}

// The clocks are set back between the starts, so the later ones come at 23:30, and wait for midnight.
func TestACancelledEarlyStartFreesItsPlaceAsAStandby(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	expectError(t, err, nil)
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2000-10-28T22:30:00Z")
		job := core.NewJob(f.host("a"), "report", core.Daily(berlin), &core.JobOptions{Standbys: 1})
		expectError(t, job.Run(t.Context(), succeed), nil)
		time.Sleep(24 * time.Hour)
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			expectError(t, job.Run(ctx, succeed), context.DeadlineExceeded)
			cancel()
		}
	})
}

func TestRetiringAListedJobTakesOneWrite(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		expectError(t, f.daily("a", core.JobOptions{}).Run(t.Context(), succeed), nil)
		var writes atomic.Int32
		f.fault = func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpWriteWord && m.Reply {
				writes.Add(1)
			}
			return nil
		}
		expectError(t, f.daily("b", core.JobOptions{}).Retire(t.Context()), nil)
		if n := writes.Load(); n != 1 {
			t.Errorf("%d writes", n)
		}
	})
}

// An outage is logged after a minute, which a single restart may not last.
func TestRestartsShareOneOutage(t *testing.T) {
	var r core.Restarter
	first := wait.Of(r.Context(t.Context())).Outage
	if first == nil || first != wait.Of(r.Context(t.Context())).Outage {
		t.Error("each restart measures the outage anew")
	}
}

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

// delayEachMessage makes each request and each reply take d, as on a slow network.
func delayEachMessage(d time.Duration) memory.Fault {
	return func(ctx context.Context, _ memory.Message) error { return driver.Sleep(ctx, d) }
}

// Before its first run, a new job reads its state, adds itself to the list of jobs, and records the start. On a slow
// server that takes longer than the usual limit for writes. The job still starts at its first try.
func TestJobStartsAtOnceOnASlowServer(t *testing.T) {
	const writeTimeout = 10 * time.Second     // that usual limit
	const roundTrip = 1100 * time.Millisecond // Ten requests take longer than writeTimeout.
	inFleet(t, func(t *testing.T, f *fleet) {
		f.fault = delayEachMessage(roundTrip / 2) // the request and the reply
		began := time.Now()
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{Wait: tryLockOnce}).Run(t.Context(), func(context.Context) error {
			if took := time.Since(began); took <= writeTimeout {
				t.Errorf("the start took only %v; this test needs more than %v", took, writeTimeout)
			}
			return nil
		}))
	})
}

// The function panics just before MaxTime, and the limit passes while a slow backend records the panic.
// The panic reaches the caller, and no timeout is reported.
func TestTheTimeLimitEndsWithAPanic(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		const limit = time.Minute
		f.fault = delayEachMessage(100 * time.Millisecond)
		defer func() {
			timedOut := slices.ContainsFunc(f.events, func(e core.Event) bool { return e.Type == core.EventJobTimedOut })
			if v := recover(); v == nil || timedOut {
				t.Errorf("the panic is %v, and the events are %v; want a panic and no timeout", v, f.events)
			}
		}()
		_ = f.dailyJobOn("a", core.JobOptions{MaxTime: limit}).Run(t.Context(), func(context.Context) error {
			time.Sleep(limit - time.Millisecond)
			panic("bug")
		})
	})
}

// When daylight saving time ends, a start 24 hours after one at 00:30 comes at 23:30, and waits for midnight. Standbys
// allows one such wait. A call that gives up frees the place, so the next call waits too, instead of returning ErrDone.
func TestACancelledEarlyStartFreesItsPlaceAsAStandby(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	expectNilError(t, err)
	inFleet(t, func(t *testing.T, f *fleet) {
		sleepUntil(t, "2000-10-29T00:30:00+02:00")
		job := core.NewJob(f.host("a"), "report", core.Daily(berlin), &core.JobOptions{Standbys: 1})
		expectNilError(t, job.Run(t.Context(), succeed))
		time.Sleep(24 * time.Hour)
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			expectError(t, job.Run(ctx, succeed), context.DeadlineExceeded)
			cancel()
		}
	})
}

// Retire is a single write for a job that has run, so a crash cannot leave it half done.
func TestRetiringAListedJobTakesOneWrite(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		expectNilError(t, f.dailyJobOn("a", core.JobOptions{}).Run(t.Context(), succeed))
		var writes atomic.Int32
		f.fault = func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpWriteWord && m.Reply {
				writes.Add(1)
			}
			return nil
		}
		expectNilError(t, f.dailyJobOn("b", core.JobOptions{}).Retire(t.Context()))
		if n := writes.Load(); n != 1 {
			t.Errorf("%d writes, want 1", n)
		}
	})
}

// The default log reports an outage once it has lasted a minute, which a single restart of a job may not.
// So all contexts of a Restarter carry the same record of when the outage began.
func TestRestartsShareOneOutage(t *testing.T) {
	var r core.Restarter
	first := wait.Of(r.Context(t.Context())).Outage
	second := wait.Of(r.Context(t.Context())).Outage
	if first == nil || first != second {
		t.Errorf("two restarts have the outages %p and %p, want the same one, and not nil", first, second)
	}
}

package core_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

func TestLogObserverLevels(t *testing.T) {
	for _, c := range []struct {
		event core.Event
		want  string
	}{
		{core.Event{Type: core.EventAcquired}, "DEBUG"},
		{core.Event{Type: core.EventReleased}, "DEBUG"},
		{core.Event{Type: core.EventWaiting, Err: core.ErrNotAcquired}, "DEBUG"},
		{core.Event{Type: core.EventWaiting, Err: core.ErrUnavailable}, "WARN"},
		{core.Event{Type: core.EventReleased, Err: context.Canceled}, "WARN"},
		{core.Event{Type: core.EventRecovered}, "WARN"},
		{core.Event{Type: core.EventJobStarted}, "INFO"},
		{core.Event{Type: core.EventJobSkipped, Err: core.ErrDone}, "DEBUG"},
		{core.Event{Type: core.EventJobSkipped, Err: errors.Join(core.ErrDone, core.ErrNotDue)}, "WARN"},
		{core.Event{Type: core.EventJobSkipped, Err: errors.Join(core.ErrDone, core.ErrOtherCommand)}, "WARN"},
		{core.Event{Type: core.EventJobSkipped, Err: errors.Join(core.ErrDone, core.ErrOvertaken)}, "WARN"},
		{core.Event{Type: core.EventJobGivenUp}, "ERROR"},
		{core.Event{Type: core.EventJobSkipped, Err: core.ErrNoAttemptsLeft}, "WARN"},
		{core.Event{Type: core.EventJobFailed, Slot: midnight, Attempt: 2}, `ERROR msg="distlock: job_failed" backend="" slot=` + midnight.Format("2006-01-02T15:04:05.000Z07:00") + " attempt=2"},
		{core.Event{Type: core.EventLost, Err: core.ErrUnavailable}, "ERROR"},
	} {
		var out strings.Builder
		logger := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
		core.LogObserver(logger).Observe(t.Context(), c.event)
		if !strings.Contains(out.String(), "level="+c.want) {
			t.Errorf("%+v was logged as %s, want level %s", c.event, &out, c.want)
		}
	}
}

func TestMultiObserverSurvivesNilAndPanic(t *testing.T) {
	var calls []string
	core.MultiObserver(
		nil,
		core.ObserverFunc(func(context.Context, core.Event) { calls = append(calls, "first"); panic("bug") }),
		core.ObserverFunc(func(context.Context, core.Event) { calls = append(calls, "second") }),
	).Observe(t.Context(), core.Event{})
	if got := strings.Join(calls, " "); got != "first second" {
		t.Errorf("the calls were %q", got)
	}
}

// A job begins with a read of its value, which waits through an outage.
func TestJobReportsItsWaitForTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		p := open(t, &memory.Options{
			Observer: core.LogObserver(slog.New(slog.NewTextHandler(&out, nil))),
			Fault:    func(context.Context, memory.Message) error { return errors.New("connection refused") },
		})
		err := core.NewJob(p, "report", core.Daily(nil), &core.JobOptions{Wait: time.Minute}).Run(t.Context(), nil)
		if !errors.Is(err, core.ErrUnavailable) || strings.Count(out.String(), "distlock: waiting") != 1 {
			t.Errorf("Run returned %v, and the log is:\n%s", err, &out)
		}
	})
}

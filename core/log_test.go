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

// LogObserver logs routine events quietly, signs of trouble as warnings, and failed work or a lost lock as errors.
func TestLogObserverLevels(t *testing.T) {
	slotText := midnight.Format("2006-01-02T15:04:05.000Z07:00") // as slog writes a time
	for _, c := range []struct {
		event core.Event
		want  string // the level, and any text that must follow it
	}{
		// Routine, such as a wait for a holder, or a job that another host has done.
		{event: core.Event{Type: core.EventAcquired}, want: "DEBUG"},
		{event: core.Event{Type: core.EventReleased}, want: "DEBUG"},
		{event: core.Event{Type: core.EventWaiting, Err: core.ErrNotAcquired}, want: "DEBUG"},
		{event: core.Event{Type: core.EventJobSkipped, Err: core.ErrDone}, want: "DEBUG"},
		{event: core.Event{Type: core.EventJobStarted}, want: "INFO"},

		// Trouble with the backend: a wait for it, a release that was not confirmed, and the end of a problem.
		{event: core.Event{Type: core.EventWaiting, Err: core.ErrUnavailable}, want: "WARN"},
		{event: core.Event{Type: core.EventReleased, Err: context.Canceled}, want: "WARN"},
		{event: core.Event{Type: core.EventRecovered}, want: "WARN"},

		// A job is skipped for an unusual reason, which an operator should look at.
		{event: core.Event{Type: core.EventJobSkipped, Err: errors.Join(core.ErrDone, core.ErrNotDue)}, want: "WARN"},
		{event: core.Event{Type: core.EventJobSkipped, Err: errors.Join(core.ErrDone, core.ErrOtherCommand)}, want: "WARN"},
		{event: core.Event{Type: core.EventJobSkipped, Err: errors.Join(core.ErrDone, core.ErrOvertaken)}, want: "WARN"},
		{event: core.Event{Type: core.EventJobSkipped, Err: core.ErrNoAttemptsLeft}, want: "WARN"},

		// Failed work, and a lost lock.
		{event: core.Event{Type: core.EventJobGivenUp}, want: "ERROR"},
		{
			event: core.Event{Type: core.EventJobFailed, Slot: midnight, Attempt: 2},
			want:  `ERROR msg="distlock: job_failed" backend="" slot=` + slotText + " attempt=2",
		},
		{event: core.Event{Type: core.EventLost, Err: core.ErrUnavailable}, want: "ERROR"},
	} {
		var out strings.Builder
		logger := slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))
		core.LogObserver(logger).Observe(t.Context(), c.event)
		if !strings.Contains(out.String(), "level="+c.want) {
			t.Errorf("%+v was logged as %s, want level %s", c.event, &out, c.want)
		}
	}
}

// MultiObserver calls its observers in order. Neither a nil observer nor one that panics keeps the event from the others.
func TestMultiObserverSurvivesNilAndPanic(t *testing.T) {
	var calls []string
	core.MultiObserver(
		nil,
		core.ObserverFunc(func(context.Context, core.Event) {
			calls = append(calls, "first")
			panic("bug")
		}),
		core.ObserverFunc(func(context.Context, core.Event) { calls = append(calls, "second") }),
	).Observe(t.Context(), core.Event{})
	if got, want := strings.Join(calls, " "), "first second"; got != want {
		t.Errorf("the calls were %q, want %q", got, want)
	}
}

// A job that starts during an outage waits in its first read, before it asks for the lock. The observer hears of that wait, once.
func TestJobReportsItsWaitForTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		p := open(t, &memory.Options{
			Observer: core.LogObserver(slog.New(slog.NewTextHandler(&out, nil))),
			Fault:    func(context.Context, memory.Message) error { return errors.New("connection refused") },
		})
		err := core.NewJob(p, "report", core.Daily(time.UTC), &core.JobOptions{Wait: time.Minute}).Run(t.Context(), panicIfCalled)
		if !errors.Is(err, core.ErrUnavailable) || strings.Count(out.String(), "distlock: waiting") != 1 {
			t.Errorf("Run returned %v; want ErrUnavailable, and one waiting line in the log:\n%s", err, &out)
		}
	})
}

package core_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// manyRestarts is the number of restarts at which expectRestarts stops counting.
const manyRestarts = 10

// restartsByScheduler has a number of restarts for each scheduler. One that is left out never restarts.
type restartsByScheduler map[string]int

// expectRestarts checks how often the Restarter of each of distlock's four schedulers starts a job again, if each start
// ends with result. An earlier day's start has returned earlier. The check is made for two days, which count separately.
// The pauses must double from a second up to MaxPause.
func expectRestarts(t *testing.T, earlier error, result core.StartResult, want restartsByScheduler) {
	t.Helper()
	const noLimit = -1
	for scheduler, r := range map[string]*core.Restarter{
		"loop":   {AfterLoss: true, AfterOutage: true, AfterMistake: true, MistakeRetries: noLimit, MaxPause: 32 * time.Second},
		"robfig": {AfterLoss: true, AfterMistake: true},
		"gocron": {AfterLoss: true, AfterOutage: true, AfterMistake: true, MistakeRetries: 3, AfterBusy: true},
		"tool":   {AfterStandbyLimit: true, MaxPause: 30 * time.Second},
	} {
		r.Next(core.StartResult{Err: earlier})
		for day := range 2 {
			result.Slot = midnight.AddDate(0, 0, day)
			got := 0
			for ; got < manyRestarts; got++ {
				pause, again := r.Next(result)
				if !again {
					break
				}
				most := min(time.Second<<got, max(r.MaxPause, time.Second))
				least := most * 3 / 4 // Jitter takes off up to a quarter.
				if pause < least || pause > most {
					t.Errorf("%s, after %+v: pause %d is %v, want %v to %v", scheduler, result, got, pause, least, most)
				}
			}
			if got != want[scheduler] {
				t.Errorf("%s, after %+v: %d restarts, want %d", scheduler, result, got, want[scheduler])
			}
		}
	}
}

// If the backend or another host has kept a job from being done, exactly those schedulers start it again whose Restarter
// has the field for that reason. They do so for as long as the reason lasts.
func TestRestarterDecides(t *testing.T) {
	var (
		withAfterLoss         = restartsByScheduler{"loop": manyRestarts, "robfig": manyRestarts, "gocron": manyRestarts}
		withAfterOutage       = restartsByScheduler{"loop": manyRestarts, "gocron": manyRestarts}
		withAfterBusy         = restartsByScheduler{"gocron": manyRestarts}
		withAfterStandbyLimit = restartsByScheduler{"tool": manyRestarts}
	)
	for name, test := range map[string]struct {
		result core.StartResult
		want   restartsByScheduler
	}{
		"lock lost in the run":     {result: core.StartResult{Ran: true, HoldErr: core.ErrLost}, want: withAfterLoss},
		"lock lost before the run": {result: core.StartResult{Err: core.ErrLost}, want: withAfterOutage},
		"outage":                   {result: core.StartResult{Err: core.ErrUnavailable}, want: withAfterOutage},
		"runs elsewhere":           {result: core.StartResult{Err: core.ErrNotAcquired}, want: withAfterBusy},
		"retry delay":              {result: core.StartResult{Err: new(core.RetryDelayError)}, want: withAfterBusy},
		"retry pending":            {result: core.StartResult{Ran: true, RetryPending: true}, want: withAfterBusy},
		"enough standbys":          {result: core.StartResult{Err: new(core.StandbyError)}, want: withAfterStandbyLimit},
	} {
		t.Run(name, func(t *testing.T) { expectRestarts(t, nil, test.result, test.want) })
	}
}

// No scheduler starts a job again if its function has returned under the lock, nothing is left to do, or the program is ending.
func TestRestarterLeavesFinalResultsAlone(t *testing.T) {
	closed := fmt.Errorf("%w: %w", core.ErrLost, core.ErrClosed) // Closing a provider ends its holds.
	for name, result := range map[string]core.StartResult{
		"success":            {Ran: true, HoldErr: core.ErrReleased},
		"the function fails": {Ran: true, Err: core.ErrUnavailable, HoldErr: core.ErrReleased},
		"closed in the run":  {Ran: true, HoldErr: closed},
		"closed before":      {Err: closed},
		"done":               {Err: core.ErrDone},
		"paused":             {Err: core.ErrPaused},
		"overtaken":          {Err: core.ErrOvertaken},
		"no attempts":        {Err: core.ErrNoAttemptsLeft},
		"cancelled":          {Err: context.Canceled},
	} {
		t.Run(name, func(t *testing.T) { expectRestarts(t, nil, result, restartsByScheduler{}) })
	}
}

// A refused login is retried only if the backend has answered an earlier start. A scheduler with AfterMistake then
// restarts once, and MistakeRetries times more: that field is 0 for robfig, 3 for gocron, and unlimited for a loop.
func TestRestarterRetriesALoginThatHasWorked(t *testing.T) {
	refused := core.StartResult{Err: &core.BackendError{Class: core.Denied, Err: errors.New("wrong password")}}
	for _, earlierAnswer := range []error{core.ErrDone, core.ErrNotAcquired} {
		expectRestarts(t, earlierAnswer, refused, restartsByScheduler{"loop": manyRestarts, "robfig": 1, "gocron": 1 + 3})
	}

	neverAnswered := core.ErrUnavailable
	expectRestarts(t, neverAnswered, refused, restartsByScheduler{})
}

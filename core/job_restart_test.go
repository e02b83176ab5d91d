package core_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// For each result of a start, the test counts how often each scheduler's Restarter starts the job again if the result stays
// the same. The pauses double from a second up to MaxPause, and the counts begin anew for the next day.
func TestRestarterDecides(t *testing.T) {
	// The settings of distlock's four schedulers, as in the comment of Restarter.
	const noLimit, gocronRetries = -1, 3
	newRestarters := func() map[string]*core.Restarter {
		return map[string]*core.Restarter{
			"loop":   {AfterLoss: true, AfterOutage: true, AfterMistake: true, MistakeRetries: noLimit, MaxPause: 32 * time.Second},
			"robfig": {AfterLoss: true, AfterMistake: true},
			"gocron": {AfterLoss: true, AfterOutage: true, AfterMistake: true, MistakeRetries: gocronRetries, AfterBusy: true},
			"tool":   {AfterStandbyLimit: true, MaxPause: 30 * time.Second},
		}
	}

	const always = 10            // The test stops counting here.
	type restarts map[string]int // by scheduler; one that is left out never restarts
	var (
		afterLoss         = restarts{"loop": always, "robfig": always, "gocron": always}
		afterOutage       = restarts{"loop": always, "gocron": always}
		afterBusy         = restarts{"gocron": always}
		afterStandbyLimit = restarts{"tool": always}
		afterMistake      = restarts{"loop": always, "robfig": 1, "gocron": 1 + gocronRetries} // one restart, and MistakeRetries more
	)
	denied := &core.BackendError{Class: core.Denied, Err: errors.New("wrong password")}
	closed := fmt.Errorf("%w: %w", core.ErrLost, core.ErrClosed)
	tests := []struct {
		name    string
		earlier error // the result of a start for an earlier day
		result  core.StartResult
		want    restarts
	}{
		{name: "success", result: core.StartResult{Ran: true, HoldErr: core.ErrReleased}},
		{name: "the function fails", result: core.StartResult{Ran: true, Err: core.ErrUnavailable, HoldErr: core.ErrReleased}},
		{name: "the lock is lost", result: core.StartResult{Ran: true, HoldErr: core.ErrLost}, want: afterLoss},
		{name: "closed in the run", result: core.StartResult{Ran: true, HoldErr: closed}},
		{name: "closed before", result: core.StartResult{Err: closed}},
		{name: "lost before the run", result: core.StartResult{Err: core.ErrLost}, want: afterOutage},
		{name: "done", result: core.StartResult{Err: core.ErrDone}},
		{name: "paused", result: core.StartResult{Err: core.ErrPaused}},
		{name: "overtaken", result: core.StartResult{Err: core.ErrOvertaken}},
		{name: "no attempts", result: core.StartResult{Err: core.ErrNoAttemptsLeft}},
		{name: "cancelled", result: core.StartResult{Err: context.Canceled}},
		{name: "outage", result: core.StartResult{Err: core.ErrUnavailable}, want: afterOutage},
		{name: "runs elsewhere", result: core.StartResult{Err: core.ErrNotAcquired}, want: afterBusy},
		{name: "retry delay", result: core.StartResult{Err: new(core.RetryDelayError)}, want: afterBusy},
		{name: "retry pending", result: core.StartResult{Ran: true, RetryPending: true}, want: afterBusy},
		{name: "enough standbys", result: core.StartResult{Err: new(core.StandbyError)}, want: afterStandbyLimit},
		// A refused login is retried only if the backend has answered before.
		{name: "mistake, never reached", earlier: core.ErrUnavailable, result: core.StartResult{Err: denied}},
		{name: "mistake, done before", earlier: core.ErrDone, result: core.StartResult{Err: denied}, want: afterMistake},
		{name: "mistake, held before", earlier: core.ErrNotAcquired, result: core.StartResult{Err: denied}, want: afterMistake},
	}
	for _, test := range tests {
		for scheduler, r := range newRestarters() {
			r.Next(core.StartResult{Err: test.earlier})
			for day := range 2 {
				test.result.Slot = midnight.AddDate(0, 0, day)
				got := 0
				for ; got < always; got++ {
					pause, again := r.Next(test.result)
					if !again {
						break
					}
					most := min(time.Second<<got, max(r.MaxPause, time.Second))
					least := most * 3 / 4 // Jitter takes off up to a quarter.
					if pause < least || pause > most {
						t.Errorf("%s, %s: pause %d is %v, want %v to %v", test.name, scheduler, got, pause, least, most)
					}
				}
				if want := test.want[scheduler]; got != want {
					t.Errorf("%s, %s: %d restarts, want %d", test.name, scheduler, got, want)
				}
			}
		}
	}
}

package core_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// schedulers returns the four columns of the table in the comment of Restarter.
func schedulers() [4]*core.Restarter {
	return [4]*core.Restarter{
		{AfterLoss: true, AfterOutage: true, AfterMistake: true, MistakeRetries: -1, MaxPause: 32 * time.Second},
		{AfterLoss: true, AfterMistake: true},
		{AfterLoss: true, AfterOutage: true, AfterMistake: true, MistakeRetries: 3, AfterBusy: true},
		{AfterStandbyLimit: true, MaxPause: 30 * time.Second},
	}
}

func TestRestarterDecides(t *testing.T) {
	const always = 10
	denied := &core.BackendError{Class: core.Denied, Err: errors.New("wrong password")}
	closed := fmt.Errorf("%w: %w", core.ErrLost, core.ErrClosed)
	tests := []struct {
		name    string
		earlier error // the result of a start for an earlier slot
		result  core.StartResult
		want    [4]int // how often each scheduler restarts if each start has that result
	}{
		{name: "success", result: core.StartResult{Ran: true, HoldErr: core.ErrReleased}},
		{name: "the function fails", result: core.StartResult{Ran: true, Err: core.ErrUnavailable, HoldErr: core.ErrReleased}},
		{name: "the lock is lost", result: core.StartResult{Ran: true, HoldErr: core.ErrLost}, want: [4]int{always, always, always, 0}},
		{name: "closed in the run", result: core.StartResult{Ran: true, HoldErr: closed}},
		{name: "closed before", result: core.StartResult{Err: closed}},
		{name: "lost before the run", result: core.StartResult{Err: core.ErrLost}, want: [4]int{always, 0, always, 0}},
		{name: "done", result: core.StartResult{Err: core.ErrDone}},
		{name: "paused", result: core.StartResult{Err: core.ErrPaused}},
		{name: "overtaken", result: core.StartResult{Err: core.ErrOvertaken}},
		{name: "no attempts", result: core.StartResult{Err: core.ErrNoAttemptsLeft}},
		{name: "cancelled", result: core.StartResult{Err: context.Canceled}},
		{name: "outage", result: core.StartResult{Err: core.ErrUnavailable}, want: [4]int{always, 0, always, 0}},
		{name: "runs elsewhere", result: core.StartResult{Err: core.ErrNotAcquired}, want: [4]int{0, 0, always, 0}},
		{name: "retry delay", result: core.StartResult{Err: new(core.RetryDelayError)}, want: [4]int{0, 0, always, 0}},
		{name: "retry pending", result: core.StartResult{Ran: true, RetryPending: true}, want: [4]int{0, 0, always, 0}},
		{name: "enough standbys", result: core.StartResult{Err: new(core.StandbyError)}, want: [4]int{0, 0, 0, always}},
		{name: "mistake, never reached", earlier: core.ErrUnavailable, result: core.StartResult{Err: denied}},
		{name: "mistake, done before", earlier: core.ErrDone, result: core.StartResult{Err: denied}, want: [4]int{always, 1, 4, 0}},
		{name: "mistake, held before", earlier: core.ErrNotAcquired, result: core.StartResult{Err: denied}, want: [4]int{always, 1, 4, 0}},
	}
	for _, test := range tests {
		for i, r := range schedulers() {
			r.Next(core.StartResult{Err: test.earlier})
			for day := range 2 { // Each slot has its own counts.
				test.result.Slot = midnight.AddDate(0, 0, day)
				restarts := 0
				for ; restarts < always; restarts++ {
					pause, again := r.Next(test.result)
					if !again {
						break
					}
					if most := min(time.Second<<restarts, max(r.MaxPause, time.Second)); pause > most || pause < most*3/4 {
						t.Errorf("%s, scheduler %d: pause %d is %v", test.name, i, restarts, pause)
					}
				}
				if restarts != test.want[i] {
					t.Errorf("%s, scheduler %d: %d restarts, want %d", test.name, i, restarts, test.want[i])
				}
			}
		}
	}
}

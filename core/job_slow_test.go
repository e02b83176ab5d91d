package core_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
)

// Each reply takes three seconds, as from an overloaded server. An hourly job still succeeds each time,
// and has every run in its history.
func TestJobRunsWhileRepliesAreLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &memory.Options{Fault: func(ctx context.Context, m memory.Message) error {
			if m.Reply {
				return driver.Sleep(ctx, 3*time.Second)
			}
			return nil
		}})
		job := core.NewJob(p, "report", dueEvery(time.Hour), nil)
		const hours = 3
		for range hours {
			if err := job.Run(t.Context(), succeedAtOnce); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Hour)
		}
		if runs, err := job.History(t.Context()); len(runs) != hours {
			t.Errorf("the history has %d runs (%v), want %d", len(runs), err, hours)
		}
	})
}

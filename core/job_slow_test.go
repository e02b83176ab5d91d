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

func TestJobRunsWhileRepliesAreLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &memory.Options{Fault: func(ctx context.Context, m memory.Message) error {
			if m.Reply {
				return driver.Sleep(ctx, 3*time.Second)
			}
			return nil
		}})
		job := core.NewJob(p, "report", dueEvery(time.Hour), nil)
		for range 3 {
			if err := job.Run(t.Context(), succeedAtOnce); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Hour)
		}
		if runs, err := job.History(t.Context()); len(runs) != 3 {
			t.Errorf("the history has %d runs: %v", len(runs), err)
		}
	})
}

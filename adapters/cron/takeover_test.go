package cronlock_test

import (
	"context"
	"errors"
	"io/fs"
	"log"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"

	cronlock "github.com/distlock/distlock-go/adapters/cron"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
)

// The only replica of an hourly job of ten minutes is down for two minutes.
func TestASchedulerThatStartsTakesOver(t *testing.T) {
	for name, test := range map[string]struct {
		stopAt, catchUp time.Duration
		want            int32
	}{
		"during the run":    {123 * time.Minute, 0, 2},
		"after the run":     {135 * time.Minute, time.Hour, 2},
		"over the due time": {119 * time.Minute, 0, 1},
		"with CatchUp":      {119 * time.Minute, time.Hour, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := memory.New(nil)
			defer p.Close()
			var finished atomic.Int32
			for _, life := range []time.Duration{test.stopAt, 30 * time.Minute} {
				ctx, cancel := context.WithCancel(t.Context())
				c := cron.New(cron.WithLocation(time.UTC))
				_, err := cronlock.AddJob(ctx, c, p, "report", "@hourly", func(ctx context.Context) error {
					err := driver.Sleep(ctx, 10*time.Minute)
					if err == nil {
						finished.Add(1)
					}
					return err
				}, &cronlock.Options{CatchUp: test.catchUp, OnError: func(error) {}})
				c.Start()
				if time.Sleep(life); err != nil || len(c.Entries()) != 1 {
					t.Errorf("%s: %d entries, %v", name, len(c.Entries()), err)
				}
				cancel()
				<-c.Stop().Done()
				time.Sleep(2 * time.Minute)
			}
			if finished.Load() != test.want {
				t.Errorf("%s: %d runs have finished, want %d", name, finished.Load(), test.want)
			}
		})
	}
}

// The backend fails for ten minutes, over the due time or during the run.
func TestTheOnlyReplicaOutlastsItsBackend(t *testing.T) {
	for _, failure := range []error{errors.New("unreachable"), fs.ErrPermission} {
		for _, from := range []time.Duration{55 * time.Minute, 65 * time.Minute} {
			synctest.Test(t, func(t *testing.T) {
				begin := time.Now().Add(from)
				p, _ := memory.New(&memory.Options{Lease: time.Minute, Fault: func(context.Context, memory.Message) error {
					if since := time.Since(begin); since > 0 && since < 10*time.Minute {
						return failure
					}
					return nil
				}})
				defer p.Close()
				var finished, reported atomic.Int32
				c := cron.New(cron.WithLocation(time.UTC))
				_, err := cronlock.AddJob(t.Context(), c, p, "report", "@hourly", func(ctx context.Context) error {
					err := driver.Sleep(ctx, 10*time.Minute)
					if err == nil {
						finished.Add(1)
					}
					return err
				}, &cronlock.Options{OnError: func(error) { reported.Add(1) }})
				c.Start()
				time.Sleep(110 * time.Minute)
				<-c.Stop().Done()
				if err != nil || finished.Load() != 1 || reported.Load() > 1 {
					t.Errorf("%v after %v: %d runs have finished, with %d errors; %v", failure, from, finished.Load(), reported.Load(), err)
				}
			})
		}
	}
}

func TestWrongLoginIsLoggedBeforeTheFirstDueTime(t *testing.T) {
	var logged strings.Builder
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	synctest.Test(t, func(t *testing.T) {
		locks, err := memory.New(&memory.Options{Fault: func(context.Context, memory.Message) error { return fs.ErrPermission }})
		if err != nil {
			t.Fatal(err)
		}
		defer locks.Close()
		c := cron.New()
		if _, err := cronlock.AddJob(t.Context(), c, locks, "report", "@monthly", func(context.Context) error { return nil }, nil); err != nil {
			t.Fatal(err)
		}
		c.Start()
		time.Sleep(time.Second)
		<-c.Stop().Done()
	})
	if !strings.Contains(logged.String(), "permission denied") {
		t.Errorf("logged %q", &logged)
	}
}

package cronlock_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/robfig/cron/v3"

	cronlock "github.com/distlock/distlock-go/adapters/cron"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// startHosts starts three schedulers in Berlin, a second apart, that share one job.
func startHosts(t *testing.T, spec string, fn func(context.Context) error, opts *cronlock.Options) (status func() core.JobStatus) {
	t.Helper()
	berlin, _ := time.LoadLocation("Europe/Berlin")
	server := memory.NewServer()
	for range 3 {
		p, err := memory.New(&memory.Options{Server: server})
		if err != nil {
			t.Fatal(err)
		}
		c := cron.New(cron.WithLocation(berlin), cron.WithChain(cron.Recover(cron.DiscardLogger)))
		c.Start()
		t.Cleanup(func() {
			<-c.Stop().Done()
			p.Close()
		})
		if _, err := cronlock.AddJob(t.Context(), c, p, "report", spec, fn, opts); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		status = func() core.JobStatus {
			s, err := core.NewJob(p, "report", nil, nil).Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return s
		}
	}
	return status
}

// In 2000 the clocks in Berlin changed on March 26 and October 29.
func TestPromiseToRunEachDueTimeOnce(t *testing.T) {
	for _, test := range []struct{ spec, from, want string }{
		{"30 2 * * *", "2000-03-25", "25 01:30, 26 01:00, 27 00:30"},
		{"30 2 * * *", "2000-10-28", "28 00:30, 29 00:30, 30 01:30"},
		{"30 1-3 26 * *", "2000-03-25", "26 00:30, 26 01:00, 26 01:30"},
		{"30 1-3 29 * *", "2000-10-28", "28 23:30, 29 00:30, 29 02:30"},
		{"*/30 2 26,27 * *", "2000-03-25", "27 00:00, 27 00:30"},
		{"*/30 2 29 * *", "2000-10-28", "29 00:00, 29 00:30, 29 01:00, 29 01:30"},
		{"CRON_TZ=Asia/Tokyo 0 12 * * *", "2000-03-25", "25 03:00, 26 03:00, 27 03:00"},
		{"@every 24h", "2000-03-25", "25 23:00, 26 22:00, 27 22:00"},
	} {
		synctest.Test(t, func(t *testing.T) {
			from, _ := time.Parse(time.DateOnly, test.from)
			time.Sleep(time.Until(from))
			ran := make(chan string, 100)
			startHosts(t, test.spec, func(context.Context) error {
				ran <- time.Now().UTC().Format("02 15:04")
				time.Sleep(time.Minute)
				return nil
			}, &cronlock.Options{OnError: func(err error) { t.Error(err) }})
			time.Sleep(72 * time.Hour)
			var got []string
			for len(ran) > 0 {
				got = append(got, <-ran)
			}
			if strings.Join(got, ", ") != test.want {
				t.Errorf("%s ran at %q UTC, want %s", test.spec, got, test.want)
			}
		})
	}
}

func TestFailuresAreRetriedAndReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errFull := errors.New("disk full")
		var failed, refused atomic.Int32
		startHosts(t, "@hourly", func(context.Context) error { return errFull }, &cronlock.Options{Attempts: 2, OnError: func(err error) {
			switch {
			case errors.Is(err, errFull):
				failed.Add(1)
			case errors.Is(err, core.ErrNoAttemptsLeft):
				refused.Add(1)
			}
		}})
		time.Sleep(time.Hour)
		if failed.Load() != 2 || refused.Load() != 1 {
			t.Errorf("%d runs failed and %d were refused, want 2 and 1", failed.Load(), refused.Load())
		}
	})
}

// The first two attempts hang until their time limit. No host reports an error if the job is done in the end.
func TestTimeLimitDelayAndGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int32
		status := startHosts(t, "@hourly", func(ctx context.Context) error {
			if started.Add(1) < 3 {
				<-ctx.Done()
			}
			return ctx.Err()
		}, &cronlock.Options{MaxTime: 10 * time.Minute, RetryDelay: 5 * time.Minute, Grace: 20 * time.Minute, OnError: func(err error) { t.Error(err) }})
		time.Sleep(110 * time.Minute)
		s := status()
		if run := s.LastRun; !s.Healthy() || run.Attempt != 3 || run.Start.Sub(run.Slot) != 30*time.Minute || s.OverdueAt.Sub(run.Slot) != 80*time.Minute {
			t.Errorf("%+v, %+v", s, run)
		}
	})
}

func TestPanicIsNotTakenOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started, refused atomic.Int32
		status := startHosts(t, "@hourly", func(context.Context) error {
			started.Add(1)
			panic("a bug")
		}, &cronlock.Options{OnError: func(err error) {
			if errors.Is(err, core.ErrNoAttemptsLeft) {
				refused.Add(1)
			}
		}})
		time.Sleep(90 * time.Minute)
		if run := status().LastRun; started.Load() != 1 || refused.Load() != 2 || run.Error != "panic: a bug" {
			t.Errorf("%d runs, %d refusals: %+v", started.Load(), refused.Load(), run)
		}
	})
}

func TestInvalidSchedules(t *testing.T) {
	for _, spec := range []string{"", "61 * * * *", "@every 7m", "0 0 30 2 *", "TZ=UTC"} {
		c := cron.New()
		if _, err := cronlock.AddJob(t.Context(), c, nil, "report", spec, nil, nil); !errors.Is(err, core.ErrInvalid) || len(c.Entries()) > 0 {
			t.Errorf("%q: %v", spec, err)
		}
	}
}

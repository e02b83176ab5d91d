package record_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

func minutelyJob(p core.LockProvider, name string) *core.Job {
	return core.NewJob(p, name, core.Every(time.Minute, time.UTC), nil)
}

// runNextSlot runs a job whose function takes d, and returns how much longer the call took.
func runNextSlot(t *testing.T, job *core.Job, d time.Duration) (overhead time.Duration) {
	t.Helper()
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
	began := time.Now()
	if err := job.Run(t.Context(), func(context.Context) error { time.Sleep(d); return nil }); err != nil {
		t.Fatal(err)
	}
	return time.Since(began) - d
}

func TestMeteredCostOfJobs(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		refusals := int64(10 * b.interval.Seconds())
		t.Log("overhead of the first run:", runNextSlot(t, minutelyJob(b.start(t), "0"), time.Second))
		b.expectRequests(t, "the first run", 12+refusals, 8+refusals)
		for range 20 { // Each value of the history exists afterwards.
			runNextSlot(t, minutelyJob(b.start(t), "0"), 0)
		}
		b.expectRequests(t, "20 runs", 20*(9+refusals), 20*(7+refusals))
		// The job's own lock takes four writes, so a function that returns at once waits for three intervals.
		for d, most := range map[time.Duration]time.Duration{0: 4 * time.Second, time.Second: 3 * time.Second} {
			overhead := runNextSlot(t, minutelyJob(b.start(t), "0"), d)
			if t.Logf("overhead with a function of %v: %v", d, overhead); overhead > most {
				t.Errorf("want at most %v", most)
			}
			b.expectRequests(t, "a run", 8+refusals, 7+refusals)
		}
		for i := range 19 {
			runNextSlot(t, minutelyJob(b.start(t), strconv.Itoa(i+1)), 0)
		}
		b.expectRequests(t, "19 new jobs", 19*(12+refusals), 19*(8+refusals))
		if jobs, err := core.ListJobs(t.Context(), b.start(t).Provider); err != nil || len(jobs) != 20 {
			t.Fatalf("%d jobs: %v", len(jobs), err)
		}
		b.expectRequests(t, "the status of 20 jobs", 81, 0)
	})
}

// Processes that swap the values of a job share it with those that hold their locks, also if replies are lost.
func TestMeteredJobsKeepTheirHistory(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		holding := open(t, struct{ record.InexactClock }{&bucketClient{bucket: b}}, record.Options{})
		lossy := b.start(t)
		written := make(map[string]bool)
		lossy.afterSwap = func(key string) error {
			if !strings.HasPrefix(key, record.InternalKeys) || written[key] {
				return nil
			}
			written[key] = true
			return errReset
		}
		hosts := []core.LockProvider{b.start(t), holding, lossy, b.start(t), holding}
		for _, p := range hosts {
			runNextSlot(t, minutelyJob(p, "job"), 0)
		}
		runs, err := minutelyJob(holding, "job").History(t.Context())
		if err != nil || len(runs) != len(hosts) {
			t.Fatalf("%d runs: %v", len(runs), err)
		}
		for _, run := range runs {
			if run.Attempt != 1 || run.Outcome != runs[0].Outcome || run.End.IsZero() {
				t.Errorf("want one successful attempt: %+v", run)
			}
		}
	})
}

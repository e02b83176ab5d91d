package core_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// at returns options with a clock that stands still, so that the examples always print the same.
func at(when string) *core.JobOptions {
	now, _ := time.Parse(time.DateTime, when)
	return &core.JobOptions{Now: func() time.Time { return now }}
}

// dueEvery is a schedule with due times at the multiples of a duration.
type dueEvery time.Duration

func (d dueEvery) Next(t time.Time) time.Time {
	return t.Truncate(time.Duration(d)).Add(time.Duration(d))
}

// dailyAt is a schedule that is due each day, that long after midnight in UTC.
type dailyAt time.Duration

func (d dailyAt) Next(t time.Time) time.Time {
	return dueEvery(24 * time.Hour).Next(t.Add(-time.Duration(d))).Add(time.Duration(d))
}

func report(ctx context.Context) error {
	fmt.Println("report for", core.SlotFromContext(ctx).Format(time.DateTime))
	return nil
}

func ExampleNewJob() {
	p, _ := memory.New(nil)
	defer p.Close()
	for range 3 { // as three hosts would
		job := core.NewJob(p, "nightly-report", core.Daily(time.UTC), at("2026-03-04 01:30:00"))
		if err := job.Run(context.Background(), report); err != nil && !errors.Is(err, core.ErrDone) {
			fmt.Println(err)
		}
	}
	// Output: report for 2026-03-04 00:00:00
}

func ExampleJob_RunSlot() {
	p, _ := memory.New(nil)
	defer p.Close()
	job := core.NewJob(p, "hourly-report", dueEvery(time.Hour), at("2026-03-04 09:57:00"))
	tick := time.Date(2026, 3, 4, 9, 0, 0, 0, time.UTC) // Run would take 10:00, which is almost due.
	_ = job.RunSlot(context.Background(), tick, report)
	// Output: report for 2026-03-04 09:00:00
}

func ExampleJob_Force() {
	p, _ := memory.New(nil)
	defer p.Close()
	job := core.NewJob(p, "nightly-report", core.Daily(time.UTC), at("2026-03-04 01:30:00"))
	_ = job.Run(context.Background(), report)
	_ = job.Force(context.Background(), report)
	// Output:
	// report for 2026-03-04 00:00:00
	// report for 2026-03-04 00:00:00
}

func ExampleJob_Reset() {
	ctx := context.Background()
	p, _ := memory.New(nil)
	defer p.Close()
	_ = core.NewJob(p, "nightly-report", core.Daily(time.UTC), at("2098-01-01 01:30:00")).Run(ctx, report)

	job := core.NewJob(p, "nightly-report", core.Daily(time.UTC), at("2026-03-04 01:30:00"))
	if errors.Is(job.Run(ctx, report), core.ErrFutureSlot) {
		_ = job.Reset(ctx)
		_ = job.Run(ctx, report)
	}
	// Output:
	// report for 2098-01-01 00:00:00
	// report for 2026-03-04 00:00:00
}

func ExampleJob_Status() {
	ctx := context.Background()
	p, _ := memory.New(nil)
	defer p.Close()
	job := core.NewJob(p, "nightly-report", core.Daily(time.UTC), nil)
	_ = job.Run(ctx, func(context.Context) error { return errors.New("disk full") })
	status, _ := job.Status(ctx)
	fmt.Println(status.State, status.LastRun.Attempt, status.LastRun.Error, status.Healthy())
	// Output: failed 1 disk full false
}

func ExampleJob_History() {
	ctx := context.Background()
	p, _ := memory.New(&memory.Options{Owner: core.Owner{Host: "web-1"}})
	defer p.Close()
	opts := at("2026-03-04 01:30:00")
	opts.Attempts, opts.MaxTime, opts.RetryDelay = 2, time.Millisecond, time.Millisecond
	job := core.NewJob(p, "nightly-report", core.Daily(time.UTC), opts)
	_ = job.Run(ctx, func(ctx context.Context) error {
		<-ctx.Done() // a job that hangs
		return ctx.Err()
	})
	runs, _ := job.History(ctx)
	for _, run := range runs {
		fmt.Println(run.Attempt, run.Owner.Host, run.Outcome)
	}
	// Output:
	// 2 web-1 timed out
	// 1 web-1 timed out
}

func ExampleListJobs() {
	ctx := context.Background()
	p, _ := memory.New(nil)
	defer p.Close()
	for _, name := range []string{"invoices", "backup"} {
		_ = core.NewJob(p, name, core.Monthly(time.UTC), nil).Run(ctx, func(context.Context) error { return nil })
	}
	all, _ := core.ListJobs(ctx, p)
	for _, status := range all {
		fmt.Println(status.Name, status.State)
	}
	// Output:
	// backup succeeded
	// invoices succeeded
}

func ExampleSlotFromContext() {
	p, _ := memory.New(nil)
	defer p.Close()
	job := core.NewJob(p, "invoices", core.Monthly(time.UTC), at("2026-03-04 01:30:00"))
	_ = job.Run(context.Background(), func(ctx context.Context) error {
		fmt.Println("invoices of", core.SlotFromContext(ctx).AddDate(0, -1, 0).Month())
		return nil
	})
	// Output: invoices of February
}

func ExampleSlotAt() {
	start := time.Date(2026, 3, 4, 9, 59, 58, 0, time.UTC)
	fmt.Println(core.SlotAt(core.Every(time.Hour, time.UTC), start)) // the period that contains it
	fmt.Println(core.SlotAt(dueEvery(time.Hour), start))             // a due time that is close
	// Output:
	// 2026-03-04 09:00:00 +0000 UTC
	// 2026-03-04 10:00:00 +0000 UTC
}

func ExampleEvery() {
	fmt.Println(core.Every(15*time.Minute, time.UTC).Next(time.Date(2026, 3, 4, 9, 20, 0, 0, time.UTC)))
	// Output: 2026-03-04 09:30:00 +0000 UTC
}

func ExampleDaily() {
	santiago, _ := time.LoadLocation("America/Santiago") // The clock skips that midnight.
	fmt.Println(core.Daily(santiago).Next(time.Date(2026, 9, 5, 12, 0, 0, 0, santiago)))
	// Output: 2026-09-06 01:00:00 -0300 -03
}

func ExampleWeekly() {
	fmt.Println(core.Weekly(time.UTC).Next(time.Date(2026, 3, 4, 0, 0, 0, 0, time.UTC)).Format("Monday, January 2"))
	// Output: Monday, March 9
}

func ExampleMonthly() {
	fmt.Println(core.Monthly(time.UTC).Next(time.Date(2026, 1, 31, 0, 0, 0, 0, time.UTC)).Format(time.DateOnly))
	// Output: 2026-02-01
}

func ExampleInZone() {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	night := time.Date(2026, 3, 29, 1, 0, 0, 0, berlin)                 // The clock skips 02:00.
	fmt.Println(core.InZone(dailyAt(2*time.Hour), berlin).Next(night))  // as "0 2 * * *"
	fmt.Println(core.InZone(dueEvery(2*time.Hour), berlin).Next(night)) // as "0 */2 * * *"
	// Output:
	// 2026-03-29 03:00:00 +0200 CEST
	// 2026-03-29 04:00:00 +0200 CEST
}

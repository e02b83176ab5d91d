// Cron has three replicas run the loop of a daily job. The first attempt fails, another replica takes
// over, and the third one skips the job.
//
// The replicas are goroutines here; with any backend but mem: they could also be processes
// on several machines.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

var errDiskFull = errors.New("disk full")

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	p, err := distlock.Open(ctx, cmp.Or(os.Getenv("DISTLOCK_URL"), "mem:"))
	if err != nil {
		return err
	}
	defer p.Close()

	zone, err := time.LoadLocation(os.Getenv("JOB_ZONE")) // such as Europe/Berlin; by default UTC
	if err != nil {
		return err
	}
	// Other replicas make the further attempts. For a replica to retry by itself, also set RetryDelay.
	job := distlock.NewJob(p, "example-report", distlock.Daily(zone), &distlock.JobOptions{Attempts: 3, MaxTime: time.Hour, Drain: true})
	if err := job.Reset(ctx); err != nil { // Otherwise this example could run only once a day.
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	var attempts atomic.Int32
	report := func(context.Context) error {
		if attempts.Add(1) == 1 {
			return errDiskFull
		}
		stop() // A real program stops at SIGTERM. With Drain, this run may finish.
		return nil
	}

	const replicas = 3
	results := make(chan error, replicas)
	for range replicas {
		go func() { results <- job.Loop(running, report) }()
	}
	for range replicas {
		if err := <-results; !errors.Is(err, context.Canceled) {
			return err
		}
	}

	status, err := job.Status(ctx)
	if err != nil {
		return err
	}
	started := int(attempts.Load())
	fmt.Printf("of %d replicas, %d failed, %d took over and %d skipped the job\n", replicas, status.FailedRuns, started-status.FailedRuns, replicas-started)
	fmt.Printf("status: %s at attempt %d\n", status.State, status.LastRun.Attempt)

	history, err := job.History(ctx) // The newest first. It also has the attempts before the reset.
	if err != nil {
		return err
	}
	for _, run := range history[:min(len(history), started)] {
		fmt.Printf("attempt %d: %s\n", run.Attempt, cmp.Or(run.Error, string(run.Outcome)))
	}
	return nil
}

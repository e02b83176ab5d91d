package gocronlock_test

import (
	"context"
	"fmt"
	"time"

	"github.com/go-co-op/gocron/v2"

	gocronlock "github.com/distlock/distlock-go/adapters/gocron"
	"github.com/distlock/distlock-go/core/memory"
)

func ExampleAddJob() {
	locks, _ := memory.New(nil)
	defer locks.Close()
	s, _ := gocron.NewScheduler()
	defer func() { _ = s.Shutdown() }()

	job, err := gocronlock.AddJob(s, locks, "nightly-report", gocron.CronJob("30 1 * * *", false), func(context.Context) error {
		return nil // Only one host gets here each night.
	}, &gocronlock.Options{Attempts: 3, RetryDelay: time.Minute})
	if err != nil {
		fmt.Println(err)
		return
	}
	s.Start()
	next, _ := job.NextRun()
	fmt.Println(job.Name(), "is due at", next.Format("15:04"))
	// Output: nightly-report is due at 01:30
}

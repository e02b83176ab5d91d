package cronlock_test

import (
	"context"
	"fmt"
	"time"

	"github.com/robfig/cron/v3"

	cronlock "github.com/distlock/distlock-go/adapters/cron"
	"github.com/distlock/distlock-go/core/memory"
)

func ExampleAddJob() {
	locks, _ := memory.New(nil)
	defer locks.Close()
	c := cron.New(cron.WithLocation(time.UTC))
	defer c.Stop()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	id, err := cronlock.AddJob(ctx, c, locks, "nightly-report", "30 1 * * *", func(context.Context) error {
		return nil // Only one host gets here each night.
	}, &cronlock.Options{Attempts: 3, RetryDelay: time.Minute})
	if err != nil {
		fmt.Println(err)
		return
	}
	c.Start()
	fmt.Println("due at", c.Entry(id).Next.Format("15:04"))
	// Output: due at 01:30
}

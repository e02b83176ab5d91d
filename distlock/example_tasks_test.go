package distlock_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

func ExampleProvider() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	fmt.Println(p.NewLock("invoice:42").Name(), p.NewRWLock("prices").Name(), p.NewSemaphore("resize", 4).Limit())
	// Output:
	// invoice:42 prices 4
}

func ExampleDo() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	err := distlock.Do(ctx, p.NewLock("invoice:42"), func(ctx context.Context) error {
		fmt.Println("paying", distlock.HandleFromContext(ctx).Name())
		return nil
	})
	fmt.Println(err)
	// Output:
	// paying invoice:42
	// <nil>
}

func ExampleTryDo() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	other, _ := p.NewLock("cleanup").Acquire(ctx)
	defer other.Release(ctx)
	ran, err := distlock.TryDo(ctx, p.NewLock("cleanup"), func(context.Context) error { return nil })
	fmt.Println(ran, err)
	// Output:
	// false <nil>
}

func ExampleWithin() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	other, _ := p.NewLock("report").Acquire(ctx)
	defer other.Release(ctx)
	err := distlock.Do(ctx, distlock.Within(p.NewLock("report"), 10*time.Millisecond), func(context.Context) error { return nil })
	fmt.Println(errors.Is(err, context.DeadlineExceeded))
	// Output:
	// true
}

func ExampleLock() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	lock := p.NewLock("report")
	h, err := lock.Acquire(ctx)
	if err != nil {
		return
	}
	defer h.Release(ctx)
	_, err = lock.TryAcquire(ctx)
	fmt.Println(errors.Is(err, distlock.ErrNotAcquired))
	// Output:
	// true
}

func ExampleHandle() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	h, _ := p.NewLock("report").Acquire(ctx)
	fmt.Println(h.Err())
	_, _ = distlock.Break(ctx, p, distlock.KindLock, "report") // An operator ends the hold.
	<-h.Done()
	fmt.Println(errors.Is(h.Err(), distlock.ErrLost))
	// Output:
	// <nil>
	// true
}

func ExampleRWLock() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	prices := p.NewRWLock("prices")
	for range 2 {
		h, _ := prices.AcquireRead(ctx)
		defer h.Release(ctx)
	}
	_, err := prices.TryAcquireWrite(ctx)
	fmt.Println(errors.Is(err, distlock.ErrNotAcquired))
	// Output:
	// true
}

func ExampleSemaphore() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	for range 3 {
		h, err := p.NewSemaphore("resize", 2).TryAcquire(ctx)
		if fmt.Println(err == nil); err == nil {
			defer h.Release(ctx)
		}
	}
	// Output:
	// true
	// true
	// false
}

func ExampleNewJob() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	noon := func() time.Time { return time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC) }
	for _, host := range []string{"web1", "web2"} {
		job := distlock.NewJob(p, "report", distlock.Daily(time.UTC), &distlock.JobOptions{Now: noon})
		err := job.Run(ctx, func(context.Context) error {
			fmt.Println(host, "writes the report")
			return nil
		})
		if errors.Is(err, distlock.ErrDone) {
			fmt.Println(host, "has nothing to do")
		}
	}
	// Output:
	// web1 writes the report
	// web2 has nothing to do
}

func ExampleElect() {
	ctx := context.Background()
	p, _ := distlock.Open(ctx, "mem:")
	defer p.Close()

	err := distlock.Elect(ctx, p.NewLock("scheduler"), func(context.Context) error {
		fmt.Println("leading") // A real leader works until its context ends.
		return nil
	})
	fmt.Println(err)
	// Output:
	// leading
	// <nil>
}

func ExampleRetryable() {
	_, err := distlock.Open(context.Background(), "mem:?lease=1ms")
	fmt.Println(distlock.Retryable(err), distlock.Explain(err).Class)
	// Output:
	// false misconfigured
}

package core_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// A helper takes its lock itself, unless its caller already has it.
func ExampleReentrant() {
	ctx := context.Background()
	p := provider()
	defer p.Close()

	customer := core.Reentrant(p.NewLock("customer:7"))
	refund := func(ctx context.Context) error {
		return core.Do(ctx, customer, func(context.Context) error { return nil })
	}
	fmt.Println("alone:", refund(ctx))
	fmt.Println("under the lock:", core.Do(ctx, customer, refund))
	// Output:
	// alone: <nil>
	// under the lock: <nil>
}

// At most one mail is sent each minute, by any process.
func ExampleHoldFor() {
	p, err := memory.New(&memory.Options{Lease: 15 * time.Second}) // HoldFor needs a backend with leases.
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()

	for range 2 {
		err := core.HoldFor(context.Background(), p.NewLock("alert-mail"), time.Minute)
		fmt.Println("too soon:", errors.Is(err, core.ErrNotAcquired))
	}
	// Output:
	// too soon: false
	// too soon: true
}

// The first instance of a program holds a lock until it ends, so a second instance cannot start.
func ExampleKeep() {
	p := provider()
	defer p.Close()

	start := func() error {
		h, err := p.NewLock("importer").TryAcquire(context.Background())
		if err == nil {
			core.Keep(h) // Without this, the garbage collector could release the lock.
		}
		return err
	}
	fmt.Println(start())
	fmt.Println(errors.Is(start(), core.ErrNotAcquired))
	// Output:
	// <nil>
	// true
}

// The class of an error is the same on every backend.
func ExampleExplain() {
	p := provider()
	defer p.Close()

	_, err := p.NewSemaphore("workers", 0).Acquire(context.Background())
	fmt.Println(core.Explain(err).Class)
	// Output: misconfigured
}

// A replica follows the leader's address, for example to forward requests there.
func ExampleElection_Watch() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	p := provider()
	defer p.Close()

	election := core.NewElection(p.NewLock("leader"), "10.0.0.7:8080")
	go election.Run(ctx, func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	})

	for leader, err := range election.Watch(ctx, 10*time.Millisecond) {
		if err != nil {
			log.Fatal(err)
		}
		if leader.Text != "" {
			fmt.Println("the leader is at", leader.Text)
			break
		}
	}
	// Output: the leader is at 10.0.0.7:8080
}

package memory_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// Providers that share a server simulate separate processes, so a test can let two of them
// compete.
func Example() {
	ctx := context.Background()
	server := memory.NewServer()
	open := func() *memory.Provider {
		p, err := memory.New(&memory.Options{Server: server})
		if err != nil {
			panic(err) // Only an option that is not valid is an error.
		}
		return p
	}
	ours, theirs := open(), open()
	defer ours.Close()

	h, err := theirs.NewLock("leader").Acquire(ctx)
	if err != nil {
		fmt.Println(err)
		return
	}
	core.Keep(h) // They never release it.
	_, err = ours.NewLock("leader").TryAcquire(ctx)
	fmt.Println("held elsewhere:", errors.Is(err, core.ErrNotAcquired))
	theirs.Close() // As if the process had ended.
	_, err = ours.NewLock("leader").Acquire(ctx)
	fmt.Println("then ours:", err == nil)
	// Output:
	// held elsewhere: true
	// then ours: true
}

// A Fault lets a test see what its code does while the server is down.
func ExampleNew_fault() {
	outage := func(context.Context, memory.Message) error { return errors.New("the network is down") }
	p, err := memory.New(&memory.Options{Fault: outage})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer p.Close()

	_, err = p.NewLock("report").TryAcquire(context.Background())
	fmt.Println(errors.Is(err, core.ErrUnavailable), core.Retryable(err))
	// Output: true true
}

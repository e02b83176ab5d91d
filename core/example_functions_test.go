package core_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// holding returns a provider in which the process "billing" holds the lock "invoice:42".
func holding() (*memory.Provider, core.Handle) {
	p, err := memory.New(&memory.Options{Owner: core.Owner{Program: "billing", PID: 42, Host: "app-1"}})
	if err != nil {
		log.Fatal(err)
	}
	h, err := p.NewLock("invoice:42").Acquire(context.Background())
	if err != nil {
		log.Fatal(err)
	}
	return p, h
}

func ExampleInspect() {
	ctx := context.Background()
	p, h := holding()
	defer p.Close()
	defer h.Release(ctx)

	statuses, err := core.Inspect(ctx, p, "invoice:42")
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, s := range statuses {
		fmt.Println("held by", s.Holders[0].Owner, "with", len(s.Waiters), "waiters")
	}
	// Output:
	// held by billing (pid 42) on app-1 with 0 waiters
}

func ExampleList() {
	ctx := context.Background()
	p, h := holding()
	defer p.Close()
	defer h.Release(ctx)

	statuses, err := core.List(ctx, p, "invoice:")
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, s := range statuses {
		fmt.Println(s.Kind, s.Name)
	}
	// Output:
	// lock invoice:42
}

// In a test, Break simulates a lost lock.
func ExampleBreak() {
	p := provider()
	defer p.Close()

	err := core.Do(context.Background(), p.NewLock("report"), func(ctx context.Context) error {
		if _, err := core.Break(ctx, p, core.KindLock, "report"); err != nil {
			return err
		}
		fmt.Println(context.Cause(ctx))
		return nil
	})
	fmt.Println(errors.Is(err, core.ErrLost))
	// Output:
	// distlock: hold "report": lost: the hold was broken
	// true
}

// An operator looks first, and then ends only the holds that were shown.
func ExampleBreakHolds() {
	ctx := context.Background()
	p, h := holding()
	defer p.Close()
	defer h.Release(ctx)

	statuses, err := core.Inspect(ctx, p, "invoice:42")
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, s := range statuses {
		fmt.Println(core.BreakHolds(ctx, p, s.Kind, s.Name, s.Holders...))
	}
	// Output:
	// 1 <nil>
}

// At start-up, a program can log what would make its locks unsafe or slow.
func ExampleCheck() {
	p := provider()
	defer p.Close()

	report, err := core.Check(context.Background(), p)
	if err != nil {
		fmt.Println("locks do not work:", err)
		return
	}
	fmt.Println(len(report.Warnings), "warnings")
	// Output:
	// 0 warnings
}

func ExampleWriteValue() {
	ctx := context.Background()
	p := provider()
	defer p.Close()

	lock := p.NewLock("import")
	err := core.Do(ctx, lock, func(ctx context.Context) error {
		return core.WriteValue(ctx, core.HandleOf(ctx, lock), "row 5000")
	})
	fmt.Println(err)
	// Output:
	// <nil>
}

// The next holder continues where the last one stopped.
func ExampleReadValue() {
	ctx := context.Background()
	p := provider()
	defer p.Close()
	lock := p.NewLock("import")

	for _, progress := range []string{"row 5000", "row 10000"} {
		err := core.Do(ctx, lock, func(ctx context.Context) error {
			value, err := core.ReadValue(ctx, lock)
			if err != nil {
				return err
			}
			fmt.Printf("continuing after %q\n", value.Text)
			return core.WriteValue(ctx, core.HandleOf(ctx, lock), progress)
		})
		if err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// continuing after ""
	// continuing after "row 5000"
}

// A helper's lock does not hide the hold of its caller.
func ExampleHandleOf() {
	p := provider()
	defer p.Close()
	customer := p.NewLock("customer:7")

	_ = core.Do(context.Background(), customer, func(ctx context.Context) error {
		return core.Do(ctx, p.NewLock("invoice:42"), func(ctx context.Context) error {
			h := core.HandleOf(ctx, customer)
			fmt.Println(h.Name(), "has the fencing token", h.Token())
			return nil
		})
	})
	// Output:
	// customer:7 has the fencing token 1
}

func ExampleHandleFromContext() {
	p := provider()
	defer p.Close()

	_ = core.Do(context.Background(), p.NewLock("account:7"), func(ctx context.Context) error {
		fmt.Println("holding", core.HandleFromContext(ctx).Name())
		return nil
	})
	// Output:
	// holding account:7
}

func ExampleLeading() {
	p := provider()
	defer p.Close()

	_ = core.Elect(context.Background(), p.NewLock("scheduler"), func(ctx context.Context) error {
		fmt.Println("leading with the fencing token", core.Leading(ctx).Token())
		return nil
	})
	// Output:
	// leading with the fencing token 1
}

// Hold runs a function under a handle from any kind of acquire.
func ExampleHold() {
	p, h := holding()
	defer p.Close()

	err := core.Hold(context.Background(), h, func(context.Context) error {
		fmt.Println("working on", h.Name())
		return nil
	})
	fmt.Println(err, h.Err())
	// Output:
	// working on invoice:42
	// <nil> released
}

func ExampleTryAcquireAll() {
	ctx := context.Background()
	p, h := holding()
	defer p.Close()
	defer h.Release(ctx)

	_, err := core.TryAcquireAll(ctx, p.NewLock("invoice:41"), p.NewLock("invoice:42"))
	fmt.Println(errors.Is(err, core.ErrNotAcquired))
	// Output:
	// true
}

func ExampleReader() {
	p := provider()
	defer p.Close()
	prices := p.NewRWLock("prices")

	_ = core.Do(context.Background(), core.Reader(prices), func(ctx context.Context) error {
		ran, err := core.TryDo(ctx, core.Reader(prices), func(context.Context) error { return nil })
		fmt.Println("a second reader ran:", ran)
		return err
	})
	// Output:
	// a second reader ran: true
}

func ExampleWriter() {
	p := provider()
	defer p.Close()
	prices := p.NewRWLock("prices")

	_ = core.Do(context.Background(), core.Writer(prices), func(ctx context.Context) error {
		ran, err := core.TryDo(ctx, core.Reader(prices), func(context.Context) error { return nil })
		fmt.Println("a reader ran:", ran)
		return err
	})
	// Output:
	// a reader ran: false
}

func ExampleImport() {
	ctx := context.Background()
	p, err := memory.New(&memory.Options{Lease: time.Minute})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()
	lock := p.NewLock("order:7")
	h, _ := lock.Acquire(ctx)
	text, _ := core.Export(ctx, h)

	// In the process that received text:
	h, err = core.Import(ctx, lock, text)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer h.Release(ctx)
	_, err = core.Import(ctx, lock, text)
	fmt.Println("a second import fails:", errors.Is(err, core.ErrLost))
	// Output:
	// a second import fails: true
}

func ExampleActivityOf() {
	p, h := holding()
	defer p.Close()
	defer h.Release(context.Background())

	activity, _ := core.ActivityOf(p)
	fmt.Println(activity.Holding("invoice:42"), activity.LongestWait())
	// Output:
	// true 0s
}

// Start from the default owner to add, for example, the version of the program.
func ExampleThisProcess() {
	owner := core.ThisProcess()
	owner.Program += " v1.4"
	fmt.Println(owner.PID == os.Getpid())
	// Output:
	// true
}

func ExampleLogObserver() {
	logger := slog.New(slog.NewTextHandler(os.Stdout, &slog.HandlerOptions{
		Level: slog.LevelDebug,
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey || a.Key == "duration" {
				return slog.Attr{} // These differ from run to run.
			}
			return a
		},
	}))
	p, err := memory.New(&memory.Options{Observer: core.LogObserver(logger)})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()

	_ = core.Do(context.Background(), p.NewLock("report"), func(context.Context) error { return nil })
	// Output:
	// level=DEBUG msg="distlock: acquired" backend=memory kind=lock name=report token=1
	// level=DEBUG msg="distlock: released" backend=memory kind=lock name=report token=1
}

func ExampleMultiObserver() {
	events := 0
	count := core.ObserverFunc(func(context.Context, core.Event) { events++ })
	p, err := memory.New(&memory.Options{Observer: core.MultiObserver(core.LogObserver(nil), count)})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close()

	_ = core.Do(context.Background(), p.NewLock("report"), func(context.Context) error { return nil })
	fmt.Println(events, "events")
	// Output:
	// 2 events
}

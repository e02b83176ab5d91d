// Command worker uses the locks of a backend, and prints each step as one line: its process,
// the object, what it does there, and the fencing token. It is built from the sources of an
// earlier release, too, so it uses nothing that came later.
//
//	worker URL contend acquires and releases until its standard input ends
//	worker URL hold    waits for a lock, and holds it until somebody ends that
//	worker URL break   ends the holds on that lock
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
)

func main() {
	if err := work(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func work(url, verb string) error {
	ctx := context.Background()
	p, use, err := open(ctx, url)
	if err != nil {
		return err
	}
	switch verb {
	case "contend":
		err = contend(ctx, p, use)
	case "hold":
		err = hold(ctx, p.NewLock("held"))
	case "break":
		var ended int
		ended, err = p.(core.Breaker).Break(ctx, core.KindLock, "held")
		printStep("held", "ended", uint64(ended))
	}
	return errors.Join(err, p.Close())
}

// printStep prints a step. Standard output is a file that all processes append to, so the lines of
// all of them are in order. Each line has 64 bytes, so that none crosses a page boundary: SIGKILL
// can end a write there, and the half line would spoil the next line of another process.
func printStep(object, step string, token uint64) {
	fmt.Fprintf(os.Stdout, "%-63s\n", fmt.Sprintf("%d %s %s %d", os.Getpid(), object, step, token))
}

func hold(ctx context.Context, l core.Lock) error {
	printStep("held", "wait", 0)
	h, err := l.Acquire(ctx)
	if err != nil {
		return err
	}
	printStep("held", "enter", h.Token())
	<-h.Done()
	printStep("held", "lost", h.Token())
	return nil
}

func contend(ctx context.Context, p core.Provider, use func(context.Context) error) error {
	var stop sync.WaitGroup
	over := make(chan struct{})
	stop.Go(func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		close(over)
	})
	rw := p.NewRWLock("contend")
	var all sync.WaitGroup
	errs := make(chan error, 4)
	for object, l := range map[string]core.Lock{
		"lock": p.NewLock("contend"), "write": core.Writer(rw), "read": core.Reader(rw), "permit": p.NewSemaphore("contend", 2),
	} {
		all.Go(func() {
			for {
				select {
				case <-over:
					return
				default:
				}
				start := time.Now()
				if err := holdBriefly(ctx, object, l, use); err != nil {
					errs <- err
					return
				}
				// On Kubernetes and MongoDB, processes that never pause can keep others from joining the queue.
				time.Sleep(rand.N(min(time.Since(start), time.Second) + 1))
			}
		})
	}
	all.Wait()
	stop.Wait()
	close(errs)
	return <-errs
}

// holdBriefly holds an object for a moment. Only what is said to be kept was held until then: on a
// busy machine, a hold may be lost because it was not renewed in time.
func holdBriefly(ctx context.Context, object string, l core.Lock, use func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	h, err := l.Acquire(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", object, err)
	}
	printStep(object, "enter", h.Token())
	if use != nil && object == "lock" {
		if err := use(ctx); err != nil {
			return fmt.Errorf("under the lock: %w", err)
		}
	}
	time.Sleep(rand.N(3 * time.Millisecond))
	printStep(object, "leave", h.Token())
	if h.Err() == nil {
		printStep(object, "kept", h.Token())
	}
	if err := h.Release(ctx); err != nil && !errors.Is(err, core.ErrLost) {
		return fmt.Errorf("%s: %w", object, err)
	}
	return nil
}

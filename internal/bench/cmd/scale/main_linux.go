// Scale measures many processes, holds and waiters on servers that it starts; see package scale.
//
//	go run ./internal/bench/cmd/scale -backend redis -tiny
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/scale"
	"github.com/distlock/distlock-go/internal/tools/release"
)

func backendName(b scale.Backend) string { return b.Name }

func main() {
	scale.RunIfWorker()
	list := flag.String("backend", "", "a list of "+backends.Names(scale.Backends(), backendName)+" (default all)")
	tiny := flag.Bool("tiny", false, "only check that the measurement works")
	processes := flag.Int("processes", 0, "the number of processes (default 100)")
	holds := flag.Int("holds", 0, "the larger number of holds; the smaller one, and the waiters, are a tenth of it (default 10000)")
	root := flag.String("write", "", "update docs/scale.md of the repository in this `directory`")
	flag.Parse()
	size := scale.Full()
	if *tiny {
		size = scale.Tiny()
	}
	if *processes > 0 {
		size.Processes = *processes
	}
	if *holds > 0 {
		size.FewHolds, size.ManyHolds = *holds/10, *holds
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, *list, size, *root)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "scale:", err)
		os.Exit(1)
	}
}

// run goes on after a backend has failed, and stores each result as soon as it exists.
func run(ctx context.Context, list string, size scale.Size, root string) error {
	selected, err := backends.Select(scale.Backends(), backendName, list)
	if err != nil {
		return err
	}
	var commit string
	if root != "" {
		if commit, err = release.MeasuredCommit(root); err != nil {
			return err
		}
	}
	var errs []error
	for _, b := range selected {
		start := time.Now()
		result, err := scale.Measure(ctx, b, size)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		fmt.Printf("== %s, measured in %v\n\n%s", b.Name, time.Since(start).Round(time.Second), scale.Format(b.Name, result))
		if err != nil {
			fmt.Printf("FAILED: %v\n\n", err)
		}
		errs = append(errs, err)
		if root != "" && !result.IsEmpty() {
			result.Commit = commit
			errs = append(errs, scale.Update(root, b.Name, result))
		}
	}
	return errors.Join(errs...)
}

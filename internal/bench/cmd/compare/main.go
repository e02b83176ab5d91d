//go:build linux

// Compare measures distlock beside other lock libraries, on servers that it starts; see package compare.
//
//	go run ./internal/bench/cmd/compare -backend redis -work lone,hot
//	go run ./internal/bench/cmd/compare -backend redis -work hot -library distlock -cpuprofile cpu.out
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/pprof"
	"runtime/trace"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/chart"
	"github.com/distlock/distlock-go/internal/bench/compare"
	"github.com/distlock/distlock-go/internal/tools/release"
)

type options struct {
	compare.Method
	backends, works, libraries    string
	cpuProfile, memProfile, trace string
	with                          string
	root                          string
}

func backendName(b compare.Backend) string { return b.Name }

func workName(w compare.Work) string { return w.Name }

func main() {
	var o options
	flag.StringVar(&o.backends, "backend", "", "a list of "+backends.Names(compare.Backends(), backendName)+" (default all)")
	flag.StringVar(&o.works, "work", "", "a list of "+backends.Names(compare.Works(), workName)+" (default all)")
	flag.StringVar(&o.libraries, "library", "", "a list of distlock and its peers (default all)")
	flag.StringVar(&o.with, "with", "", "compare distlock with these URL `parameters` to distlock without them")
	flag.IntVar(&o.Rounds, "rounds", 11, "the rounds of each library")
	flag.IntVar(&o.MaxRounds, "max-rounds", 2401, "the most rounds of a headline, which is repeated until its medians are steady")
	flag.DurationVar(&o.Round, "round", 150*time.Millisecond, "the length of a round")
	flag.StringVar(&o.cpuProfile, "cpuprofile", "", "write a CPU profile to this `file`")
	flag.StringVar(&o.memProfile, "memprofile", "", "write a profile of allocations to this `file`")
	flag.StringVar(&o.trace, "trace", "", "write an execution trace to this `file`")
	flag.StringVar(&o.root, "write", "", "update README.md, and docs/benchmarks.md and .svg, of the repository in this `directory`")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := o.run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func (o *options) run(ctx context.Context) error {
	if o.Rounds < 1 {
		return errors.New("-rounds must be at least 1")
	}
	if o.root != "" && o.works+o.libraries+o.with != "" {
		return errors.New("-write needs whole tables: leave out -work, -library and -with")
	}
	selected, err := backends.Select(compare.Backends(), backendName, o.backends)
	if err != nil {
		return err
	}
	works, err := backends.Select(compare.Works(), workName, o.works)
	if err != nil {
		return err
	}
	var commit string
	if o.root != "" {
		if commit, err = release.MeasuredCommit(o.root); err != nil {
			return err
		}
	}
	for i, b := range selected {
		if o.with != "" {
			b.Libraries = compare.WithAndWithout(o.with)
		}
		if selected[i].Libraries, err = backends.Select(b.Libraries, func(l compare.Library) string { return l.Name }, o.libraries); err != nil {
			return err
		}
	}

	if err := writeProfile(o.cpuProfile, pprof.StartCPUProfile); err != nil {
		return err
	}
	defer pprof.StopCPUProfile()
	if err := writeProfile(o.trace, trace.Start); err != nil {
		return err
	}
	defer trace.Stop()

	var errs []error
	for _, b := range selected {
		result, err := o.Run(ctx, b, works, os.Stdout)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		errs = append(errs, err)
		if o.root != "" && len(result.Rows) > 0 {
			result.Commit = commit
			errs = append(errs, chart.Update(o.root, b.Name, result))
		}
	}
	errs = append(errs, writeProfile(o.memProfile, func(w io.Writer) error { return pprof.Lookup("allocs").WriteTo(w, 0) }))
	return errors.Join(errs...)
}

// writeProfile calls write with a new file, which stays open until the process ends. An empty path does nothing.
func writeProfile(path string, write func(io.Writer) error) error {
	if path == "" {
		return nil
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	return write(f)
}

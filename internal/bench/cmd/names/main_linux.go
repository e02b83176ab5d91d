// Names measures what stays of names that are locked once, on servers that it starts.
//
//	go run -tags=alldrivers ./internal/bench/cmd/names -backend redis
//
// One provider locks and releases new names, and the program prints what the server and the process
// keep of them. Three trials then show whether the clean-up keeps up. Each backdates what is stored, and
// counts the removals while further names are made: by providers that live for one name, by providers
// that live for 100 names, and by one provider.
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
)

// settings has the flags that apply to each backend.
type settings struct {
	names      int           // how many names the first provider locks
	limit      time.Duration // how long the first provider may take
	trial      time.Duration // how long each trial of the clean-up may take
	percent    int64         // of the old items; a trial ends when so many are removed
	parameters string        // added to the URL
}

func main() {
	var s settings
	list := flag.String("backend", "", "a list of "+backends.Names(targets(), targetName)+" (default all)")
	flag.IntVar(&s.names, "names", 1_000_000, "the number of names")
	flag.DurationVar(&s.limit, "limit", 10*time.Minute, "make fewer names if they take longer than this")
	flag.DurationVar(&s.trial, "trial", time.Minute, "the longest time of each trial of the clean-up; 0 leaves the trials out")
	flag.Int64Var(&s.percent, "percent", 25, "end a trial when this much is removed; 100 shows whether the clean-up stops halfway")
	flag.StringVar(&s.parameters, "with", "", "URL `parameters`, such as token_retention=15s")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, *list, s)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "names:", err)
		os.Exit(1)
	}
}

// run goes on after a backend has failed.
func run(ctx context.Context, list string, s settings) error {
	selected, err := backends.Select(targets(), targetName, list)
	if err != nil {
		return err
	}
	var errs []error
	for _, t := range selected {
		if err := measure(ctx, os.Stdout, t, s); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", t.name, err))
		}
	}
	return errors.Join(errs...)
}

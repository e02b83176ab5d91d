//go:build linux

// Footprint counts what an idle service and a lock for each order cost servers that it starts; see package footprint.
//
//	go run ./internal/bench/cmd/footprint -library postgres,pg_advisory_lock -period 20s
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/footprint"
	"github.com/distlock/distlock-go/internal/bench/report"
	"github.com/distlock/distlock-go/internal/tools/release"
)

func subjectName(s footprint.Subject) string { return s.Name }

func main() {
	size := footprint.Full()
	list := flag.String("library", "", "a list of "+backends.Names(footprint.Subjects(), subjectName)+" (default all)")
	flag.DurationVar(&size.Period, "period", size.Period, "the period of the jobs, which must divide a minute")
	flag.IntVar(&size.Periods, "periods", size.Periods, "how many periods are counted")
	flag.IntVar(&size.Holds, "holds", size.Holds, "the holds of each caller in the burst of orders")
	root := flag.String("write", "", "update docs/scale.md of the repository in this `directory`")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, *list, size, *root)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "footprint:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, list string, size footprint.Size, root string) error {
	subjects, err := backends.Select(footprint.Subjects(), subjectName, list)
	if err != nil {
		return err
	}
	where := report.NewRun()
	if root != "" {
		if flag.NFlag() > 1 {
			return errors.New("-write needs the whole table: leave out the other flags")
		}
		if where.Commit, err = release.MeasuredCommit(root); err != nil {
			return err
		}
	}
	results, err := footprint.Measure(ctx, subjects, size)
	if err != nil {
		return err
	}
	fmt.Print(footprint.Format(where, size, results))
	if root == "" {
		return nil
	}
	return footprint.Update(root, where, size, results)
}

//go:build linux

// Busy measures how much lasting slowness a hold survives, beside other libraries with the same lease.
//
//	go run -tags=alldrivers ./internal/bench/cmd/busy -backend redis,etcd
//	go run ./internal/bench/cmd/busy -backend table -delays 3s -goroutines '' -holds 20 -acquire -v
//
// Each trial is a process that takes a lock through a proxy. Then either goroutines compute on its one
// processor, or the proxy delays every reply. All trials of a backend run at the same time.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/report"
	"github.com/distlock/distlock-go/internal/tools/release"
)

const allBackends = "redis,redlock,postgres,table,mysql,etcd,kubernetes,mongodb"

// options are the flags.
type options struct {
	trial                        // what all trials have in common
	backends, goroutines, delays string
	with, root                   string
	peers, verbose               bool
}

func main() {
	if text, ok := os.LookupEnv(trialVariable); ok {
		exitOn(runHolder(text))
		return
	}
	var o options
	flag.StringVar(&o.backends, "backend", allBackends, "a list of backends")
	flag.StringVar(&o.goroutines, "goroutines", "50,75,100,150,200,300,500", "rising numbers of computing goroutines")
	flag.StringVar(&o.delays, "delays", "1s,1.5s,2s,3s,4s,6s,8s", "rising delays of each reply")
	flag.DurationVar(&o.For, "for", 45*time.Second, "how long a hold must last")
	flag.IntVar(&o.Holds, "holds", 1, "how many locks distlock holds")
	flag.BoolVar(&o.Acquires, "acquire", false, "distlock also takes and releases free locks all the time")
	flag.StringVar(&o.with, "with", "", "further URL `parameters` of distlock")
	flag.BoolVar(&o.peers, "peers", true, "measure the other libraries too")
	flag.BoolVar(&o.verbose, "v", false, "print each trial")
	flag.StringVar(&o.root, "write", "", "update docs/benchmarks.md of the repository in this `directory`")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := o.run(ctx)
	stop()
	exitOn(err)
}

func exitOn(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "busy:", err)
		os.Exit(1)
	}
}

func (o *options) run(ctx context.Context) error {
	selected, err := backends.Select(backends.All(), func(b backends.Backend) string { return b.Name }, o.backends)
	if err != nil {
		return err
	}
	run := report.NewRun()
	if o.root != "" {
		if flag.NFlag() > 1 {
			return errors.New("-write needs the whole table: leave out the other flags")
		}
		if run.Commit, err = release.MeasuredCommit(o.root); err != nil {
			return err
		}
	}
	table := report.Table{{"backend", "goroutines", "delay", "other library", "its goroutines", "its delay"}}
	for _, b := range selected {
		row, err := o.measure(ctx, b)
		if err != nil {
			return fmt.Errorf("%s: %w", b.Name, err)
		}
		fmt.Println(strings.Join(row, " | "))
		table.Add(row...)
	}
	if o.root == "" {
		return nil
	}
	text := table.String() + "\n" + report.Where([]report.Run{run})
	return report.UpdatePage(filepath.Join(o.root, "docs", "benchmarks.md"), map[string]string{"busy": text})
}

// measure returns the row of a backend.
func (o *options) measure(ctx context.Context, b backends.Backend) (row []string, err error) {
	d, err := b.Start(ctx, backends.Config{Connections: 500})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	row = []string{b.Title, report.None, report.None, report.None, report.None, report.None}
	var all errgroup.Group
	fill := func(cell int, peer, steps string) {
		all.Go(func() (err error) {
			row[cell], err = o.lastSurvived(ctx, d, peer, steps)
			return err
		})
	}
	fill(1, "", o.goroutines)
	fill(2, "", o.delays)
	if peer, ok := peers()[b.Name]; ok && o.peers {
		row[3] = "`" + peer.name + "`"
		fill(4, b.Name, o.goroutines)
		fill(5, b.Name, o.delays)
	}
	return row, all.Wait()
}

// lastSurvived runs a trial for each step of a list, and returns the step before the first loss.
func (o *options) lastSurvived(ctx context.Context, d *backends.Deployment, peer, list string) (string, error) {
	steps := strings.Fields(strings.ReplaceAll(list, ",", " "))
	results := make([]result, len(steps))
	var all errgroup.Group
	for i, step := range steps {
		all.Go(func() (err error) {
			t := o.trial
			t.Peer = peer
			if t.Goroutines, err = strconv.Atoi(step); err != nil {
				t.Delay, err = time.ParseDuration(step)
			}
			if err == nil {
				results[i], err = t.run(ctx, d, o.with)
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return "", err
	}
	last := report.None
	lost := false
	for i, r := range results {
		if o.verbose {
			fmt.Printf("%6s %s %+v\n", steps[i], peers()[peer].name, r)
		}
		lost = lost || r.Loss != ""
		if !lost {
			last = strings.Replace(steps[i], "s", " s", 1)
		}
	}
	return last, nil
}

//go:build linux

// Command torture runs processes that compete for the locks of a backend while they and their
// servers are killed, and reports what has failed. Exit code 1: a check has failed, or the machine was too
// busy to judge the timing; 3: nothing has failed, but servers are missing, or are in containers.
//
// The backends whose drivers take long to compile need build tags: sqlite, or alldrivers and the name
// of the backend.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/bench/report"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/tools/release"
	"github.com/distlock/distlock-go/internal/verify/torture"
)

// schemes are the URL schemes that files with build tags add.
var schemes []lockurl.Scheme

// addScheme is for the initialization of a variable in such a file.
func addScheme(s ...lockurl.Scheme) struct{} { //nolint:unused,unparam // Only files with build tags call it.
	schemes = append(schemes, s...)
	return struct{}{}
}

// An evidencePage is where the results are published. The zero value publishes nothing.
type evidencePage struct {
	path, commit string
	groupErr     error // of the backend's tests of partitions and of slowness
}

// set keeps the commit of its first call, from which this program was built.
func (p *evidencePage) set(path string) (err error) {
	if path != p.path {
		p.path = path
		p.commit, err = release.MeasuredCommit(".")
	}
	return err
}

const byBackend = " (the default depends on the backend)"

func main() {
	torture.RunIfWorker(schemes...)
	backends := flag.String("backend", "file", fmt.Sprintf("some of %v, separated by spaces", torture.Backends()))
	var cfg torture.Config
	lasts := flag.Duration("for", 10*time.Second, "how long faults are injected, without the recovery phases")
	flag.DurationVar(&cfg.Round, "round", 0, "the longest round, after which come recovery, checks and new servers"+byBackend)
	flag.DurationVar(&cfg.Recovery, "recovery", 0, "how long each round goes on without faults"+byBackend)
	flag.DurationVar(&cfg.KillEvery, "kill", 0, "kill a process about that often; 0: never"+byBackend)
	flag.DurationVar(&cfg.StopEvery, "stop", 0, "stop a process past the lease about that often; 0: never"+byBackend)
	flag.DurationVar(&cfg.StallEvery, "stall", 0, "stop a waiting process for seconds about that often; 0: never"+byBackend)
	flag.DurationVar(&cfg.FaultEvery, "harm", 0, "inject a server fault about that often; 0: never"+byBackend)
	flag.StringVar(&cfg.Faults, "only", "", "inject only those faults whose line in the report has this `text`")
	flag.StringVar(&cfg.Fence, "fence", "", "let the holders run fenced transactions on a further `server`: postgres or mariadb")
	flag.DurationVar(&cfg.CutOffEvery, "cut", 0, "cut a process off from its servers about that often; 0: never"+byBackend)
	flag.IntVar(&cfg.Processes, "processes", 0, "how many processes compete; fewer get more done on a busy machine"+byBackend)
	flag.IntVar(&cfg.Actors, "actors", 0, "how many goroutines of each process compete, at most 64 in all"+byBackend)
	flag.DurationVar(&cfg.Rest, "rest", 0, "let each goroutine pause for up to that long between operations, and hold for longer"+byBackend)
	flag.DurationVar(&cfg.Patience, "patience", 0, "fail if an acquire that must succeed takes longer (default 30s)")
	flag.IntVar(&cfg.Until.Kills, "kills", 0, "stop after so many kills, half of them inside; -for is then the most")
	flag.IntVar(&cfg.Until.Stops, "stops", 0, "and so many stops past the lease, where there is one")
	flag.IntVar(&cfg.Until.Sessions, "sessions", 0, "and so many sessions killed, where there are any")
	long := flag.Bool("long", false, "run the long fault test, whose times and rates follow from the backend and -kills alone")
	flag.BoolVar(&cfg.Slow, "slow", false, "delay every reply instead, with the default settings; -long includes that")
	phases := flag.Int("partitions", 0, "test a partition group instead, through so many `phases` of faults; -long includes two")
	var page evidencePage
	flag.Func("write", "put the result into the table of this `page`, such as docs/guarantees.md", page.set)
	settings := make(map[string]string)
	flag.Func("set", "give a setting this `name=value`, as the report has them, instead of picking one; may be repeated", func(s string) error {
		name, value, ok := strings.Cut(s, "=")
		if !ok {
			return errors.New("write name=value")
		}
		settings[name] = value
		return nil
	})
	flag.Parse()
	names := strings.Fields(*backends)
	endless := *long && cfg.Until.Kills < 1
	if len(names) == 0 || endless || *lasts <= 0 {
		fmt.Fprintln(os.Stderr, "torture: -backend needs a name, -for a positive time, and -long needs -kills")
		os.Exit(2)
	}
	var failed, skipped []string
	for _, backend := range names {
		cfg = torture.DefaultConfig(backend)
		flag.Parse() // Again, so that the flags override the defaults of the backend.
		cfg.For = *lasts
		cfg.Settings = settings
		cfg.Schemes = schemes
		for _, one := range planRuns(backend, cfg, *long, *phases, page) {
			switch err := one(); {
			case testenv.Unavailable(err):
				fmt.Fprintf(os.Stderr, "torture: skipped %s: %v\n", backend, err)
				skipped = append(skipped, backend)
			case err != nil:
				fmt.Fprintf(os.Stderr, "torture: FAILED %s: %v\n", backend, err)
				failed = append(failed, backend)
			}
		}
	}
	exit(failed, skipped)
}

// planRuns returns the runs of one backend that the flags ask for.
func planRuns(backend string, cfg torture.Config, long bool, phases int, page evidencePage) (runs []func() error) {
	slow, hasSlow := torture.SlowRun(backend)
	slow.Schemes = cfg.Schemes
	runSlow := func() error { return run(backend, slow, evidencePage{}) }
	if long { // The partitions and the slow run have no row of their own. They run first, so that their failure shows in the backend's row.
		runs = append(runs, func() error {
			page.groupErr = runGroup(backend, cfg, max(phases, 2))
			if hasSlow {
				page.groupErr = errors.Join(page.groupErr, runSlow())
			}
			return page.groupErr
		})
		for _, one := range torture.LongRuns(backend, cfg.Until.Kills) {
			one.Settings = cfg.Settings
			one.Schemes = cfg.Schemes
			runs = append(runs, func() error { return run(backend, one, page) })
		}
		return runs
	}
	if cfg.Slow {
		return append(runs, runSlow)
	}
	if phases > 0 {
		return append(runs, func() error { return runGroup(backend, cfg, phases) })
	}
	return append(runs, func() error { return run(backend, cfg, page) })
}

func runGroup(backend string, cfg torture.Config, phases int) (err error) {
	if cfg.Worker, err = os.Executable(); err != nil {
		return err
	}
	rep, err := torture.Group(context.Background(), backend, cfg, phases)
	fmt.Println(rep)
	return err
}

// exit names the backends that have not passed, and ends the program if there are any.
func exit(failed, skipped []string) {
	if len(failed)+len(skipped) == 0 {
		return
	}
	fmt.Fprintf(os.Stderr, "torture: failed: %v; skipped: %v\n", failed, skipped)
	if len(failed) > 0 {
		os.Exit(1)
	}
	os.Exit(3)
}

func run(backend string, cfg torture.Config, page evidencePage) error {
	var err error
	if cfg.Worker, err = os.Executable(); err != nil {
		return err
	}
	cfg.Progress = func(r torture.Report) {
		fmt.Fprintf(os.Stderr, "%s %s: round %d, %d kills, %d of them inside, %d holds, %d failures\n",
			time.Now().Format(time.TimeOnly), backend, r.Rounds, r.Kills, r.KillsInside, r.Holds, r.Failures)
	}
	rep, err := torture.Torture(context.Background(), backend, cfg)
	if testenv.Unavailable(err) && rep.Rounds == 0 {
		return err // Nothing was measured, so the page keeps its row.
	}
	fmt.Println(rep)
	if err != nil || rep.Err() != nil {
		fmt.Println("  the histories are in", rep.Dir)
	}
	if page.path != "" {
		measured := report.NewRun()
		measured.Commit = page.commit
		err = errors.Join(err, rep.WriteRow(page.path, measured, errors.Join(err, page.groupErr)))
	}
	return errors.Join(err, rep.Verdict().Err(), rep.CheckSettingsUsed(cfg.Settings))
}

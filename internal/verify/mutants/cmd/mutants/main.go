//go:build unix

// Mutants plants defects into the module core, one at a time: all that it can into the critical functions that have changed
// since the last release, and a seeded sample into the rest. It reports the defects that no test notices, and fails for
// those in critical code that equivalent.txt does not list. It runs in the root of the repository; see make mutants.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/internal/tools/release"
	"github.com/distlock/distlock-go/internal/verify/mutants"
)

// critical matches the files with the code for exclusion, tokens, leases, queues and a job's "once".
const critical = `^core/(` +
	`internal/(lease|queue|runrecord)/\w+|` +
	`driver/(acquire|epoch|export|failover|fence|handle|handover|hold|hold_parts|renew|wait)|` +
	`record/(acquire|batch|change|clock|codec|expiry|external_holder|free|hold|overflow|renew|restart_grace|state|sweep|timers)|` +
	`bucket/(proof|store)|acquireall|do|permits|` +
	`once|job_attempt|job_call|internal/decide/(record|start)` +
	`)\.go:`

func main() {
	s := &mutants.Search{
		Critical: regexp.MustCompile(critical),
		Dir:      "core",
		Judges:   []string{"../internal/integration/jobtest"},
		Skip:     regexp.MustCompile(`/locktest\.`), // These test the suite, on backends of their own.
		Scopes: []mutants.Scope{
			{Tests: regexp.MustCompile(`/core\.Test.*Partition`), Files: regexp.MustCompile(`partition|roster|balance`)},
			{Tests: regexp.MustCompile(`/core/(record|bucket)\.`), Files: regexp.MustCompile(`/(record|bucket|driver|credfile|errclass|lockurl|option)/`)},
			{Tests: regexp.MustCompile(`/jobtest\.`), Files: regexp.MustCompile(`calendar|decide`)},
		},
		Cache: ".cache/mutants",
		Log:   os.Stderr,
	}
	s.Only = regexp.MustCompile("")
	flag.StringVar(&s.Since, "since", release.Last(), "try all mutants of the critical functions that have changed since this `commit`")
	flag.Uint64Var(&s.OneIn, "one-in", 25, "of the other mutants, try one in so many; 1: all, 0: none")
	flag.Uint64Var(&s.Seed, "seed", 1, "the seed of that sample")
	flag.TextVar(s.Only, "only", s.Only, "leave out the mutants whose \"file: function: defect\" does not match this `expression`")
	flag.BoolVar(&s.Again, "again", false, "leave out the mutants that an earlier search has killed")
	flag.IntVar(&s.Jobs, "jobs", 3*runtime.NumCPU(), "how many tests run at a time; some only wait")
	limit := flag.Duration("for", 42*time.Minute, "the time after which the remaining mutants are reported as untried")
	flag.Parse()
	if err := run(s, *limit); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(s *mutants.Search, limit time.Duration) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if s.Equivalent, err = mutants.ReadEquivalent("internal/verify/mutants/equivalent.txt"); err != nil {
		return err
	}
	report, err := s.Run(ctx)
	if err != nil {
		return err
	}
	fmt.Print("\n", report)
	return report.Err()
}

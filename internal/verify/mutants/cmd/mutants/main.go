//go:build unix

// Mutants plants defects into the module core, one at a time: all that it can into the functions that have changed
// since the last release, and a seeded sample into the rest. It fails if no test notices one that is not listed in
// equivalent.txt. It runs in the root of the repository; see make mutants.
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

func main() {
	s := &mutants.Search{
		Dir:    "core",
		Judges: []string{"../internal/integration/jobtest"},
		Skip:   regexp.MustCompile(`/locktest\.`), // These test the suite, on backends of their own.
		Scopes: []mutants.Scope{
			{Tests: regexp.MustCompile(`/core\.Test.*Partition`), Files: regexp.MustCompile(`partition|roster|balance`)},
			{Tests: regexp.MustCompile(`/jobtest\.`), Files: regexp.MustCompile(`calendar|decide`)},
		},
		Cache: ".cache/mutants",
		Log:   os.Stderr,
	}
	s.Only = regexp.MustCompile("")
	flag.StringVar(&s.Since, "since", release.Last(), "try all mutants of the functions that have changed since this `commit`")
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

package mutants

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"sync"
	"time"
)

// A Search plants every mutant of some packages and has their tests judge them.
type Search struct {
	Dir      string        // of the module
	Packages []string      // as the go command names them in Dir, such as ./driver
	Timeout  time.Duration // of the tests of one package; 0: 5 s and five times what they take without a mutant
	Jobs     int           // how many mutants are tried at a time; 0: one

	// Judges are more packages, such as ./memory, which get no mutants but whose tests
	// judge them too. Those of their tests that match Skip are left out.
	Judges []string
	Skip   string

	// Equivalent maps the keys of mutants that no test could detect to the reasons. An
	// entry that matches no mutant fails the search, because the source has changed,
	// unless its file belongs to another package.
	Equivalent map[string]string

	// Only, if not nil, leaves all mutants out whose key does not match it.
	Only *regexp.Regexp

	// Survivor, if not nil, is called for each mutant that no test has noticed as soon as
	// that is known, by one goroutine at a time.
	Survivor func(Mutant)
}

// Run runs the search. It returns an error, and no report, if the packages do not pass
// their tests without any mutant, before the search or after it, or if an entry of
// Equivalent matches no mutant.
func (s *Search) Run(ctx context.Context) (Report, error) {
	packages, all, err := s.load(ctx)
	if err != nil {
		return nil, err
	}
	tmp, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(tmp)
	uncompilable, err := s.build(ctx, tmp, packages)
	if err != nil {
		return nil, err
	}
	if err := s.baseline(ctx, packages); err != nil {
		return nil, err
	}
	for _, p := range packages {
		if err := s.survey(ctx, tmp, p); err != nil {
			return nil, err
		}
	}
	report, err := s.testAll(ctx, packages, all, uncompilable)
	if err != nil {
		return nil, err
	}
	// Flaky tests would have killed mutants that they do not detect.
	if err := s.baseline(ctx, packages); err != nil {
		return nil, fmt.Errorf("after the search: %w", err)
	}
	return report, nil
}

// testAll tests the mutants, several at a time, except those whose outcome is known.
func (s *Search) testAll(ctx context.Context, packages []*pkg, all []Mutant, uncompilable map[int]bool) (Report, error) {
	report := make(Report)
	for _, m := range all {
		report[m.Package] = &Tally{Outcomes: make(map[Outcome]int)}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var mu sync.Mutex // guards report
	var wg sync.WaitGroup
	work := make(chan Mutant)
	for range max(s.Jobs, 1) {
		wg.Go(func() {
			for m := range work {
				outcome, err := s.try(ctx, packages, m)
				if err != nil {
					cancel(err)
					continue
				}
				mu.Lock()
				report[m.Package].Outcomes[outcome]++
				if outcome == Survived && s.Survivor != nil {
					s.Survivor(m)
				}
				mu.Unlock()
			}
		})
	}
	for _, m := range all {
		if s.Only != nil && !s.Only.MatchString(m.Key()) {
			continue
		}
		mu.Lock()
		tally := report[m.Package]
		equivalent := s.Equivalent[m.Key()] != ""
		switch {
		case equivalent:
			tally.Equivalent++
		case uncompilable[m.number]:
			tally.Outcomes[Uncompilable]++
		}
		mu.Unlock()
		if !equivalent && !uncompilable[m.number] {
			work <- m
		}
	}
	close(work)
	wg.Wait()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return report, nil
}

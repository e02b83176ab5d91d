//go:build unix

package mutants

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// A Search plants mutants into a module, and has tests judge them.
type Search struct {
	Choice

	// Dir is the module. Packages whose names end in "test" are test suites, and get no mutants.
	Dir string

	Judges []string       // packages outside Dir whose tests judge too, as the go command names them in Dir
	Skip   *regexp.Regexp // tests that do not judge, as "import/path.TestName"; may be nil
	Jobs   int            // how many tests run at a time; 0: one
	Log    io.Writer      // gets a line for each mutant, as soon as it is judged

	// Scopes restrict slow tests, which each survivor would have to pass.
	Scopes []Scope

	// Cache is a folder for what makes the next search quicker: which mutants each test reaches, and
	// which test has killed each mutant.
	Cache string

	// Only, if not nil, leaves out every mutant whose key does not match.
	Only *regexp.Regexp

	// Again leaves out the mutants that a test has killed in an earlier search.
	Again bool
}

// A Scope lets some tests judge only the mutants in some files.
type Scope struct {
	Tests *regexp.Regexp // as Search.Skip
	Files *regexp.Regexp
}

func (s *Search) inScope(t *test, m Mutant) bool {
	return !slices.ContainsFunc(s.Scopes, func(scope Scope) bool {
		return scope.Tests.MatchString(t.String()) && !scope.Files.MatchString(m.File)
	})
}

// Run runs the search, first on the changed functions and then on the sample. If ctx ends meanwhile, the report has
// the remaining mutants as [Untried].
func (s *Search) Run(ctx context.Context) (*Report, error) {
	packages, all, err := s.load(ctx)
	if err != nil {
		return nil, err
	}
	changed, sample, err := s.choose(ctx, s.Dir, all)
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(s.Log, "of %d mutants, %d are in changed functions and %d in the sample of seed %d\n", len(all), len(changed), len(sample), s.Seed)
	if err := os.MkdirAll(s.Cache, 0o755); err != nil { // Test servers run as another user, from folders beside this one.
		return nil, err
	}
	tmp, err := os.MkdirTemp("", "mutants")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(tmp)
	t := &trial{
		Search:  s,
		report:  Report{All: len(all), Changed: Tally{}, Sample: Tally{}},
		killers: make(map[string]string),
		kills:   make(map[killSite]int),
	}
	s.readCache("killers", &t.killers)
	if t.uncompilable, err = s.build(ctx, tmp, packages, slices.Concat(changed, sample)); err != nil {
		return nil, err
	}
	if t.tests, err = s.survey(ctx, tmp, packages, t.noteProblem); err != nil {
		return nil, err
	}
	t.running.SetLimit(max(s.Jobs, 1))
	t.start(ctx, changed, t.report.Changed)
	t.start(ctx, sample, t.report.Sample)
	t.noteProblem(t.running.Wait())
	return &t.report, nil
}

// A trial is the state of one run of a search.
type trial struct {
	*Search
	tests        []*test
	uncompilable map[int]bool // by the mutant's number
	running      errgroup.Group

	mu      sync.Mutex
	report  Report
	killers map[string]string // the test that has last killed a mutant, by the mutant's key
	kills   map[killSite]int
}

// A killSite counts the mutants of a function that a test has killed.
type killSite struct {
	function string
	test     *test
}

func (t *trial) noteProblem(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.report.Problems = errors.Join(t.report.Problems, err)
}

// start starts to try the mutants, whose outcomes go into tally.
func (t *trial) start(ctx context.Context, mutants []Mutant, tally Tally) {
	for _, m := range mutants {
		wanted := t.Only == nil || t.Only.MatchString(m.Key())
		killedBefore := t.Again && t.lastKiller(m) != ""
		if !wanted || killedBefore {
			continue
		}
		t.running.Go(func() error {
			began := time.Now()
			outcome, killer := t.try(ctx, m)
			if killer != nil && t.isListed(m) {
				t.noteProblem(fmt.Errorf("%q is listed as equivalent, but %v kills it; remove it from the list", m.Key(), killer))
			}
			unnoticed := outcome == Survived || outcome == Unreached
			switch {
			case unnoticed && t.isListed(m):
				outcome = Equivalent
			case unnoticed && !t.isCritical(m):
				outcome = Tolerated
			}
			t.mu.Lock()
			defer t.mu.Unlock()
			tally[outcome] = append(tally[outcome], m)
			switch {
			case killer != nil:
				t.killers[m.Key()] = killer.String()
				t.kills[killSite{m.function, killer}]++
				fmt.Fprintf(t.Log, "%s after %.1f s, by %s: %v\n", outcome, time.Since(began).Seconds(), killer.Name, m)
			case unnoticed:
				delete(t.killers, m.Key())
				fmt.Fprintf(t.Log, "%s after %.1f s: %v\n", outcome, time.Since(began).Seconds(), m)
			}
			return t.writeCache("killers", t.killers)
		})
	}
}

func (t *trial) lastKiller(m Mutant) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.killers[m.Key()]
}

// try runs tests with a mutant, until one notices it.
func (t *trial) try(ctx context.Context, m Mutant) (_ Outcome, killer *test) {
	tests := t.testsFor(m)
	switch {
	case t.uncompilable[m.number]:
		return Uncompilable, nil
	case len(tests) == 0:
		return Unreached, nil
	}
	for _, test := range tests {
		switch outcome, err := test.judge(ctx, m.number); {
		case ctx.Err() != nil:
			return Untried, nil
		case err != nil:
			t.noteProblem(err)
		case outcome != Survived:
			return outcome, test
		}
	}
	return Survived, nil
}

// testsFor returns the tests that reach a mutant, in the order that is likely to kill it soonest. Its last killer comes
// first. The others go by their duration, which counts less if they have killed mutants of the same function.
func (t *trial) testsFor(m Mutant) (tests []*test) {
	t.mu.Lock()
	defer t.mu.Unlock()
	cost := make(map[*test]time.Duration)
	for _, test := range t.tests {
		if test.String() == t.killers[m.Key()] {
			tests = append(tests, test)
		} else if _, reaches := slices.BinarySearch(test.Reaches, m.number); reaches && t.inScope(test, m) {
			tests = append(tests, test)
			cost[test] = test.Duration / time.Duration(1+5*t.kills[killSite{m.function, test}])
		}
	}
	slices.SortStableFunc(tests, func(a, b *test) int { return cmp.Compare(cost[a], cost[b]) })
	return tests
}

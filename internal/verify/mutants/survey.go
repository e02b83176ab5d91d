package mutants

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// A surveyedTest is a test that passes when it runs alone.
type surveyedTest struct {
	name     string
	duration time.Duration
	reaches  map[int]bool // the numbers of the mutants whose code it executes
}

// A selection is some of the tests of a package.
type selection struct {
	*pkg
	names    []string      // empty: all
	expected time.Duration // how long they take without a mutant
}

func (p *pkg) allTests() selection { return selection{pkg: p, expected: p.duration} }

// survey runs each test of a package alone, and records which mutants it reaches.
func (s *Search) survey(ctx context.Context, tmp string, p *pkg) error {
	if p.tests == "" {
		return nil
	}
	list, err := p.command(ctx, "-test.list=^(Test|Example|Fuzz)").Output()
	if err != nil {
		return err
	}
	log := filepath.Join(tmp, "reached")
	for name := range strings.FieldsSeq(string(list)) {
		if err := os.WriteFile(log, nil, 0o600); err != nil {
			return err
		}
		start := time.Now()
		outcome, _, err := s.run(ctx, selection{pkg: p, names: []string{name}}, 0, reachedEnv+"="+log)
		if err != nil {
			return err
		}
		if outcome != Survived { // The test still judges together with all others.
			continue
		}
		test := surveyedTest{name: name, duration: time.Since(start), reaches: make(map[int]bool)}
		reached, err := os.ReadFile(log)
		if err != nil {
			return err
		}
		for field := range strings.FieldsSeq(string(reached)) {
			number, err := strconv.Atoi(field)
			if err != nil {
				return err
			}
			test.reaches[number] = true
		}
		p.surveyed = append(p.surveyed, test)
	}
	return nil
}

// quickTest is the duration below which a test counts as quick.
const quickTest = 50 * time.Millisecond

// selections returns the tests in the order in which they judge a mutant: the quick ones that reach it, the slow
// ones that do, and then all. So the survey only saves time, and a survivor has passed every test.
func selections(packages []*pkg, number int) (all []selection) {
	for _, quick := range []bool{true, false} {
		for _, p := range packages {
			some := selection{pkg: p}
			for _, test := range p.surveyed {
				if test.reaches[number] && quick == (test.duration < quickTest) {
					some.names = append(some.names, test.name)
					some.expected = min(some.expected+test.duration, p.duration)
				}
			}
			if len(some.names) > 0 {
				all = append(all, some)
			}
		}
	}
	for _, p := range packages {
		all = append(all, p.allTests())
	}
	return all
}

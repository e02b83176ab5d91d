//go:build unix

package mutants

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// An Outcome is the result of testing a mutant.
type Outcome string

// The outcomes. Survived and Unreached fail a search.
const (
	Killed       Outcome = "killed"       // a test failed
	TimedOut     Outcome = "timed out"    // a test did not end
	Uncompilable Outcome = "uncompilable" // the mutant does not compile
	Equivalent   Outcome = "equivalent"   // no test notices it, and Choice.Equivalent says why
	Tolerated    Outcome = "tolerated"    // no test notices it, but it is not critical
	Survived     Outcome = "survived"     // tests reach it, and pass
	Unreached    Outcome = "unreached"    // no test runs its code or, for a comparison, has equal operands
	Untried      Outcome = "untried"      // the search ended first
)

// A Tally has mutants by their outcome.
type Tally map[Outcome][]Mutant

// A Report is the result of a search.
type Report struct {
	All             int // the mutants of the module, chosen or not
	Changed, Sample Tally
	Problems        error // tests that could not judge, as when they fail without a mutant
}

// Survivors returns the critical mutants that no test has noticed, in the order of the sources.
func (r *Report) Survivors() []Mutant {
	all := slices.Concat(r.Changed[Survived], r.Changed[Unreached], r.Sample[Survived], r.Sample[Unreached])
	slices.SortFunc(all, func(a, b Mutant) int { return a.number - b.number })
	return all
}

// Err returns nil if every chosen mutant was judged, and no critical one has survived. So a slow machine cannot pass what a quick one fails.
func (r *Report) Err() error {
	err := r.Problems
	if n := len(r.Survivors()); n > 0 {
		err = errors.Join(err, fmt.Errorf("%d mutants have survived: add a test for each, list it as equivalent, or delete its code", n))
	}
	if n := len(r.Changed[Untried]) + len(r.Sample[Untried]); n > 0 {
		err = errors.Join(err, fmt.Errorf("%d chosen mutants were not tried in time; the next search is quicker, because it knows the killers", n))
	}
	return err
}

// String returns the keys of the survivors, and a table of the outcomes.
func (r *Report) String() string {
	var text strings.Builder
	for _, m := range slices.Concat(r.Changed[Tolerated], r.Sample[Tolerated]) {
		fmt.Fprintln(&text, "not critical:", m.Key())
	}
	for _, m := range r.Survivors() {
		fmt.Fprintln(&text, m.Key())
	}
	const row = "%-12v %8v %8v\n"
	fmt.Fprintf(&text, "\n"+row, "", "changed", "sample")
	leftOut := r.All
	for _, o := range []Outcome{Killed, TimedOut, Uncompilable, Equivalent, Tolerated, Survived, Unreached, Untried} {
		fmt.Fprintf(&text, row, o, len(r.Changed[o]), len(r.Sample[o]))
		leftOut -= len(r.Changed[o]) + len(r.Sample[o])
	}
	fmt.Fprintf(&text, "%d of %d mutants were left out\n", leftOut, r.All)
	return text.String()
}

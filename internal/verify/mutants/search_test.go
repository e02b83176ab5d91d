//go:build unix

package mutants

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const source = `
func Max(a, b int) int {
	if a > b {
		return a
	}
	return b
}

func Grow(n int) int {
	n += 2
	return n
}

func Twice(n int) (m int) {
	f := func() { m = 2 * n }
	f()
	return m
}
`

// module writes a module with a package and its test, and returns its folder.
func module(t *testing.T, source, test string) string {
	t.Helper()
	t.Setenv("GOWORK", "off")
	dir := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":      "module example.com/m\n\ngo 1.27\n",
		"m/m.go":      "package m\n" + source,
		"m/m_test.go": "package m\n\nimport \"testing\"\n\n" + test,
	} {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

const checksMax = `func Test(t *testing.T) {
	if Max(1, 2) != 2 || Max(2, 1) != 2 || Grow(1) != 3 {
		t.Fatal()
	}
}
`

// newSearch returns a search of all mutants.
func newSearch(t *testing.T, dir string) *Search {
	return &Search{Dir: dir, OneIn: 1, Cache: t.TempDir(), Log: t.Output()}
}

func run(t *testing.T, s *Search) *Report {
	t.Helper()
	report, err := s.Run(t.Context())
	require.NoError(t, err)
	return report
}

func descriptions(mutants []Mutant) (all []string) {
	for _, m := range mutants {
		all = append(all, m.What)
	}
	return all
}

func TestSurvivorsFailTheSearchUntilATestIsAdded(t *testing.T) {
	s := newSearch(t, module(t, source, checksMax))
	s.Equivalent = map[string]string{s.Dir + "/m/m.go: Max: > became >=: a > b": "the two are the same then"}
	report := run(t, s)
	require.Len(t, report.Sample[Killed], 2)
	require.Len(t, report.Sample[Equivalent], 1)
	require.Equal(t, []string{"Twice: removed: m = 2 * n", "Twice: removed: f()"}, descriptions(report.Survivors()))
	require.ErrorContains(t, report.Err(), "2 mutants have survived")

	const added = `package m; import "testing"; func TestTwice(t *testing.T) { if Twice(2) != 4 { t.Fatal() } }`
	require.NoError(t, os.WriteFile(filepath.Join(s.Dir, "m/twice_test.go"), []byte(added), 0o600))
	s.Again = true
	again := run(t, s)
	require.NoError(t, again.Err())
	require.Equal(t, report.Survivors(), again.Sample[Killed])
	require.Contains(t, again.String(), "2 of 5 mutants were left out")
}

func TestOnlyCriticalSurvivorsFailTheSearch(t *testing.T) {
	s := newSearch(t, module(t, source, checksMax))
	s.Critical = regexp.MustCompile(": Grow: ")
	report := run(t, s)
	require.NoError(t, report.Err())
	require.Len(t, report.Sample[Tolerated], 3)
	require.Contains(t, report.String(), "Twice: removed: f()")

	s.Critical = regexp.MustCompile(": Twice: ")
	require.ErrorContains(t, run(t, s).Err(), "2 mutants have survived")
}

func TestAListedMutantThatDiesFailsTheSearch(t *testing.T) {
	s := newSearch(t, module(t, source, checksMax))
	s.OneIn = 0
	s.Equivalent = map[string]string{s.Dir + "/m/m.go: Grow: removed: n += 2": "a wrong reason"}
	require.ErrorContains(t, run(t, s).Err(), "is listed as equivalent, but example.com/m/m.Test kills it")
}

func TestOnlyAndScopesNarrowASearch(t *testing.T) {
	s := newSearch(t, module(t, source, checksMax))
	s.Only = regexp.MustCompile("Grow")
	s.Scopes = []Scope{{Tests: regexp.MustCompile(`/m\.Test$`), Files: regexp.MustCompile("other.go")}}
	require.Equal(t, []string{"Grow: removed: n += 2"}, descriptions(run(t, s).Survivors()))
}

func TestChangedFunctionsAreChosen(t *testing.T) {
	dir := module(t, source, checksMax)
	for _, args := range []string{"init", "add .", "-c user.name=test -c user.email=test@example.com commit -m first"} {
		require.NoError(t, exec.CommandContext(t.Context(), "git", append([]string{"-C", dir}, strings.Fields(args)...)...).Run())
	}
	edit := strings.NewReplacer("n += 2", "n += 3", "return b", "// A comment.\n\nreturn b")
	all, err := mutate("moved.go", []byte("package m"+edit.Replace(source)), 1)
	require.NoError(t, err)
	changed, sample, err := Choice{Since: "HEAD", OneIn: 1}.choose(t.Context(), filepath.Join(dir, "m"), all)
	require.NoError(t, err)
	require.Equal(t, []string{"Grow: removed: n += 3"}, descriptions(changed))
	require.Len(t, sample, 4)
}

func TestTheSampleDependsOnTheSeedAndNotOnOtherCode(t *testing.T) {
	sample := func(seed uint64, otherCode string) []string {
		all, err := mutate("m.go", []byte("package m"+otherCode+"\nfunc f() {"+strings.Repeat("f();", 1000)+"}"), 1)
		require.NoError(t, err)
		_, chosen, err := Choice{Seed: seed, OneIn: 10}.choose(t.Context(), ".", all[len(all)-1000:])
		require.NoError(t, err)
		require.InDelta(t, 100, len(chosen), 30)
		return descriptions(chosen)
	}
	require.Equal(t, sample(1, ""), sample(1, source))
	require.NotEqual(t, sample(1, ""), sample(2, ""))
}

// Run 1 of the test is the survey, and run 2 the first with the mutant, which the test cannot notice.
func TestABusyMachineKillsNoMutant(t *testing.T) {
	dir := module(t, "func Grow(n int) { n++ }", `import ("os"; "time")
func Test(t *testing.T) {
	Grow(1)
	runs, _ := os.ReadFile(os.Getenv("RUNS"))
	os.WriteFile(os.Getenv("RUNS"), append(runs, 0), 0o600)
	switch (os.Getenv("SCRIPT") + ".........")[len(runs)] {
	case 'F':
		t.Fatal()
	case 'H':
		time.Sleep(time.Hour)
	}
}`)
	for script, problem := range map[string]error{".F": nil, ".H": nil, ".FFF": errBaselineFails, "FFFF": errBaselineFails} {
		t.Setenv("RUNS", filepath.Join(t.TempDir(), "runs"))
		t.Setenv("SCRIPT", script)
		report := run(t, newSearch(t, dir))
		require.Len(t, report.Survivors(), 1, script)
		require.ErrorIs(t, report.Problems, problem, script)
	}
}

// A cancelOnKill is a log that ends the search at its first kill.
type cancelOnKill context.CancelFunc

func (cancel cancelOnKill) Write(line []byte) (int, error) {
	if strings.HasPrefix(string(line), string(Killed)) {
		cancel()
	}
	return len(line), nil
}

func TestASearchThatEndsEarlyReportsAndFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s := newSearch(t, module(t, source, checksMax))
	s.Log = cancelOnKill(cancel)
	report, err := s.Run(ctx)
	require.NoError(t, err)
	require.Len(t, report.Sample[Killed], 1)
	require.ErrorContains(t, report.Err(), "1 chosen mutants were not tried")
}

// The switches leave a program as it was: operands are evaluated once and only if they
// count, a defer is that of the function, and a break that of the loop.
func TestSwitchesChangeNothing(t *testing.T) {
	dir := module(t, `
func Order(see func(int) int) bool {
	return see(1) < 1 || see(2) <= 2 && see(3) > 3 || (see(4) >= 4 && // Why not.
		see(5) == 5) && see(6) <= 6
}

func Loop(see func(int) int) {
	defer see(3)
	for {
		switch {
		case see(1) == 1 && see(2) <= 2:
			defer func() { see(4) }()
		}
		break
	}
	see(5)
}
`, `func Test(t *testing.T) {
	var seen []int
	see := func(n int) int { seen = append(seen, n); return n }
	if !Order(see) || len(seen) != 6 {
		t.Fatal(seen)
	}
	seen = nil
	Loop(see)
	if len(seen) != 5 || seen[0] != 1 || seen[1] != 2 || seen[2] != 5 || seen[3] != 4 || seen[4] != 3 {
		t.Fatal(seen)
	}
}
`)
	report := run(t, newSearch(t, dir))
	require.NoError(t, report.Err())
	require.Equal(t, []string{"Loop: removed: break"}, descriptions(report.Sample[TimedOut]))
	require.Len(t, report.Sample[Killed], report.All-1)
}

func TestWhatDoesNotCompileIsLeftOut(t *testing.T) {
	dir := module(t, `
type Answer bool

func Less(a, b int) Answer {
	return a < b
}

func Must(n int) int {
	if n != 0 {
		return n
	}
	panic("zero")
}
`, `func Test(t *testing.T) {
	if !Less(1, 2) || Must(1) != 1 {
		t.Fatal()
	}
}
`)
	// Less cannot return a plain bool, and Must lacks a final return.
	report := run(t, newSearch(t, dir))
	require.Len(t, report.Sample[Uncompilable], 2)
	require.Len(t, report.Sample[Killed], 1)
}

func TestStaleEquivalentIsReported(t *testing.T) {
	s := newSearch(t, module(t, source, checksMax))
	stale := s.Dir + "/m/m.go: Min: > became >=: a > b"
	s.Equivalent = map[string]string{stale: "it was once"}
	_, err := s.Run(t.Context())
	require.ErrorContains(t, err, stale)
}

func TestTestsThatDoNotCompileAreAnError(t *testing.T) {
	_, err := newSearch(t, module(t, source, "func Test(t *testing.T) { nonsense }")).Run(t.Context())
	require.ErrorContains(t, err, "do not build")
}

// TestEquivalent checks that the list of make mutants matches the sources.
func TestEquivalent(t *testing.T) {
	t.Chdir("../../..")
	list, err := ReadEquivalent("internal/verify/mutants/equivalent.txt")
	require.NoError(t, err)
	require.NotEmpty(t, list)
	_, _, err = (&Search{Dir: "core", Equivalent: list}).load(t.Context())
	require.NoError(t, err)
}

package locktest_test

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/memory"
)

// mutantVariable is the environment variable that names the mutant for TestMutant.
const mutantVariable = "DISTLOCK_LOCKTEST_MUTANT"

// A mutant is the memory backend with one defect.
type mutant struct {
	name string

	// open wraps a correct provider in one that has the defect.
	open func(correct core.Provider) core.Provider

	// ownServer gives each provider its own server.
	ownServer bool

	// lease is the lease duration of the holds, or 0.
	lease time.Duration

	// caughtBy lists the cases that must fail, by group and name.
	caughtBy []string
}

var mutants = slices.Concat(holdMutants, endMutants, kindMutants, valueMutants, leaseMutants)

// TestNightlyDefectsFailTheirCases shows that each defect fails the cases that are meant to find it. A
// suite that cannot fail proves nothing.
func TestNightlyDefectsFailTheirCases(t *testing.T) {
	locktest.Nightly(t)
	var all []string
	for _, m := range mutants {
		all = append(all, m.caughtBy...)
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			mustCatch(t, "TestMutant", m.name, m.caughtBy)
		})
	}
	t.Run(noDefect, func(t *testing.T) { // The control: without a defect, the same cases pass.
		t.Parallel()
		if failed, out := runMutant(t, "TestMutant", noDefect, all); len(failed) > 0 {
			t.Errorf("without a defect these cases fail: %q\n%s", failed, out)
		}
	})
}

// noDefect is the name of the control, which has no defect.
const noDefect = "no-defect"

// mustCatch runs a mutant, and fails unless all of the cases fail. Cases that passed are run
// again, because a race needs luck to show, especially on a busy machine.
func mustCatch(t *testing.T, test, mutant string, cases []string) {
	t.Helper()
	var out string
	missed := cases
	for range 10 {
		var failed []string
		failed, out = runMutant(t, test, mutant, missed)
		missed = slices.DeleteFunc(slices.Clone(missed), func(c string) bool { return slices.Contains(failed, c) })
		if len(missed) == 0 {
			return
		}
	}
	t.Errorf("the cases %q do not find the defect\n%s", missed, out)
}

// runMutant runs some cases on a mutant in a process of its own, and returns
// those that failed.
func runMutant(t *testing.T, test, mutant string, cases []string) (failed []string, out string) {
	t.Helper()
	var groups, names []string
	for _, c := range cases {
		group, name, _ := strings.Cut(c, "/")
		groups, names = append(groups, group), append(names, name)
	}
	cmd := exec.Command(os.Args[0], "-test.v", "-test.timeout=60s",
		"-test.run=^"+test+"$/^("+strings.Join(groups, "|")+")$/^("+strings.Join(names, "|")+")$")
	cmd.Env = append(os.Environ(), mutantVariable+"="+mutant)
	text, _ := cmd.CombinedOutput() // It should fail.
	result := regexp.MustCompile(`(?m)^ +--- (FAIL|PASS): \w+/(\S+/\S+) `).FindAllStringSubmatch(string(text), -1)
	if len(result) == 0 {
		t.Fatalf("no case has run:\n%s", text)
	}
	for _, r := range result {
		if r[1] == "FAIL" {
			failed = append(failed, r[2])
		}
	}
	return failed, string(text)
}

// TestMutant runs the suite on one mutant.
func TestMutant(t *testing.T) {
	name := os.Getenv(mutantVariable)
	if name == "" {
		t.Skip("for TestNightlyDefectsFailTheirCases only")
	}
	if part := os.Getenv(silentVariable); part != "" && part == os.Getenv("DISTLOCK_LOCKTEST_PART") {
		t.Skip("for TestParallelRunReportsFailures")
	}
	parallel, _ := strconv.Atoi(os.Getenv(parallelVariable))
	m, timeout := mutant{open: func(p core.Provider) core.Provider { return p }}, 500*time.Millisecond
	if name != noDefect {
		m = mutants[slices.IndexFunc(mutants, func(m mutant) bool { return m.name == name })]
	}
	if name == noDefect || parallel > 0 { // Most of the cases must pass.
		timeout = time.Minute
	}
	server := memory.NewServer()
	locktest.Run(t, locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			opts := &memory.Options{Server: server, Observer: o, Lease: m.lease}
			if m.ownServer {
				opts.Server = nil
			}
			p, err := memory.New(opts)
			if err != nil {
				t.Fatal(err)
			}
			return m.open(p)
		},
		Lose: func(t testing.TB, p core.Provider, kind core.Kind, name string) {
			if f, ok := p.(*faultyProvider); ok {
				p = f.Provider
			}
			if _, err := p.(core.Breaker).Break(t.Context(), kind, name); err != nil {
				t.Fatal(err)
			}
		},
		Tokens:   true,
		Words:    true,
		Raised:   true,
		Fair:     true,
		Lease:    m.lease,
		Renewed:  m.lease > 0,
		Patience: timeout,
		Pause:    3 * time.Millisecond,
		Parallel: parallel,
	})
}

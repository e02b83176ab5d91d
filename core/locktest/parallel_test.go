package locktest_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/core/memory"
)

// Environment variables for TestMutant: parallelVariable sets Harness.Parallel, and
// silentVariable names a group that reports nothing.
const (
	parallelVariable = "DISTLOCK_LOCKTEST_PARALLEL"
	silentVariable   = "DISTLOCK_LOCKTEST_SILENT"
)

// A case that fails in a child process fails its group and the run, and so does a group that
// reports nothing. The other groups pass.
func TestParallelRunReportsFailures(t *testing.T) {
	cmd := exec.Command(os.Args[0], "-test.v", "-test.timeout=5m", "-test.run=^TestMutant$")
	cmd.Env = append(os.Environ(), mutantVariable+"=one-permit-too-many", parallelVariable+"=8", silentVariable+"=Names")
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Error("the run has passed")
	}
	outcome := make(map[string][]string)
	for _, m := range regexp.MustCompile(`(?m)^    --- (PASS|FAIL): TestMutant/(\S+) `).FindAllStringSubmatch(string(out), -1) {
		outcome[m[1]] = append(outcome[m[1]], m[2])
	}
	for want, parts := range map[string][]string{"FAIL": {"Semaphore1", "Permits", "Names"}, "PASS": {"Lock", "Writer", "Readers"}} {
		for _, part := range parts {
			if !slices.Contains(outcome[want], part) {
				t.Errorf("want %s for %s\n%s", want, part, out)
			}
		}
	}
}

// markerVariable names a directory for TestRareDefect, whose defect shows only in the run that can
// create the directory.
const markerVariable = "DISTLOCK_LOCKTEST_MARKER"

// TestRareDefect runs the suite on a backend that grants a held lock once, after a failed renewal.
func TestRareDefect(t *testing.T) {
	marker := os.Getenv(markerVariable)
	if marker == "" {
		t.Skip("for TestFailureAfterALateRenewalCounts only")
	}
	server, opened := memory.NewServer(), 0
	locktest.Run(t, locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			if !strings.HasSuffix(t.Name(), "/Lock/excludes") {
				t.Skip("one case is enough")
			}
			opts := &memory.Options{Server: server, Lease: time.Minute, Observer: o}
			if opened++; opened == 2 && os.Mkdir(marker, 0o700) == nil {
				o.Observe(context.Background(), core.Event{Type: core.EventRenewFailed, Err: errors.New("timeout")})
				opts.Server = nil
			}
			p, err := memory.New(opts)
			if err != nil {
				t.Fatal(err)
			}
			return p
		},
		Lease: time.Minute, Renewed: true, Parallel: 4,
	})
}

func TestFailureAfterALateRenewalCounts(t *testing.T) {
	cmd := exec.Command(os.Args[0], "-test.v", "-test.timeout=5m", "-test.run=^TestRareDefect$")
	cmd.Env = append(os.Environ(), markerVariable+"="+filepath.Join(t.TempDir(), "shown"))
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "succeeded although the lock is held") {
		t.Errorf("the suite ended with %v; want a failure for two holders:\n%s", err, out)
	}
}

// TestCaseNames prints the name of each case that opens a provider, with the part that it runs in.
func TestCaseNames(t *testing.T) {
	spread := os.Getenv(spreadVariable)
	if spread == "" {
		t.Skip("for TestEachCaseRunsOnce only")
	}
	h := locktest.Harness{
		Open: func(t testing.TB, _ core.Observer) core.Provider {
			t.Skipf("case %s in %q", strings.TrimPrefix(t.Name(), "TestCaseNames/"), os.Getenv("DISTLOCK_LOCKTEST_PART"))
			return nil
		},
		Lose:   func(testing.TB, core.Provider, core.Kind, string) {},
		Tokens: true, Lease: time.Minute, Renewed: true, Brief: spread == "brief",
	}
	if spread == "processes" {
		h.Parallel, h.Waiting = 4, 4
	}
	locktest.Run(t, h)
}

// spreadVariable says how TestCaseNames runs the suite.
const spreadVariable = "DISTLOCK_LOCKTEST_SPREAD"

// Harness.Parallel and Harness.Waiting neither drop nor repeat a case, and Harness.Brief drops
// only cases that the group Lock has too.
func TestEachCaseRunsOnce(t *testing.T) {
	run := func(spread string) (names []string, parts map[string]string) {
		cmd := exec.Command(os.Args[0], "-test.v", "-test.timeout=5m", "-test.run=^TestCaseNames$")
		cmd.Env = append(os.Environ(), spreadVariable+"="+spread)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		parts = make(map[string]string)
		for _, m := range regexp.MustCompile(`case (\S+) in "(.*)"`).FindAllStringSubmatch(string(out), -1) {
			names, parts[m[1]] = append(names, m[1]), m[2]
		}
		slices.Sort(names)
		return names, parts
	}
	all, _ := run("one process")
	spread, parts := run("processes")
	if !slices.Equal(all, spread) {
		t.Errorf("one process runs\n%q\nand several run\n%q", all, spread)
	}
	for name, want := range map[string]string{"Lock/excludes": "Lock", "Writer/loss-is-reported": "Writer/loss-is-reported"} {
		if parts[name] != want {
			t.Errorf("%s runs in the part %q, want %q", name, parts[name], want)
		}
	}
	brief, _ := run("brief")
	if !slices.Contains(brief, "Writer/excludes") || slices.Contains(brief, "Writer/not-reentrant") {
		t.Errorf("the brief suite has the cases %q", brief)
	}
	for _, name := range all {
		_, rule, _ := strings.Cut(name, "/")
		if !slices.Contains(brief, name) && !slices.Contains(brief, "Lock/"+rule) {
			t.Errorf("the brief suite has no case for %s", name)
		}
	}
}

package torture

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/bench/report"
	"github.com/distlock/distlock-go/internal/tools/release"
)

func TestSimultaneousRunsAllGetTheirRows(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "page.md")
	require.NoError(t, os.WriteFile(path, []byte("<!-- generated: faults -->\n<!-- end -->\n"), 0o600))
	const runs = 50
	var writing errgroup.Group
	for i := range runs {
		writing.Go(func() error { return Report{Backend: fmt.Sprint("backend", i)}.WriteRow(path, report.Run{}, nil) })
	}
	require.NoError(t, writing.Wait())
	page, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, runs, strings.Count(string(page), "| `backend"))
}

func TestThePageKeepsOtherRunsAndShowsFailures(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "page.md")
	require.NoError(t, os.WriteFile(path, []byte("before\n<!-- generated: faults -->\n<!-- end -->\nafter\n"), 0o600))
	write := func(r Report, date, machine string, runErr error) string {
		require.NoError(t, r.WriteRow(path, report.Run{Commit: "0123abcd", Date: date, Machine: machine}, runErr))
		page, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(page)
	}
	good := Report{
		Backend: "redis", Rounds: 2, Duration: time.Minute, Holds: 12345, Kills: 1000, KillsInside: 500,
		Timing: Timing{Rounds: 1, Recoveries: 1, Duration: 40 * time.Second},
	}
	const row = "| `redis` | 60 (40) | 12,345 | 1,000 (500) | 0 | 0 | 2 (1) "
	bad := good
	bad.Undecided = 3
	bad.Violations = map[core.Kind]int{core.KindLock: 2}
	bad.Timing.Findings = Findings{{checkRecoveryLosses, 10, "raw output"}, {checkRecoveryLosses, 11, "raw output"}}

	write(bad, "2026-01-01", "small", errors.New("raw output"))
	page := write(Report{Backend: "redis", Stops: 7}, "2026-02-02", "large", nil)
	require.Contains(t, page, row+"| 2 | 3 | 0 | 27 | 0123abcd, 2026-01-01, A |\n")
	require.Contains(t, page, "| 0123abcd, 2026-02-02, B |\n\nMachine A: small.\nMachine B: large.\n")
	for _, failure := range []string{"runs that ended with an error: 1", "overlaps in which both handles claimed to hold: 2", checkRecoveryLosses + ": 21"} {
		require.Contains(t, page, "* `redis`: "+failure+"\n")
	}
	require.NotContains(t, page, "raw output")

	page = write(good, "2026-03-03", "large", nil)
	require.Contains(t, page, row+"| 0 | 0 | 0 | 0 | 0123abcd, 2026-03-03, B |\n| `redis`, pauses only | 0 (0) | 0 | 0 (0) | 7 |")
	require.Contains(t, page, "| 0123abcd, 2026-02-02, B |\n\nMachine B: large.\n")
	require.NotContains(t, page, "failed")
	require.Regexp(t, `(?s)^before\n.*\nafter\n$`, page)
}

func TestAReleaseNeedsTheRowOfEveryLongRun(t *testing.T) {
	var rows []string
	for _, backend := range Backends() {
		for _, run := range LongRuns(backend, 1000) {
			rows = append(rows, Report{Backend: backend, Kills: run.Until.Kills, Stops: run.Until.Stops}.rowName())
		}
	}
	require.ElementsMatch(t, rows, release.FaultTests("../../.."))
}

//go:build linux

package footprint

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/report"
	"github.com/distlock/distlock-go/internal/testenv"
)

func TestMain(m *testing.M) { os.Exit(locktest.Tidy(m).Run()) }

func selected(t *testing.T, names string) []Subject {
	t.Helper()
	subjects, err := backends.Select(Subjects(), func(s Subject) string { return s.Name }, names)
	require.NoError(t, err)
	return subjects
}

// requireMeasured treats a server that is missing as the tests of package testenv do.
func requireMeasured(t *testing.T, err error) {
	t.Helper()
	if testenv.Unavailable(err) {
		t.Skip(err)
	}
	require.NoError(t, err)
}

func TestPage(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	path := filepath.Join(root, "docs/scale.md")
	page, err := os.ReadFile("../../../docs/scale.md")
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, page, 0o600))

	// Three periods of 20 s are a minute, and a day has 1,440.
	size := Size{Period: 20 * time.Second, Periods: 3, Holds: 50, Rest: 15 * time.Second}
	postgres := Description{Product: "PostgreSQL", Version: "15.1", HasStatements: true}
	results := []Result{
		{
			Title: "ours", Server: postgres,
			Service: Service{Total: Counts{Logins: 10, LogLines: 1, Commits: 100, Bytes: 50_000, Statements: 3}, Connections: 8.26, Between: 7},
			Orders:  Orders{Holds: 2000, Total: Counts{Logins: 30, LogLines: 2, Commits: 5000, Bytes: 700_000, Statements: 11}, Connections: 33.3, After: 4},
		},
		{Title: "free", Server: postgres, Orders: Orders{Holds: 2000}},
		{Title: "other", Server: Description{Product: "Redis", Version: "7.0.1"}, Orders: Orders{Holds: 2000}},
	}
	require.NoError(t, Update(root, report.Run{Commit: "abcdef12", Date: "2027-01-01", Machine: "2 cores"}, size, results))
	page, err = os.ReadFile(path)
	require.NoError(t, err)
	assert.Contains(t, string(page), `
|  | ours | free | other |
|---|---:|---:|---:|
| **Idle service:** connections, mean | 8.3 | 0 | 0 |
| connections between the runs | 7 | 0 | 0 |
| logins a day | 14,000 | 0 | 0 |
| lines of log a day | 1,400 | 0 | 0 |
| commits or commands a day | 140,000 | 0 | 0 |
| bytes written a day | 72 MB | 0 | 0 |
| new entries of `+"`pg_stat_statements`"+`, in all | 3 | 0 | – |
| **Orders:** connections, mean | 33 | 0 | 0 |
| connections 15 s after the burst | 4 | 0 | 0 |
| logins a hold | 0.015 | 0 | 0 |
| lines of log a hold | 0.001 | 0 | 0 |
| commits or commands a hold | 2.5 | 0 | 0 |
| bytes written a hold | 350 B | 0 | 0 |
| new entries of `+"`pg_stat_statements`"+`, in all | 11 | 0 | – |

The idle service was counted for 60 s, with a period of 20 s. The burst had 2,000 holds.
Measured at commit abcdef12 on 2027-01-01 with 2 cores. Clients and servers shared these cores.
Server versions: PostgreSQL 15.1, Redis 7.0.1.
`)
}

func TestServiceStartsEarlyInAPeriod(t *testing.T) {
	t.Parallel()
	noon := time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)
	for started, want := range map[int]int{0: 0, 15: 0, 16: 60, 59: 60} {
		got := firstPeriod(noon.Add(time.Duration(started)*time.Second), time.Minute)
		assert.Equal(t, time.Duration(want)*time.Second, got.Sub(noon), "started %d s into the minute", started)
	}
}

func TestServiceThatDidOtherWorkIsAnError(t *testing.T) {
	t.Parallel()
	var app service
	require.ErrorContains(t, app.checkWork(Jobs), "0 leaders")
	app.terms.Add(1)
	require.NoError(t, app.checkWork(Jobs))
	require.ErrorContains(t, app.checkWork(Jobs-1), "ran 9 times")
	require.ErrorContains(t, app.checkWork(Jobs+1), "ran 11 times")
	app.terms.Add(1)
	require.ErrorContains(t, app.checkWork(Jobs), "2 leaders")
}

func TestInvalidSize(t *testing.T) {
	t.Parallel()
	require.NoError(t, Full().check())
	for want, change := range map[string]func(*Size){
		"0s is too short": func(s *Size) { s.Period = 0 },
		"5s is too short": func(s *Size) { s.Period = 5 * time.Second },
		"divide a minute": func(s *Size) { s.Period = 25 * time.Second },
		"of periods":      func(s *Size) { s.Periods = 0 },
		"of holds":        func(s *Size) { s.Holds = 0 },
	} {
		size := Full()
		change(&size)
		_, err := Measure(t.Context(), nil, size)
		assert.ErrorContains(t, err, want)
	}
}

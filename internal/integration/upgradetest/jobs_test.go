//go:build unix

package upgradetest

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// The tool of that commit shares jobs with today's, and each reads the records of the other.
func TestNightlyRollingUpgradeOfJobs(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	tools := buildBoth(t, release.FirstWithRunRecords, toolFolder)
	for _, name := range []string{"file", "postgres", "table", "redis"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := backends.Named(name).New(t, backends.Config{}).URL
			shareJobs(t, url, tools[before], tools[now], true)
			shareRecords(t, url, tools[before], tools[now])
		})
	}
}

func TestNightlyReleasedToolObeysASkip(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	tools := buildBoth(t, release.LastWithoutSkip, toolFolder)
	url := backends.Named("file").New(t, backends.Config{}).URL
	schedule := fmt.Sprintf("--schedule=30 1 1 %d *", time.Now().AddDate(0, 0, -3).Month())
	start := []string{"run", "--backend", url, schedule, "report", "--", "false"}
	require.Error(t, exec.CommandContext(t.Context(), tools[before], start...).Run())
	run(t, ".", tools[now], "jobs", "--backend", url, "--skip", "--all")
	run(t, ".", tools[before], start...)
	run(t, ".", tools[before], "jobs", "--backend", url, "--check")
	require.Contains(t, run(t, ".", tools[before], "jobs", "--backend", url, "--history", "report"), "failed")
}

// shareRecords has the two tools take turns at the attempts of one slot.
func shareRecords(t *testing.T, url, old, current string) {
	t.Helper()
	schedule := fmt.Sprintf("--schedule=30 1 1 %d *", time.Now().AddDate(0, 0, -3).Month())
	tool := func(code int, program string, args ...string) []byte {
		cmd := exec.CommandContext(t.Context(), program, append([]string{"--backend", url}, args...)...)
		var errs bytes.Buffer
		cmd.Stderr = &errs
		out, _ := cmd.Output()
		require.Equal(t, code, cmd.ProcessState.ExitCode(), "%q: %s", args, &errs)
		require.NotContains(t, errs.String(), "another schedule")
		return out
	}
	for i, step := range []struct {
		program, flag, script string
		code, check           int
		state                 distlock.JobState
	}{
		{current, "--max-time=100ms", "exec sleep 1000", 82, 1, distlock.JobFailed},
		{old, "--attempts=3", "exit 3", 3, 1, distlock.JobFailed},
		{current, "--grace=1h", "exit 4", 4, 1, distlock.JobFailed},
		{old, "--attempts=4", "true", 0, 0, distlock.JobSucceeded},
		{current, "--force", "true", 0, 0, distlock.JobSucceeded},
	} {
		tool(step.code, step.program, "run", schedule, step.flag, "records", "--", "sh", "-c", step.script)
		for _, reader := range []string{old, current} {
			var status []distlock.JobStatus
			require.NoError(t, json.Unmarshal(tool(step.check, reader, "jobs", "--check", "--json", "records"), &status))
			require.Equal(t, step.state, status[0].State)
			require.Equal(t, i+1, status[0].LastRun.Attempt)
			require.Equal(t, step.code, status[0].LastRun.ExitCode)
			require.False(t, status[0].OverdueAt.IsZero())
			require.Contains(t, string(tool(0, reader, "jobs")), "records")
		}
	}
	var history []distlock.JobRun
	require.NoError(t, json.Unmarshal(tool(0, current, "jobs", "--history", "--json", "records"), &history))
	require.Equal(t, 5, history[0].Attempt)
	require.Equal(t, distlock.JobSucceeded, history[1].Outcome, "the attempt of the old tool")
}

// shareJobs has a released tool and today's tool share a job, in both directions. records says
// whether the released one writes run records.
func shareJobs(t *testing.T, url, old, current string, records bool) {
	t.Helper()
	// A zone in which it is about noon, so that the day does not end during the test.
	zone := fmt.Sprintf("TZ=Etc/GMT%+d", time.Now().UTC().Hour()-12)
	job := func(tool, name, script string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), tool, "run", "--once-per", "day", name, "--", "sh", "-c", script)
		cmd.Env = append(os.Environ(), "DISTLOCK_URL="+url, "CRON_TZ=", zone)
		return cmd
	}
	for name, pair := range map[string][2]string{"old first": {old, current}, "new first": {current, old}} {
		// One version fails. The other runs the job, while the first starts again and waits.
		require.Error(t, job(pair[1], name, "exit 3").Run())
		runner := job(pair[0], name, "echo ran; cat")
		finish, err := runner.StdinPipe()
		require.NoError(t, err)
		out, err := runner.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, runner.Start())
		require.True(t, bufio.NewScanner(out).Scan(), "%s: the job does not run", name)

		standby := job(pair[1], name, "exit 4")
		errs, err := standby.StderrPipe()
		require.NoError(t, err)
		require.NoError(t, standby.Start())
		lines := bufio.NewScanner(errs)
		lines.Scan()
		require.Contains(t, lines.Text(), "waiting for", name)
		require.NoError(t, finish.Close())
		require.NoError(t, runner.Wait(), name)
		lines.Scan()
		require.Contains(t, lines.Text(), "done already", name)
		require.NoError(t, standby.Wait(), name)

		// An old tool without records leaves the record of the failure as it is.
		var status []distlock.JobStatus
		require.NoError(t, json.Unmarshal([]byte(run(t, ".", current, "jobs", "--backend", url, "--check", "--json", name)), &status))
		require.Equal(t, records || pair[0] == current, status[0].LastRun != nil, name)
	}
	run(t, ".", current, "jobs", "--backend", url, "--reset", "new first")
	out, err := job(old, "new first", "echo ran").Output()
	require.NoError(t, err)
	require.Equal(t, "ran\n", string(out))
}

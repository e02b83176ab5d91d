//go:build unix

package tooltest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
)

// Three machines with Debian's cron start a job by distlock run.
// The report fails once, another machine repeats it, and the third skips it.
func TestNightlyCrontabLineUnderCron(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	url := "redis://" + testenv.NewRedis(t, testenv.RedisConfig{}).Addr() + "/"
	line := "30 1 * * *  DISTLOCK_URL=" + url + " distlock run --schedule '30 1 * * *' nightly-report -- ./report.sh"

	home := homeWithScript(t, "report.sh", `echo "$DISTLOCK_SLOT" >>slots; test $(wc -l <slots) -gt 1`)
	// This shell keeps the exit codes, which cron does not report.
	shell := filepath.Join(homeWithScript(t, "shell", `/bin/sh "$@" >>output 2>&1; echo $? >>codes`), "shell")
	// Debian's cron starts the last line together with the others, whatever zone the crontab names.
	crontab := fmt.Sprintf("PATH=%s:/usr/bin:/bin\nSHELL=%s\n%s\nSHELL=/bin/sh\nTZ=Asia/Tokyo\nCRON_TZ=Asia/Tokyo\n30 1 * * * echo >>zones",
		filepath.Dir(tool), shell, line)

	testenv.NewCron(t, testenv.CronConfig{Home: home}) // The first one may take long, to install cron.
	// The machines are in a zone in which the next minute but one is 01:30.
	due := time.Now().Truncate(time.Minute).Add(2 * time.Minute)
	offset := due.Add(10*time.Hour + 30*time.Minute).Truncate(24 * time.Hour).Add(90 * time.Minute).Sub(due)
	for range 3 {
		testenv.NewCron(t, testenv.CronConfig{Crontab: crontab, Home: home, Offset: offset})
	}
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(home, name))
		return string(text)
	}
	require.Eventually(t, func() bool { return len(strings.Fields(read("codes"))) == 3 && read("zones") == "\n\n\n" },
		5*time.Minute, 100*time.Millisecond, "cron has not run each line three times")

	require.ElementsMatch(t, []string{"1", "0", "0"}, strings.Fields(read("codes")), read("output"))
	slot := due.In(time.FixedZone("", int(offset.Seconds()))).Format(time.RFC3339)
	require.Equal(t, []string{slot, slot}, strings.Fields(read("slots")))
	require.Contains(t, read("output"), "done already")
	status := listedJob(t, url, "nightly-report")
	require.Equal(t, distlock.JobSucceeded, status.State)
	require.Equal(t, 2, status.LastRun.Attempt)
	run(t, url, 0, "jobs", "--check")
}

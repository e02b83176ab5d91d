package tooltest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
)

// startRunner starts cmd with a crontab as its last argument. await waits until the log has a text n times, and returns the log.
func startRunner(t *testing.T, cmd *exec.Cmd, crontab string) (await func(text string, n int) string) {
	t.Helper()
	cmd.Dir = t.TempDir()
	// In this zone it is about noon, so "@every 24h" is due at once and not again.
	crontab = fmt.Sprintf("CRON_TZ=%s\n%s", zoneAtNoon(), crontab)
	require.NoError(t, os.WriteFile(filepath.Join(cmd.Dir, "crontab"), []byte(crontab), 0o600))
	log, err := os.Create(filepath.Join(cmd.Dir, "log"))
	require.NoError(t, err)
	defer log.Close()
	cmd.Args = append(cmd.Args, "crontab")
	cmd.Stdout = log
	cmd.Stderr = log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return func(text string, n int) string {
		t.Helper()
		for deadline := time.Now().Add(5 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
			all, _ := os.ReadFile(log.Name())
			if bytes.Count(all, []byte(text)) >= n {
				return string(all)
			}
			require.True(t, time.Now().Before(deadline), "the log lacks %q:\n%s", text, all[max(len(all)-4000, 0):])
		}
	}
}

// The job's lock is shown by its name. When it is broken, the command is killed and started again.
func TestRunnerOnPostgres(t *testing.T) {
	t.Parallel()
	url := with(sharedServer(t, "POSTGRES"), fmt.Sprint("namespace=runner", time.Now().UnixNano()))
	await := startRunner(t, command(t, url, "cron"), "# distlock: backup\n@every 24h test -e once || { touch once; echo waiting; sleep 1000; }")
	await("stdout=waiting", 1)
	require.Regexp(t, `(?m)^backup +lock `, run(t, url, 0, "ls"))
	run(t, url, 0, "break", "--yes", "backup")
	require.Contains(t, await("msg=succeeded", 1), "the lock was lost")
}

// The standbys of twelve lines share a connection, and log nothing.
func TestStandbysOfARunnerAreLight(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"namespace", "mode=table&table"} {
		checkStandbys(t, with(sharedServer(t, "POSTGRES"), fmt.Sprint(place, "=standbys", time.Now().UnixNano())))
	}
}

func checkStandbys(t *testing.T, url string) {
	crontab := strings.Repeat("@every 24h sleep 1000\n", 12)
	startRunner(t, command(t, url, "cron"), crontab)("msg=started", 12)
	quiet := startRunner(t, command(t, url, "cron"), crontab)
	quiet("msg=running", 1)
	standby := command(t, url, "cron", "--verbose")
	startRunner(t, standby, crontab)("standing by", 12)
	require.Eventually(t, func() bool { return countSockets(standby.Process.Pid) <= 4 }, 30*time.Second, 100*time.Millisecond)
	require.NotRegexp(t, "standing by|all connections", quiet("", 0))
}

// One job leaves an orphan. Another waits until that has been collected, and then signals process 1.
func TestRunnerAsProcessOne(t *testing.T) {
	t.Parallel()
	container := []string{"--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"}
	if out, err := exec.Command("unshare", append(container, "true")...).CombinedOutput(); err != nil {
		t.Skipf("this user cannot make a PID namespace: %v: %s", err, out)
	}
	cmd := exec.CommandContext(t.Context(), "unshare", append(container, tool, "cron", "--backend=file:locks")...)
	await := startRunner(t, cmd, `
@every 24h while test -e /proc/$PPID; do sleep 0.05; done & echo $! >orphan
@every 24h until test -s orphan && ! test -e /proc/$(cat orphan); do sleep 0.05; done; kill -HUP 1; until grep -q reloaded log; do sleep 0.05; done; kill 1`)
	await("msg=succeeded", 2)
	require.NoError(t, cmd.Wait())
}

// Two runners have 1,000 lines, which are all due together.
func TestNightlyRunnersOfAThousandLines(t *testing.T) {
	locktest.Nightly(t)
	const lines = 1000
	errorLines := regexp.MustCompile(`.*level=ERROR.*`)
	var crontab strings.Builder
	for i := range lines {
		fmt.Fprintf(&crontab, "@every 24h echo %d\n", i)
	}
	for _, name := range []string{"postgres", "redis"} {
		t.Run(name, func(t *testing.T) {
			url := backends.Named(name).New(t, backends.Config{}).URL
			var ran atomic.Int64
			var runners sync.WaitGroup
			for range 2 {
				cmd := command(t, url, "cron")
				cmd.Env = append(cmd.Env, "GOGC=")
				await := startRunner(t, cmd, crontab.String())
				runners.Go(func() {
					kilobytes, sockets := watchUse(cmd.Process.Pid, func() bool { return ran.Load() == lines || t.Failed() })
					t.Logf("a runner had at most %d kB and %d connections", kilobytes, sockets)
					if kilobytes == 0 || kilobytes*1024 > 100e6 || sockets > 40 {
						t.Error("the limits are 100 MB and 40 connections")
					}
				})
				defer func() {
					// The whole log would be cut off before its first error.
					if found := errorLines.FindAllString(await("", 0), 10); found != nil {
						t.Errorf("a runner has logged errors:\n%s", strings.Join(found, "\n"))
					}
				}()
			}
			defer runners.Wait()
			require.Eventually(t, func() bool {
				out, _ := command(t, url, "jobs").Output()
				ran.Store(int64(bytes.Count(out, []byte("succeeded"))))
				return ran.Load() == lines
			}, 5*time.Minute, 5*time.Second)
		})
	}
}

// watchUse returns the peak of a process's resident memory and of its sockets, when done returns true.
func watchUse(pid int, done func() bool) (kilobytes, sockets int) {
	for ; !done(); time.Sleep(100 * time.Millisecond) {
		sockets = max(sockets, countSockets(pid))
	}
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	_, _ = fmt.Sscan(peak, &kilobytes)
	return kilobytes, sockets
}

func countSockets(pid int) int {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	return len(slices.DeleteFunc(files, func(file string) bool {
		target, _ := os.Readlink(file)
		return !strings.HasPrefix(target, "socket:")
	}))
}

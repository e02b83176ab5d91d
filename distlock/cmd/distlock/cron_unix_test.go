//go:build unix

package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
)

func writeCrontab(t *testing.T, path, text string) string {
	t.Helper()
	if path == "" {
		path = filepath.Join(t.TempDir(), "crontab")
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// dueNow returns the lines of a job that is due at once, and not again during a test.
func dueNow(comment, command string) string {
	return fmt.Sprintf("CRON_TZ=%s\n# distlock: %s\n@every 24h %s\n", zoneAtNoon(), comment, command)
}

// logged skips the log up to a line that has text, and returns the rest of that line.
func (tl *tool) logged(text string) string {
	tl.t.Helper()
	for {
		line := tl.expect(tl.out, "")
		tl.t.Log(line)
		if _, rest, ok := strings.Cut(line, text); ok {
			return rest
		}
	}
}

// A toolStep is a run of the tool, and what it must print on either stream.
type toolStep struct {
	code int
	want string
	args []string
}

func runSteps(t *testing.T, url string, steps []toolStep) {
	t.Helper()
	for _, step := range steps {
		if out, errs := runTool(t, url, step.code, step.args...); !strings.Contains(out+errs, step.want) {
			t.Fatalf("distlock %q prints %q and says %q; want %q", step.args, out, errs, step.want)
		}
	}
}

func TestCronChecksAndRunsOneLine(t *testing.T) {
	t.Parallel()
	file := writeCrontab(t, "", "A='b c'\n"+dueNow("a --keep-stderr", `printf "$A $DISTLOCK_NAME $(cat)" | tr a-z A-Z >&2; kill -9 $$%in`)+dueNow("slow --max-time 200ms", "sleep 1000"))
	runSteps(t, newLockDir(t), []toolStep{
		{64, "crontab: line 4: cron ends the command at a %", []string{"cron", "--check", file}},
		{0, "slow  @every 24h  ", []string{"cron", "--dialect=cron", "--check", "--backend=none:", file}},
		{64, "has no job b", []string{"cron", "--dialect=cron", "--run=b", file}},
		{137, `"job":"a","stderr":"B C A IN"`, []string{"cron", "--dialect=cron", "--json", "--run=a", file}},
		{0, "failed: exit code 137 (SIGKILL)\n\nthe last output of a:\n  B C A IN", []string{"jobs", "a"}},
		{82, `msg="timed out" job=slow`, []string{"cron", "--dialect=cron", "--run=slow", file}},
	})
}

func TestCronReloadsAndLetsRunsFinish(t *testing.T) {
	t.Parallel()
	url, proceedFile := newLockDir(t), filepath.Join(t.TempDir(), "proceed")
	file := writeCrontab(t, "", dueNow("a", "echo waiting; until test -e "+proceedFile+"; do sleep 0.05; done"))
	x := start(t, url, "cron", "--listen=127.0.0.1:0", file)
	page := x.logged("url=")
	x.logged("job=a stdout=waiting")
	reply, err := http.Get(page)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	if body, _ := io.ReadAll(reply.Body); !strings.Contains(string(body), "Schedule: <code>every day (Etc/GMT") {
		t.Errorf("the page is %s", body)
	}
	writeCrontab(t, file, "nonsense")
	x.cmd.Process.Signal(syscall.SIGHUP)
	x.logged("the old jobs stay in force")
	writeCrontab(t, file, dueNow("b", "true"))
	x.cmd.Process.Signal(syscall.SIGHUP)
	x.logged("msg=succeeded job=b")
	x.cmd.Process.Signal(syscall.SIGTERM)
	x.logged("stopping")
	writeCrontab(t, proceedFile, "")
	x.logged("msg=succeeded job=a")
	x.wait(0)
	runTool(t, url, 0, "jobs", "--check")
}

func TestCronOutlivesTheReaderOfItsLog(t *testing.T) {
	t.Parallel()
	r, w := pipe(t)
	r.Close()
	defer w.Close()
	var errs strings.Builder
	cmd := prepare(t, newLockDir(t), "cron", "--run=a", writeCrontab(t, "", dueNow("a", "echo a")))
	cmd.Stdout = w
	cmd.Stderr = &errs
	if err := cmd.Run(); err != nil || strings.Count(errs.String(), "the log cannot be written") != 1 {
		t.Errorf("distlock says %q, %v", errs.String(), err)
	}
}

// However a run is cut short, its processes end, and the next runner takes over.
func TestCronRunIsTakenOver(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	file := writeCrontab(t, "", dueNow("a", "trap '' TERM; sleep 1000 & echo $!; wait"))
	for attempt, signals := range [][]os.Signal{{os.Kill}, {syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT}} {
		x := start(t, url, "cron", file)
		x.logged(fmt.Sprint("attempt=", attempt+1))
		pid, err := strconv.Atoi(x.logged("stdout="))
		if err != nil {
			t.Fatal(err)
		}
		for _, sig := range signals {
			x.cmd.Process.Signal(sig)
		}
		x.code()
		awaitExit(t, pid)
	}
	if runs := history(t, url); len(runs) != 2 || runs[0].ExitCode != 137 || runs[1].Outcome != distlock.JobInterrupted {
		t.Errorf("the history is %+v", runs)
	}
}

func TestJobIsNeverWrongInSilence(t *testing.T) {
	t.Parallel()
	script := filepath.Join(t.TempDir(), "script")
	if err := exec.Command("sh", "-c", `echo true >"$0"; chmod +x "$0"`, script).Run(); err != nil {
		t.Fatal(err)
	}
	job := func(args ...string) []string { return append([]string{"run", "--schedule", yearly()}, args...) }
	runSteps(t, newLockDir(t), []toolStep{
		{64, "there is no job a", []string{"jobs", "--pause", "a", "--for=1d"}},
		{127, "not found", job("a", "--", "no-such-program")},
		{1, "a: failed to start: no-such-program: command not found", []string{"jobs", "--check"}},
		{126, "#!/bin/sh", job("--attempts=1", "a", "--", script)},
		{3, "why", job("--keep-stderr", "a", "--", "sh", "-c", "echo why >&2; exit 3")},
		{64, "needs an end", []string{"jobs", "--pause", "a"}},
		{0, "a is paused until", []string{"jobs", "--pause", "a", "--for=1d"}},
		{0, "a is skipped: paused until", job("a", "--", "false")},
		{0, "exit code 3, paused until", []string{"jobs"}},
		{0, "the last output of a:\n  why", []string{"jobs", "a"}},
		{0, "runs again", []string{"jobs", "--resume", "a"}},
		{0, "orders", job("a", "--", "echo", "orders")},
		{0, "by another command", job("--quiet", "a", "--", "echo", "users")},
		{0, `failed_runs_total{distlock_backend="file",distlock_name="a"} 3`, []string{"jobs", "--prometheus"}},
	})
	cmd := prepare(t, "", job("--quiet", "a", "--", "true")...)
	cmd.Env = append(cmd.Env, "HOME="+t.TempDir(), "XDG_STATE_HOME=", "XDG_RUNTIME_DIR=")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "run on every host") {
		t.Errorf("without a URL distlock says %q, %v", out, err)
	}
}

// stopRunner lets a runner finish, and returns the rest of its log.
func stopRunner(x *tool) string {
	x.cmd.Process.Signal(syscall.SIGTERM)
	rest := remainingLines(x.out)
	x.wait(0)
	return strings.Join(rest, "\n")
}

func TestCronRepeatsAFailureOnlyOnRequest(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	proceedFile := filepath.Join(t.TempDir(), "proceed")
	file := writeCrontab(t, "", dueNow("a", "until test -e "+proceedFile+"; do sleep 0.05; done; false"))
	first := start(t, url, "cron", file)
	first.logged("line=" + file + ":3")
	second := start(t, url, "cron", "--verbose", file)
	second.logged("standing by")
	writeCrontab(t, proceedFile, "")
	second.logged("no attempts left")
	third := start(t, url, "cron", "--attempts=0", file)
	third.logged("attempt=2")
	for _, x := range []*tool{first, second, third} {
		stopRunner(x)
	}
	run := []string{"run", "--schedule", yearly(), "--no-retry", "b", "--", "false"}
	runSteps(t, url, []toolStep{
		{1, "", run},
		{81, "no attempts left", run},
		{0, "b is retired", []string{"jobs", "--retire", "a", "b"}},
		{0, "failed, retired", []string{"jobs", "--check"}},
	})
}

func TestSkippedJobsDoNotRun(t *testing.T) {
	t.Parallel()
	schedule := yearly()
	run := func(name string) []string { return []string{"run", "--schedule", schedule, name, "--", "false"} }
	runSteps(t, newLockDir(t), []toolStep{
		{1, "", run("a")},
		{1, "", run("b")},
		{64, "either the NAME", []string{"jobs", "--skip"}},
		{64, "either the NAME", []string{"jobs", "--skip", "--all", "a"}},
		{64, "--all needs --skip", []string{"jobs", "--all"}},
		{64, "there is no job c", []string{"jobs", "--skip", "b", "c"}},
		{0, "a does not run before", []string{"jobs", "--skip", "a"}},
		{0, "", run("a")},
		{1, "", run("b")},
		{0, "b does not run before", []string{"jobs", "--skip", "--all"}},
		{0, "", run("b")},
		{0, "skipped", []string{"jobs", "--check"}},
		{0, "failed", []string{"jobs", "--history", "a"}},
	})
}

func TestCronRetiresLinesThatAreGoneOrOff(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	file := writeCrontab(t, "", dueNow("a", "false")+dueNow("b", "false"))
	x := start(t, url, "cron", file)
	x.logged("msg=failed")
	x.logged("msg=failed")
	writeCrontab(t, file, "# distlock: b\n0 0 31 2 * echo by hand\n")
	x.logged("msg=reloaded") // without a signal
	x.cmd.Process.Signal(syscall.SIGUSR2)
	x.logged("msg=reloaded")
	stopRunner(x)
	runSteps(t, url, []toolStep{
		{0, "retired", []string{"jobs", "--check"}},
		{0, "never", []string{"cron", "--check", file}},
		{0, "by hand", []string{"cron", "--run=b", file}},
	})
}

func TestCronRunsLocalLinesDuringAnOutage(t *testing.T) {
	t.Parallel()
	file := writeCrontab(t, "", dueNow("a --every-host", "echo local")+"@daily true\n@reboot echo local; sleep 1000\n")
	x := start(t, "redis://"+locktest.Refusing(t), "cron", file)
	x.logged("stdout=local")
	x.logged("stdout=local")
	if rest := stopRunner(x); !strings.Contains(rest, "SIGTERM") {
		t.Errorf("the log ends with %s", rest)
	}
}

func TestCronOverlapsRuns(t *testing.T) {
	t.Parallel()
	proceedFile := filepath.Join(t.TempDir(), "proceed")
	file := writeCrontab(t, "", "# distlock: a --overlap\n@every 2s echo $DISTLOCK_SLOT; until test -e "+proceedFile+"; do sleep 0.05; done; false\n")
	x := start(t, newLockDir(t), "cron", "--listen=127.0.0.1:0", "--dialect=cron", file)
	page := x.logged("url=")
	if first := x.logged("stdout="); x.logged("stdout=") == first {
		t.Errorf("%s has run twice", first)
	}
	writeCrontab(t, proceedFile, "")
	x.logged("msg=failed")
	for path, want := range map[string]string{"": "crontab:2", "metrics": `(?s)distlock_cron_runs_total.distlock_name="a",distlock_state="failed". [1-9].*` +
		`distlock_cron_last_run_timestamp_seconds.distlock_every_host="false",distlock_name="a",distlock_state="failed". [1-9]`} {
		reply, err := http.Get(page + path)
		if err != nil {
			t.Fatal(err)
		}
		if body, _ := io.ReadAll(reply.Body); !regexp.MustCompile(want).Match(body) {
			t.Errorf("/%s is %s", path, body)
		}
		reply.Body.Close()
	}
	if rest := stopRunner(x); strings.Contains(rest, "succeeded") {
		t.Errorf("the log ends with %s", rest)
	}
}

func TestCronPassesOutputThrough(t *testing.T) {
	t.Parallel()
	out, err := prepare(t, newLockDir(t), "cron", "--passthrough-logs", "--run=a", writeCrontab(t, "", dueNow("a", `printf 'a\r\n\n"b'`))).Output()
	if err != nil || !strings.Contains(string(out), "\na\r\n\n\"btime=") {
		t.Errorf("the output is %q, %v", out, err)
	}
}

func TestCronRunsALineAsItsUser(t *testing.T) {
	t.Parallel()
	file := writeCrontab(t, "", dueNow("a", `nobody test "$(id -G)" = "$(id -G nobody)" -a "$HOME" = ~nobody && echo $(id -un),$LOGNAME url=$DISTLOCK_URL. >/dev/stdout`))
	step := toolStep{0, "nobody,nobody url=.", []string{"cron", "--system", "--run=a", file}}
	if os.Geteuid() != 0 {
		step = toolStep{64, "only root", step.args}
	}
	runSteps(t, newLockDir(t), []toolStep{step})
}

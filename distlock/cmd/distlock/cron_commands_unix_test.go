//go:build unix

package main

import (
	"crypto/rand"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
)

func TestCronReportsResults(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var requests strings.Builder
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		requests.WriteString(r.Method + " " + r.RequestURI + " " + string(body) + ";")
	}))
	defer receiver.Close()
	url := newLockDir(t)
	file := writeCrontab(t, "", "DISTLOCK_PING_URL="+receiver.URL+"/Zq7key/{name}?create=1\n"+dueNow("A/b", "echo $DISTLOCK_PING_URL")+
		dueNow(`bad --on-failure='echo "$DISTLOCK_NAME,$DISTLOCK_EXIT_CODE,${DISTLOCK_SLOT:+slot},$(cat)"' # why`, "echo '$(id)'; exit 3")+
		dueNow("quiet --ping-url=", "true"))
	if out, errs := runTool(t, url, 0, "cron", "--run=A/b", file); strings.Contains(out+errs, "Zq7key") {
		t.Errorf("the URL is in %s%s", out, errs)
	}
	runSteps(t, url, []toolStep{
		{3, "bad,3,slot,$(id)", []string{"cron", "--passthrough-logs", "--run=bad", file}},
		{0, "", []string{"cron", "--run=quiet", file}},
		{1, "<語語", []string{"cron", "--run=a", writeCrontab(t, "", dueNow(`a --on-failure 'echo "<$(cat)"'`, "echo "+strings.Repeat("語", 400)+"x; false"))}},
		{1, "<a?b", []string{"cron", "--run=a", writeCrontab(t, "", dueNow(`a --on-failure 'echo "<$(cat)"'`, `printf 'a\377b'; false`))}},
		{0, "reported only in the last 5m", []string{"cron", "--check", "--retry-delay=5m", file}},
		{0, "the same ping URL", []string{"cron", "--check", "--ping-url=" + receiver.URL, writeCrontab(t, "", dueNow("a", "true")+dueNow("b", "true"))}},
		{64, "the closing quote", []string{"cron", "--check", writeCrontab(t, "", dueNow("--on-failure 'mail", "true"))}},
		{64, "write --ping-url URL", []string{"cron", "--check", writeCrontab(t, "", dueNow("--ping-url= http://host/Zq7key", "true"))}},
		{64, "write --ping-url URL", []string{"cron", "--check", writeCrontab(t, "", dueNow("--grace --ping-url=http://host/Zq7key", "true"))}},
		{64, "must be a valid URL", []string{"cron", "--check", "--ping-url=host/path", file}},
	})
	mu.Lock()
	defer mu.Unlock()
	got := regexp.MustCompile(`\?create=1&rid=[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`).ReplaceAllString(requests.String(), "")
	if want := "POST /Zq7key/a-b/start ;POST /Zq7key/a-b ;POST /Zq7key/bad/start ;POST /Zq7key/bad/fail exit code 3\n;"; got != want {
		t.Errorf("the requests are %q, want %q", got, want)
	}
}

func TestCronRunsADirectory(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	dir := t.TempDir()
	first := writeCrontab(t, filepath.Join(dir, "first"), dueNow("a", "false"))
	writeCrontab(t, filepath.Join(dir, "first.dpkg-old"), dueNow("old", "false"))
	writeCrontab(t, filepath.Join(dir, "faulty"), "nonsense\n")
	out, errs := runTool(t, url, 64, "cron", "--check", dir)
	if !regexp.MustCompile(`COMMAND\nfirst:3 +a .* - +false\n?$`).MatchString(out) || !strings.Contains(errs, "faulty: line 1") || !strings.Contains(errs, "dpkg-old is ignored") {
		t.Errorf("--check prints %q and says %q", out, errs)
	}
	x := start(t, url, "cron", dir)
	x.logged("msg=failed job=a")
	if err := os.Remove(first); err != nil {
		t.Fatal(err)
	}
	writeCrontab(t, filepath.Join(dir, "second"), dueNow("b", "true"))
	x.logged("msg=succeeded job=b")
	stopRunner(x)
	runSteps(t, url, []toolStep{{0, "retired", []string{"jobs", "--check"}}})

	if err := os.Chmod(writeCrontab(t, first, dueNow("a", "true")), 0o666); err != nil {
		t.Fatal(err)
	}
	if _, errs := runTool(t, url, 64, "cron", "--check", dir); strings.Contains(errs, "another user may write") != (os.Geteuid() == 0) {
		t.Errorf("--check says %q", errs)
	}
}

func TestFinalFailureLeavesBackgroundProcesses(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"cron", "--no-retry", "--attempts=1"} {
		proceedFile := filepath.Join(t.TempDir(), "proceed")
		script := "(until test -e " + proceedFile + "; do sleep 0.05; done; rm " + proceedFile + ") </dev/null >/dev/null 2>&1 & exit 3"
		args := []string{"run", "--schedule", yearly(), flag, "a", "--", "sh", "-c", script}
		if flag == "cron" {
			args = []string{"cron", "--run=a", writeCrontab(t, "", dueNow("a", script))}
		}
		url := newLockDir(t)
		runTool(t, url, 3, args...)
		writeCrontab(t, proceedFile, "")
		runTool(t, url, 0, "run", "--max-time=1m", "b", "--", "sh", "-c", "while test -e "+proceedFile+"; do sleep 0.05; done")
	}
}

func TestCommandSeesWhatItWouldUnderCron(t *testing.T) {
	t.Parallel()
	name := rand.Text()
	file := writeCrontab(t, "", dueNow(name, `echo "$SHELL"; ps -A -ww -o args | grep '^distlock-'`))
	cmd := prepare(t, newLockDir(t), "cron", "--run="+name, file)
	cmd.Env = append(cmd.Env, "SHELL=/usr/sbin/nologin")
	out, err := cmd.Output()
	if err != nil || !strings.Contains(string(out), "stdout=/bin/sh") || regexp.MustCompile("stdout=.*"+name).Match(out) {
		t.Errorf("the log is %s, %v", out, err)
	}
}

// The user is known only to getent, and may not enter the home directory.
func TestCronKnowsUsersOfADirectoryServer(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	url := newLockDir(t)
	runTool(t, url, 0, "run", "a", "--", "sh", "-c", `cd "$0" && printf '#!/bin/sh\necho "$2:*:54321:54322:A: B:%s:/bin/sh"' "$0" >getent &&
		printf '#!/bin/sh\necho 54322 54323' >id && chmod 700 . getent id`, dir)
	cmd := prepare(t, url, "cron", "--system", "--run=a", writeCrontab(t, "", "PATH=/usr/bin:/bin\n"+dueNow("a", "ann@corp echo $(id -u) $(id -G) $(pwd).")))
	cmd.Env = append(cmd.Env, "PATH="+dir)
	wanted := []string{"54321 54322 54323 /.", "may not enter the home directory " + dir}
	if os.Geteuid() != 0 {
		wanted = []string{"only root"}
	}
	out, _ := cmd.CombinedOutput()
	for _, want := range wanted {
		if !strings.Contains(string(out), want) {
			t.Errorf("the log lacks %q: %s", want, out)
		}
	}
}

func TestCronIsNotReadyWithOnlyAFaultyFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := writeCrontab(t, filepath.Join(dir, "app"), "nonsense\n")
	x := start(t, newLockDir(t), "cron", "--listen=127.0.0.1:0", dir)
	probe := x.logged("url=") + "healthz"
	request(t, "GET", probe, "", http.StatusServiceUnavailable)
	writeCrontab(t, file, dueNow("a", "true"))
	x.logged("msg=succeeded job=a")
	request(t, "GET", probe, "", http.StatusOK)
	stopRunner(x)
}

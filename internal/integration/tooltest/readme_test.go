//go:build unix

package tooltest

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv"
)

const (
	repository = "../../.."
	modulePath = "github.com/distlock/distlock-go/"
)

func repositoryFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, path))
	require.NoError(t, err)
	return string(text)
}

// readmeLines has the test for each shell line of the README, by the beginning of the line.
var readmeLines = map[string]func(t *testing.T, line string){
	"go install ":                checkInstallLine,
	"distlock run demo ":         runInTwoShells,
	"go run ./examples/takeover": runTakeover,
	"make test": func(t *testing.T, line string) {
		require.Contains(t, repositoryFile(t, ".ci/run"), "\n"+line+" ||", "CI must run this line")
	},
}

// Every code block of the README is run as it stands. A block or a line without a test fails.
func TestReadmeCodeBlocks(t *testing.T) {
	t.Parallel()
	parts := strings.Split(repositoryFile(t, "README.md"), "```")
	require.Greater(t, len(parts), 1)
	for i := range parts {
		if i%2 == 0 { // The text between two blocks.
			require.NotRegexp(t, "\n\n(    |\t)|~~~|<pre", parts[i], "write code blocks with ```, so that this test finds them")
			continue
		}
		language, code, _ := strings.Cut(parts[i], "\n")
		switch language {
		case "go":
			t.Run("program", func(t *testing.T) { t.Parallel(); runProgram(t, code) })
		case "crontab":
			t.Run("crontab", func(t *testing.T) { t.Parallel(); runOnTwoHosts(t, code) })
		case "sh":
			for line := range strings.Lines(code) {
				runLine(t, strings.TrimSpace(line))
			}
		default:
			t.Errorf("no test runs this block of README.md:\n%s", parts[i])
		}
	}
}

func runLine(t *testing.T, line string) {
	t.Helper()
	for prefix, test := range readmeLines {
		if strings.HasPrefix(line, prefix) {
			t.Run(strings.Join(strings.Fields(prefix)[:2], " "), func(t *testing.T) { t.Parallel(); test(t, line) })
			return
		}
	}
	t.Errorf("no test runs this line of README.md; add one to readmeLines: %s", line)
}

// shell returns a shell that runs line for a new user, whose home and working directory is
// home. Programs in home and the tool come first in its PATH.
func shell(t *testing.T, home, line string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", line)
	cmd.Dir = home
	cmd.Env = append(testenv.CloudEnv(), "HOME="+home, "PATH="+home+":"+filepath.Dir(tool)+":"+os.Getenv("PATH"))
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// homeWithScript returns a new directory with one shell script.
func homeWithScript(t *testing.T, name, script string) string {
	t.Helper()
	home := t.TempDir()
	// A shell writes the file. If this process did, a child that another test is starting could
	// inherit the descriptor, and the script would fail with ETXTBSY.
	combinedOutput(t, shell(t, home, fmt.Sprintf(`printf '#!/bin/sh\n%%s\n' '%s' >%[2]s && chmod +x %[2]s`, script, name)))
	return home
}

func combinedOutput(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s\n%s", cmd, out)
	return string(out)
}

// TestNightlyByAddress in internal/tools/packaging runs this command for the tool's module, against a
// module proxy that serves the work tree.
func checkInstallLine(t *testing.T, line string) {
	command, _, _ := strings.Cut(line, "#")
	module, _, _ := strings.Cut(repositoryFile(t, "distlock/cmd/distlock/go.mod"), "\n")
	require.Equal(t, "go install "+strings.TrimPrefix(module, "module ")+"@latest", strings.TrimSpace(command))
}

// The second shell waits for the first. Here sleep lasts until its input is closed.
func runInTwoShells(t *testing.T, line string) {
	home := homeWithScript(t, "sleep", "echo sleeping >&2; cat")
	first, second := shell(t, home, line), shell(t, home, line)
	input, err := first.StdinPipe()
	require.NoError(t, err)
	defer input.Close()
	startAndAwait(t, first, "sleeping")
	stderr, err := second.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, second.Start())
	awaitLine(t, stderr, "waiting for demo")
	require.NoError(t, input.Close())
	require.NoError(t, first.Wait())
	awaitLine(t, stderr, "sleeping")
	require.NoError(t, second.Wait())
}

// The report is cut short when it is run by hand. Two hosts then start with the crontab, and one of them repeats
// it. Only the server's name is replaced.
func runOnTwoHosts(t *testing.T, crontab string) {
	require.Contains(t, crontab, "=redis://cache/\n")
	crontab = strings.Replace(crontab, "//cache/", "//"+testenv.NewRedis(t, testenv.RedisConfig{}).Addr()+"/", 1)
	// In this zone it is between 2 and 3 o'clock, so all starts belong to the same slot.
	zone := fmt.Sprintf("CRON_TZ=Etc/GMT%+d", (time.Now().UTC().Hour()+10)%24-12)
	host := func(flags, report string) *exec.Cmd {
		cmd := shell(t, homeWithScript(t, "report.sh", report), "exec distlock cron FILE "+flags)
		require.NoError(t, os.WriteFile(filepath.Join(cmd.Dir, "FILE"), []byte(crontab), 0o600))
		cmd.Env = append(cmd.Env, zone)
		return cmd
	}
	name := regexp.MustCompile(`report\.sh-\w+`).FindString(combinedOutput(t, host("--check", "")))
	byHand := host("--passthrough-logs --run "+name, "echo reporting >&2; sleep 1000")
	startAndAwait(t, byHand, "reporting")
	require.NoError(t, byHand.Process.Signal(syscall.SIGTERM))
	require.EqualError(t, byHand.Wait(), "exit status 143")

	log, w, err := os.Pipe()
	require.NoError(t, err)
	defer log.Close()
	runs := filepath.Join(t.TempDir(), "runs")
	hosts := []*exec.Cmd{host("", "echo ran >>"+runs), host("", "echo ran >>"+runs)}
	for _, cmd := range hosts {
		cmd.Stdout = w
		require.NoError(t, cmd.Start())
	}
	require.NoError(t, w.Close())
	var seen string
	for lines := bufio.NewScanner(log); strings.Count(seen, "msg=running") < 2 || !strings.Contains(seen, "msg=succeeded"); seen += lines.Text() {
		require.True(t, lines.Scan(), seen)
	}
	for _, cmd := range hosts {
		require.NoError(t, cmd.Process.Signal(syscall.SIGTERM))
		require.NoError(t, cmd.Wait())
	}
	ran, err := os.ReadFile(runs)
	require.NoError(t, err)
	require.Equal(t, "ran\n", string(ran))
}

// Three processes get the lock in turn, with growing tokens, and the first is killed while the others
// wait. The command leaves nothing behind, and compiles no server's driver.
func runTakeover(t *testing.T, line string) {
	temp := t.TempDir()
	inClone := func(line string) string {
		var stderr strings.Builder // The go command reports its downloads there.
		cmd := exec.CommandContext(t.Context(), "sh", "-c", line)
		cmd.Dir, cmd.Env, cmd.Stderr = repository, append(os.Environ(), "TMPDIR="+temp), &stderr
		out, err := cmd.Output()
		require.NoError(t, err, "%s\n%s%s", line, out, &stderr)
		return string(out)
	}

	out := inClone(line)
	var actions, processes []string
	var lastToken uint64
	for report := range strings.Lines(out) {
		m := regexp.MustCompile(`^process \w \(pid (\d+)\) (holds|waits|is killed|releases) \D*(\d*)\n$`).FindStringSubmatch(report)
		require.NotNil(t, m, out)
		processes, actions = append(processes, m[1]), append(actions, m[2])
		if m[2] == "holds" {
			token, err := strconv.ParseUint(m[3], 10, 64)
			require.NoError(t, err, out)
			require.Greater(t, token, lastToken, out)
			lastToken = token
		}
	}
	require.Equal(t, []string{"holds", "waits", "waits", "is killed", "holds", "releases", "holds", "releases"}, actions, out)
	a, b, c := processes[0], processes[1], processes[2]
	require.Len(t, map[string]bool{a: true, b: true, c: true}, 3, out)
	// A waiter that stalls on a busy machine may be overtaken.
	require.Contains(t, [][]string{{a, b, c, a, b, b, c, c}, {a, b, c, a, c, c, b, b}}, processes, out)
	left, err := os.ReadDir(temp)
	require.NoError(t, err)
	require.Empty(t, left)

	program := strings.Fields(line)[2]
	packages := strings.Fields(inClone("go list -deps -f '{{if and .DepOnly (not .Standard)}}{{.ImportPath}}{{end}}' " + program))
	require.Contains(t, packages, modulePath+"file")
	for _, p := range packages {
		require.Regexp(t, "^("+regexp.QuoteMeta(modulePath)+`(core|file)|golang\.org/x/sys)(/|$)`, p)
	}
}

// The program prints the text of its first log.Print, and no error.
func runProgram(t *testing.T, code string) {
	text := regexp.MustCompile(`log\.Print\("([^"]+)"\)`).FindStringSubmatch(code)
	require.NotNil(t, text, "the program prints nothing")
	home := t.TempDir()
	source := filepath.Join(home, "main.go")
	require.NoError(t, os.WriteFile(source, []byte(code), 0o600))
	combinedOutput(t, exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", "-o", filepath.Join(home, "program"), source))
	require.Regexp(t, `^[\d/: ]+`+regexp.QuoteMeta(text[1])+"\n$", combinedOutput(t, shell(t, home, "./program")))
}

// Every backend URL of the README takes a lock, once its placeholders name the test's servers.
func TestReadmeURLs(t *testing.T) {
	t.Parallel()
	postgres, redis := sharedServer(t, "POSTGRES"), sharedServer(t, "REDIS")
	servers := map[string]string{
		"postgres://user@host/database": postgres,
		"redis://host/":                 redis,
		"redis://cache/":                redis,
	}
	urls := regexp.MustCompile("[a-z+]+://[^\\s,`)]+").FindAllString(repositoryFile(t, "README.md"), -1)
	require.NotEmpty(t, urls)
	for _, url := range urls {
		if !strings.HasPrefix(url, "https://") {
			require.Contains(t, servers, url, "no test opens this URL of README.md")
			run(t, servers[url], 0, "run", rand.Text(), "--", "true")
		}
	}
}

// Every module that the README says to get exists. TestNightlyByAddress gets each module.
func TestReadmeModules(t *testing.T) {
	t.Parallel()
	named := regexp.MustCompile("(?m)go get "+regexp.QuoteMeta(modulePath)+"([a-z/]+)`|\\| `([a-z/]+)` \\|$").FindAllStringSubmatch(repositoryFile(t, "README.md"), -1)
	require.NotEmpty(t, named)
	for _, m := range named {
		dir := m[1] + m[2]
		require.Contains(t, repositoryFile(t, dir+"/go.mod"), "module "+modulePath+dir+"\n")
	}
}

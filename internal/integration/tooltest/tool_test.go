//go:build unix

package tooltest

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
)

// tool is the program under test.
var tool string

func TestMain(m *testing.M) {
	testenv.IsolateFromClouds()
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "tooltest")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		if err := os.Chmod(dir, 0o755); err != nil { // One test runs the tool as another user.
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		tool = filepath.Join(dir, "distlock")
		if out, err := exec.Command("go", "build", "-ldflags=-w", "-o", tool, "../../../distlock/cmd/distlock").CombinedOutput(); err != nil {
			fmt.Fprintf(os.Stderr, "go build: %v\n%s", err, out)
			return 1
		}
		return m.Run()
	}())
}

// command is a run of the tool on a backend.
func command(t *testing.T, url string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), tool, args...)
	cmd.Env = append(os.Environ(), "DISTLOCK_URL="+url, "TZ="+zoneAtNoon())
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// run runs the tool to its end, which must have that exit code.
func run(t *testing.T, url string, code int, args ...string) string {
	t.Helper()
	cmd := command(t, url, args...)
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	if exit := new(exec.ExitError); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	if got := cmd.ProcessState.ExitCode(); got != code {
		t.Fatalf("distlock %q ended with %d, want %d\n%s\n%s", args, got, code, out.String(), errs.String())
	}
	return out.String()
}

// healthCheck is what distlock doctor --json prints.
type healthCheck struct {
	Backend, Verdict, Error, Class, Cure string

	Facts    map[string]string
	Warnings []string
}

func doctor(t *testing.T, url string, code int) healthCheck {
	t.Helper()
	out := run(t, url, code, "doctor", "--json")
	t.Log(out)
	var d healthCheck
	if err := json.Unmarshal([]byte(out), &d); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return d
}

func (c healthCheck) healthy(t *testing.T, backend string) {
	t.Helper()
	if c.Verdict != "healthy" || c.Backend != backend || len(c.Warnings) > 0 {
		t.Errorf("doctor reports %+v; want a healthy %s", c, backend)
	}
}

// warns checks that one of the warnings has all of these texts.
func (c healthCheck) warns(t *testing.T, texts ...string) {
	t.Helper()
	for _, warning := range c.Warnings {
		all := true
		for _, text := range texts {
			all = all && strings.Contains(warning, text)
		}
		if all {
			return
		}
	}
	t.Errorf("no warning has %q: %q", texts, c.Warnings)
}

func (c healthCheck) unusable(t *testing.T, text string) {
	t.Helper()
	if c.Verdict != "unusable" || !strings.Contains(c.Error+" "+c.Cure, text) {
		t.Errorf("doctor reports %+v; want it to be unusable, and %q", c, text)
	}
}

// An operator finds a backend healthy, and then the tool holds, shows and breaks locks
// there.
func TestPromisesOfTheTool(t *testing.T) {
	for name, parameters := range map[string]string{
		"file": "", "postgres": "",
		"redis": "lease=1s&claim=500ms", // A broken hold is noticed when its lease would be renewed.
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := backends.Named(name)
			url := with(b.New(t, backends.Config{Durable: true}).URL, parameters)
			doctor(t, url, 0).healthy(t, name)
			holdInspectAndBreak(t, url, !b.Unlisted)
		})
	}
}

func TestToolOnLargeBackends(t *testing.T) {
	useTool(t, backendsWith(func(b backends.Backend) bool { return b.Large && b.IsShared() }))
}

func TestNightlyToolOnOtherBackends(t *testing.T) {
	locktest.Nightly(t)
	useTool(t, backendsWith(func(b backends.Backend) bool { return !b.Large || !b.IsShared() }))
}

func backendsWith(keep func(backends.Backend) bool) []backends.Backend {
	return slices.DeleteFunc(backends.All(), func(b backends.Backend) bool { return !keep(b) })
}

// useTool runs doctor, run, inspect, ls, break and gc on each backend.
func useTool(t *testing.T, all []backends.Backend) {
	t.Parallel()
	for _, b := range all {
		t.Run(b.Name, func(t *testing.T) {
			t.Parallel()
			url := b.Shared(t)
			out, _ := command(t, url, "doctor", "--json").Output() // It exits with 1 if it warns of an old server.
			var report healthCheck
			require.NoError(t, json.Unmarshal(out, &report))
			require.Contains(t, []string{"healthy", "warnings"}, report.Verdict)
			require.Equal(t, cmp.Or(b.Provider, b.Name), report.Backend)
			if b.Large {
				require.NotEmpty(t, report.Facts["version"])
			}
			holdInspectAndBreak(t, b.WithLease(url, 4*time.Second), !b.Unlisted)
			require.Contains(t, run(t, url, 0, "gc"), b.Collected)
		})
	}
}

// holdInspectAndBreak takes a hold by one run of the tool, inspects it by others, and breaks
// it by yet another. listed says whether the backend knows the names of locks.
func holdInspectAndBreak(t *testing.T, url string, listed bool) {
	t.Helper()
	name := "nightly-" + rand.Text()
	holder := command(t, url, "run", name, "--", "sh", "-c", "echo token $DISTLOCK_TOKEN; exec sleep 1000")
	out, err := holder.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	var token uint64
	if _, err := fmt.Fscanf(out, "token %d\n", &token); err != nil || token == 0 {
		t.Fatalf("the token is %d, %v", token, err)
	}
	pid := fmt.Sprintf("(pid %d) on ", holder.Process.Pid)
	if got := run(t, url, 0, "inspect", name); !strings.Contains(got, pid) {
		t.Errorf("inspect prints %q, want %s", got, pid)
	}
	if got := run(t, url, 0, "ls"); !strings.Contains(got, pid) || strings.Contains(got, name) != listed {
		t.Errorf("ls prints %q, want %s", got, pid)
	}
	if got := run(t, url, 0, "__complete", "inspect", "night"); strings.Contains(got, name) != listed {
		t.Errorf("the shell is offered %q", got)
	}
	run(t, url, 1, "run", "--try", "-q", name, "--", "true")
	if got := run(t, url, 0, "break", "--yes", name); !strings.Contains(got, "1 hold was ended") {
		t.Errorf("break prints %q", got)
	}
	if err := holder.Wait(); holder.ProcessState.ExitCode() != 79 {
		t.Errorf("the holder ended with %v, want 79", err)
	}
	var next uint64
	text := run(t, url, 0, "run", name, "--", "sh", "-c", "echo token $DISTLOCK_TOKEN")
	if _, err := fmt.Sscanf(text, "token %d", &next); err != nil || next <= token {
		t.Errorf("after token %d it prints %q, %v", token, text, err)
	}
	if got := run(t, url, 0, "inspect", name); got != name+" is free\n" {
		t.Errorf("inspect prints %q", got)
	}
}

//go:build unix

package exampletest

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
)

// outputs is what each program prints, on every backend.
var outputs = map[string]string{
	"quickstart": `lock: held
lock: a second attempt finds it held elsewhere: true
rwlock: two readers keep a writer out: true
all: held quickstart exports+quickstart rates+quickstart report
loss: the context ended because the lock was lost: true
loss: and the error says so too
`,
	"leader": `a leads
a was told to stop: true
b leads, with a greater token: true
a has ended: true
b has ended: true
`,
	"transfer": `balances: 100 100
the same account twice: distlock: acquire all "transfer: account 1": invalid: the same lock was given twice, and would wait for itself
`,
	"workers": `12 jobs done, at most 3 at a time: true
`,
	"cron": `of 3 replicas, 1 failed, 1 took over and 1 skipped the job
status: succeeded at attempt 2
attempt 2: succeeded
attempt 1: disk full
`,
	"invoices": `the first run has lost its lock: true
the slot runs again
invoices: 1
`,
	"stampede": `20 of 20 callers have the value, which was computed 1 time(s)
`,
	"shutdown": `the worker stopped waiting: true
the request was answered under its lock: true
closed: true
`,
	"slog": `level=DEBUG msg="distlock: acquired" kind=lock name="example slog"
level=DEBUG msg="distlock: not_acquired" kind=lock name="example slog"
level=DEBUG msg="distlock: released" kind=lock name="example slog"
level=DEBUG msg="distlock: acquired" kind=lock name="example slog"
level=ERROR msg="distlock: lost" kind=lock name="example slog"
`,
	"otel": `distlock.holding {hold}: 1
a span of the work: distlock.acquire, status Unset
a span of the work: distlock.acquire, status Unset
a span of the work: distlock.hold, status Unset
distlock.acquire.duration (s) acquired: 1
distlock.acquire.duration (s) held_elsewhere: 1
distlock.held {hold}: 0
distlock.hold.duration (s) released: 1
distlock.holding {hold}: 0
`,
}

func fenced(store string) string {
	return store + `: the late write is refused: true; it keeps what was written by the next holder
and the handle tells of the loss: true
`
}

// A run is one execution of a program: its configuration, and what it must print.
type run struct {
	url  string // of the backend
	args []string
	want string
}

func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", "8"); err != nil { // They mostly wait.
		panic(err)
	}
	os.Exit(m.Run())
}

func TestExamples(t *testing.T) {
	program := build(t)
	// Each program has locks of its own.
	check := func(t *testing.T, name string, runs ...run) {
		t.Helper()
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, r := range runs {
				if got := r.output(t, program(name)); got != r.want {
					t.Errorf("the example printed\n%s\nand not\n%s", got, r.want)
				}
			}
		})
	}
	checkOn := func(t *testing.T, url string) {
		t.Helper()
		for name, want := range outputs {
			check(t, name, run{url: url, want: want})
		}
		check(t, "fencing", run{url: url, want: fenced("SQL table") + fenced("HTTP store")})
		address := cmp.Or(url, "mem:")
		scheme, _, _ := strings.Cut(address, ":")
		check(t, "swap", run{args: []string{address}, want: scheme + ": counted to 10\n"})
	}
	t.Run("default", func(t *testing.T) {
		t.Parallel()
		checkOn(t, "")
		check(t, "table", run{want: "a deposit changes 1 row\na deposit changes 1 row\na deposit changes 0 row\n"})
	})
	for _, b := range backends.All() {
		if !b.Quick || b.Hosts > 1 { // New servers of RedLock make the first acquire wait, which an example would print.
			continue
		}
		t.Run(b.Name, func(t *testing.T) {
			t.Parallel()
			url := b.Shared(t)
			checkOn(t, b.WithLease(url, 3*time.Second)) // A broken hold is detected at its next renewal.
			switch b.Name {
			case "postgres":
				check(t, "migrate", run{url: url, want: "4 replicas: 1 of them applied 2 migrations\n"})
				check(t, "postgres", run{args: []string{url}, want: "write 1: 1 row\nwrite 2: 1 row\nwrite 3: 0 row\nfree for another transaction: false\n"})
			case "redis":
				check(t, "redis", redisRun(t, url))
			}
		})
	}
}

func TestPartitionsExample(t *testing.T) {
	want := regexp.MustCompile(`^(replica [123] holds( \d\d){4}\n){3}replica 3 is killed\n(replica [12] holds( \d\d){6}\n){2}$`)
	if got := (run{}).output(t, build(t)("partitions")); !want.MatchString(got) {
		t.Errorf("the example printed\n%s", got)
	}
}

// redisRun returns the run of the example for Redis and RedLock.
func redisRun(t *testing.T, url string) run {
	t.Helper()
	r := run{
		args: []string{url},
		want: "held by SET NX keeps us out: true\nheld by us keeps SET NX out: true\nthe holder was told of the break: true\nthe late write was refused: true\n",
	}
	nodes := strings.Split(backends.Variable(t, testenv.RedisNodesVar), ",")
	r.args = append(r.args, nodes[0], nodes[1], locktest.Refusing(t)) // One is down.
	r.want += "held on a majority of the servers, while 2 of 3 are up\n"
	return r
}

// build builds all programs, with the race detector if the test has it, and returns how to
// find one. They stay in the repository's .cache, where the go command relinks only those
// that have changed.
func build(t *testing.T) func(name string) string {
	t.Helper()
	info, _ := debug.ReadBuildInfo()
	raced := slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	root, dir := filepath.Join("..", "..", ".."), filepath.Join(".cache", fmt.Sprintf("examples-race-%v", raced))
	cmd := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s -w", fmt.Sprintf("-race=%v", raced), "-o", dir+string(filepath.Separator), "./examples/...")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return func(name string) string { return filepath.Join(root, dir, name) }
}

// output runs a program to its end, and returns what it has printed.
func (r run) output(t *testing.T, program string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, r.args...)
	// A job would begin a new slot at midnight, so the programs get a zone in which it is about noon. Etc/GMT+1 is behind UTC.
	zone := fmt.Sprintf("Etc/GMT%+d", time.Now().UTC().Hour()-12)
	cmd.Env = append(os.Environ(), "DISTLOCK_URL="+r.url, "JOB_ZONE="+zone)
	var diagnosis strings.Builder
	cmd.Stderr = &diagnosis
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", filepath.Base(program), err, diagnosis.String())
	}
	return string(out)
}

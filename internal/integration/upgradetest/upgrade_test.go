//go:build unix

package upgradetest

import (
	"bytes"
	"io"
	"maps"
	"math/rand/v2"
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
	"github.com/distlock/distlock-go/internal/tools/release"
)

// A version is a program of one commit.
type version string

const (
	before version = "the released version"
	now    version = "today's"
)

// A killed holder blocks the lock for one lease, and a killed waiter for the claim time. Both are
// long enough for a busy machine.
const short = "lease=4s&claim=2s&wait_lease=4s"

// What the processes of a released commit have stored stays valid, and they share locks with those of
// every later commit.
func TestRollingUpgrade(t *testing.T) { shareLocksWith(t, release.Last()) }

func TestNightlyRollingUpgradeFromEarlierReleases(t *testing.T) {
	seed := locktest.Nightly(t)
	for _, commit := range chosen(seed, release.Commits())[1:] {
		t.Run(commit, func(t *testing.T) { shareLocksWith(t, commit) })
	}
}

// since returns the releases from the newest back to oldest.
func since(oldest string) []string {
	commits := release.Commits()
	return commits[:slices.Index(commits, oldest)+1]
}

// chosen returns the newest of some releases, one in between that the seed chooses, and the oldest. So a further release makes
// no test longer.
func chosen(seed uint64, commits []string) []string {
	random := rand.New(rand.NewPCG(seed, 0))
	if len(commits) <= 3 {
		return commits
	}
	last := len(commits) - 1
	return []string{commits[0], commits[1+random.IntN(last-1)], commits[last]}
}

// shareLocksWith runs workers of a commit beside today's, on the backends that every release has.
func shareLocksWith(t *testing.T, commit string) {
	t.Parallel()
	programs := buildBoth(t, commit, "worker")
	for _, name := range []string{"file", "postgres", "redis", "redlock"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := backends.Named(name)
			url := b.New(t, backends.Config{}).URL
			if b.Lease > 0 {
				url = backends.With(url, short)
			}
			newWorkerGroup(t, programs, url).shareLocks()
		})
	}
}

// Locks, values, exported holds, jobs and run records are shared on every backend with the chosen ones of the
// releases that have that backend and run records. The backends take turns, because the large servers need the processors.
func TestNightlyRollingUpgradeOnEveryBackend(t *testing.T) {
	seed := locktest.Nightly(t)
	backendsOf := make(map[string][]backends.Backend)
	for _, b := range backends.All() {
		commits := slices.DeleteFunc(since(release.FirstWithRunRecords), func(commit string) bool { return !hasBackend(t, commit, b) })
		for _, commit := range chosen(seed, commits) {
			backendsOf[commit] = append(backendsOf[commit], b)
		}
	}
	for _, commit := range slices.Sorted(maps.Keys(backendsOf)) {
		t.Run(commit, func(t *testing.T) {
			workers := buildBoth(t, commit, "worker", "alldrivers")
			values := buildBoth(t, commit, "values", "alldrivers")
			tools := buildBoth(t, commit, toolFolder)
			for _, b := range backendsOf[commit] {
				t.Run(b.Name, func(t *testing.T) {
					url := b.New(t, backends.Config{}).URL
					newWorkerGroup(t, workers, b.WithLease(url, 4*time.Second)).shareLocks()
					shareValues(t, b, url, values[before], values[now])
					shareJobs(t, url, tools[before], tools[now], true)
					shareRecords(t, url, tools[before], tools[now])
				})
			}
		})
	}
}

// hasBackend reports whether a commit has a backend. Only those of the catalog can be newer than run records.
func hasBackend(t testing.TB, commit string, b backends.Backend) bool {
	t.Helper()
	return !b.Large || run(t, repository(t), "git", "ls-tree", commit, b.Name) != ""
}

// toolFolder is where the tool is, seen from the module distlock.
const toolFolder = "cmd/distlock"

// buildBoth builds a program as buildReleased does, and also from today's sources.
func buildBoth(t testing.TB, commit, folder string, tags ...string) map[version]string {
	t.Helper()
	programs := map[version]string{before: buildReleased(t, commit, folder, tags...), now: filepath.Join(t.TempDir(), "program")}
	if folder == toolFolder {
		folder = "../../../distlock/" + folder
	}
	run(t, folder, "go", "build", "-tags="+strings.Join(tags, ","), "-ldflags=-s -w", "-o", programs[now], ".")
	return programs
}

// repository returns the root of today's sources.
func repository(t testing.TB) string {
	t.Helper()
	return strings.TrimSpace(run(t, ".", "git", "rev-parse", "--show-toplevel"))
}

// checkOut returns a new directory with the sources at a commit.
func checkOut(t testing.TB, commit string) string {
	t.Helper()
	top := repository(t)
	if err := exec.Command("git", "-C", top, "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		require.NotEqual(t, "1", os.Getenv(testenv.RequireServers), "this clone lacks the commit %s: run git fetch --unshallow", commit)
		t.Skipf("this clone is shallow: it does not have the commit %s", commit)
	}
	dir := t.TempDir()
	archive := filepath.Join(dir, "sources.tar")
	run(t, top, "git", "archive", "-o", archive, commit)
	run(t, dir, "tar", "-xf", archive)
	return dir
}

// buildReleased builds the program in a folder of this package, or the tool, from the sources at a commit.
func buildReleased(t testing.TB, commit, folder string, tags ...string) string {
	t.Helper()
	dir := checkOut(t, commit)
	if folder != toolFolder {
		require.NoError(t, os.CopyFS(filepath.Join(dir, "distlock", folder), os.DirFS(folder)))
	}
	// In the first release each module replaced its siblings by their folders. Later go.work does that.
	workspace := filepath.Join(dir, "go.work")
	if commit == release.First {
		workspace = "off"
		tags = append(tags, "notables")
	}
	program := filepath.Join(dir, "program")
	// The path of the sources differs each time; without it the build cache can be used.
	run(t, filepath.Join(dir, "distlock"), "env", "GOWORK="+workspace, "go", "build", "-tags="+strings.Join(tags, ","), "-trimpath", "-ldflags=-s -w", "-o", program, "./"+folder)
	return program
}

// run runs a command to its end, and returns what it prints.
func run(t testing.TB, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	require.NoError(t, err, "%s %q: %s", name, args, &errs)
	return string(out)
}

// A workerGroup is the processes that use one backend.
type workerGroup struct {
	t        testing.TB
	programs map[version]string
	url      string
	log      *os.File // their standard output
	versions map[int]version
}

// A process is one worker of a workerGroup.
type process struct {
	*exec.Cmd
	version
	orders io.Closer // its standard input
	errs   *bytes.Buffer
}

func newWorkerGroup(t testing.TB, programs map[version]string, url string) *workerGroup {
	log, err := os.OpenFile(filepath.Join(t.TempDir(), "log"), os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	require.NoError(t, err)
	t.Cleanup(func() { _ = log.Close() })
	return &workerGroup{t: t, programs: programs, url: url, log: log, versions: make(map[int]version)}
}

func (g *workerGroup) start(v version, verb string) *process {
	g.t.Helper()
	p := &process{Cmd: exec.CommandContext(g.t.Context(), g.programs[v], g.url, verb), version: v, errs: new(bytes.Buffer)}
	p.Stdout, p.Stderr = g.log, p.errs
	var err error
	p.orders, err = p.StdinPipe()
	require.NoError(g.t, err)
	require.NoError(g.t, p.Start())
	g.versions[p.Process.Pid] = v
	g.t.Cleanup(func() { // The end of the test's context has killed the process.
		_ = p.Wait()
		if p.errs.Len() > 0 {
			g.t.Logf("%s: %s", v, p.errs)
		}
	})
	return p
}

// finish waits for a process that ends by itself.
func (g *workerGroup) finish(p *process) {
	g.t.Helper()
	require.NoError(g.t, p.Wait(), "%s: %s", p.version, p.errs)
}

// shareLocks has the versions contend, and each take over from a killed holder of the other.
func (g *workerGroup) shareLocks() {
	g.t.Helper()
	g.contend()
	g.takeOverFromKilled(before, now)
	g.takeOverFromKilled(now, before)
}

// contend has both versions contend for every kind of lock until each has often taken over from
// the other, and again each time that one of them was killed and replaced.
func (g *workerGroup) contend() {
	g.t.Helper()
	all := []*process{g.start(before, "contend"), g.start(now, "contend"), g.start(before, "contend"), g.start(now, "contend")}
	for i := range 3 {
		g.await("each version takes over", func(since int) bool { return g.judge(since).mixed() })
		if i < 2 {
			g.kill(all[i])
			all[i] = g.start(all[i].version, "contend")
		}
	}
	for _, p := range all {
		require.NoError(g.t, p.orders.Close())
	}
	for _, p := range all {
		g.finish(p)
	}
	g.judge(0)
}

// takeOverFromKilled has one version wait for a lock whose holder, of the other version, is killed.
// Then a third process, again of that version, ends the hold.
func (g *workerGroup) takeOverFromKilled(dies, waits version) {
	g.t.Helper()
	holder := g.start(dies, "hold")
	token := g.awaitStep(holder, "enter")
	waiter := g.start(waits, "hold")
	g.awaitStep(waiter, "wait")
	g.kill(holder)
	require.Greater(g.t, g.awaitStep(waiter, "enter"), token)
	if strings.HasPrefix(g.url, "file:") { // Only the holder can end its hold.
		g.kill(waiter)
		return
	}
	breaker := g.start(dies, "break")
	require.EqualValues(g.t, 1, g.awaitStep(breaker, "ended"))
	g.awaitStep(waiter, "lost")
	g.finish(breaker)
	g.finish(waiter)
}

func (g *workerGroup) kill(p *process) {
	g.t.Helper()
	require.NoError(g.t, p.Process.Kill())
	_ = p.Wait()
}

// awaitStep waits until a process has printed the step what for the lock "held", and returns the
// token.
func (g *workerGroup) awaitStep(p *process, what string) (token uint64) {
	g.t.Helper()
	g.await(string(p.version)+" says "+what, func(int) bool {
		i := slices.IndexFunc(g.steps(), func(s step) bool { return s.pid == p.Process.Pid && s.object == "held" && s.what == what })
		if i >= 0 {
			token = g.steps()[i].token
		}
		return i >= 0
	})
	return token
}

// await waits until a condition is true. since is the number of steps before the call.
func (g *workerGroup) await(what string, cond func(since int) bool) {
	g.t.Helper()
	since := len(g.steps())
	for limit := time.Now().Add(2 * time.Minute); !cond(since); time.Sleep(50 * time.Millisecond) {
		require.True(g.t, time.Now().Before(limit), "timed out waiting until: %s", what)
	}
}

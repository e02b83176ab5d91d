//go:build unix

package upgradetest

import (
	"encoding/json"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// A releasedPackage says how the black-box tests of a package run: those in the package with the suffix _test.
type releasedPackage struct {
	folder  string
	also    []string // test files inside the package that these need, or that use only its API
	harness string   // a further test file, from this package
	suite   string   // the test that runs the conformance suite, if there is one
	servers []string // the variables of the servers that the tests need
}

func releasedPackages() []releasedPackage {
	return []releasedPackage{
		{folder: "core"},
		{folder: "core/driver"},
		{folder: "core/errclass"},
		{folder: "core/tlsprobe"},
		{folder: "core/memory", suite: "TestConformanceWithLeases"},
		{folder: "file", suite: "TestConformance", harness: "testdata/file_conformance_test.go"},
		{folder: "redis", suite: "TestNightlyConformance/every-case", servers: []string{testenv.RedisVar}},
		{folder: "postgres", suite: "TestNightlyConformance/every-case", also: []string{"export_test.go"}, servers: []string{testenv.PostgresVar}},
		{folder: "distlock", suite: "TestTableConformance", also: []string{"conformance_test.go", "open_test.go", "servers_test.go"}, servers: []string{testenv.PostgresVar, testenv.RedisVar}},
	}
}

// repetitions matches the released tests that repeat another one with more load, or in another setting.
const repetitions = `^TestNightly(Ten|RedLock)|^TestConformance(Cluster|Sentinel)$|^TestNightlyConformance$/(client|pool)`

// The black-box tests and the conformance suite of the last release pass on today's packages, but for the
// listed differences. Each of those must still occur. Today's tests cannot show this, because they change with the code.
func TestNightlyReleasedTests(t *testing.T) {
	locktest.Nightly(t)
	old := checkOut(t, release.Last())
	passSkipToChildren(t, old)
	// A released test calls an internal function that no longer exists. All that the function did is this assignment.
	replaceOnce(t, filepath.Join(old, "redis/client_test.go"), "wire.WithPipelinePool(o, wire.NoPipelinePool)", "o.PipelinePoolSize = wire.NoPipelinePool")
	for _, row := range changedRows() {
		row.remove(t, old)
	}
	unused := differences()
	for _, p := range releasedPackages() {
		delete(unused, p.folder)
		t.Run(strings.ReplaceAll(p.folder, "/", "-"), func(t *testing.T) {
			for _, variable := range p.servers {
				backends.Variable(t, variable)
			}
			p.check(t, old, differences()[p.folder])
		})
	}
	require.Empty(t, unused, "the tests of these packages do not run")
}

// check runs each difference alone, and then all other tests. So an expected failure hides no crash or leak.
func (p releasedPackage) check(t *testing.T, old string, expected []difference) {
	t.Helper()
	program := p.build(t, old)
	test := func(selection string) (string, error) {
		cmd := exec.CommandContext(t.Context(), program, "-test.v", "-test.timeout=20m", selection)
		cmd.Dir = filepath.Join(old, p.folder)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	skip := []string{repetitions}
	for _, d := range expected {
		require.NotContains(t, []string{d.test, d.output, d.reason}, "")
		pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(d.test), "/", "$/^") + "$"
		skip = append(skip, pattern)
		out, _ := test("-test.run=" + pattern)
		occurs := strings.Contains(out, "--- FAIL: "+d.test+" ") && strings.Contains(out, d.output)
		assert.True(t, occurs, "%s no longer fails with %q; correct the list of differences:\n%s", d.test, d.output, out)
	}
	out, err := test("-test.skip=" + strings.Join(skip, "|"))
	if err != nil {
		progress := regexp.MustCompile(`(?m)^ *(=== |--- PASS|--- SKIP).*\n`)
		t.Fatalf("today's code differs from %s; restore the behavior, or list the difference: %v\n%s", release.Last(), err, progress.ReplaceAllString(out, ""))
	}
	require.Contains(t, out, "--- PASS: "+p.suite)
	t.Log("\n" + out) // make test-long counts the skips in the log.
	t.Logf("%d tests passed, %d were skipped, and %d differ as expected", strings.Count(out, "--- PASS"), strings.Count(out, "--- SKIP"), len(expected))
}

// build compiles today's package with the released tests and the released suite in place of today's.
func (p releasedPackage) build(t *testing.T, old string) (program string) {
	t.Helper()
	top := repository(t)
	files := make(map[string]string) // the replacement of each path, or "" to remove it
	replace := func(pattern string, wanted func(path string) bool) {
		for _, path := range glob(t, top, pattern) {
			files[path] = ""
		}
		for _, path := range glob(t, old, pattern) {
			if wanted(path) {
				files[top+strings.TrimPrefix(path, old)] = path
			}
		}
	}
	replace("core/locktest/*.go", func(string) bool { return true })
	replace(p.folder+"/*_test.go", func(path string) bool {
		source, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.PackageClauseOnly)
		require.NoError(t, err)
		return strings.HasSuffix(source.Name.Name, "_test") || slices.Contains(p.also, filepath.Base(path))
	})
	if p.harness != "" {
		harness, err := filepath.Abs(p.harness)
		require.NoError(t, err)
		files[filepath.Join(top, p.folder, filepath.Base(harness))] = harness
	}
	return buildOverlaid(t, p.folder, files)
}

// buildOverlaid compiles the tests of a package of today. files has the replacement of each path, or "" to remove it.
func buildOverlaid(t *testing.T, folder string, files map[string]string) (program string) {
	t.Helper()
	text, err := json.Marshal(map[string]any{"Replace": files})
	require.NoError(t, err)
	overlay := filepath.Join(t.TempDir(), "overlay.json")
	require.NoError(t, os.WriteFile(overlay, text, 0o600))
	program = filepath.Join(t.TempDir(), "released.test")
	run(t, repository(t), "go", "test", "-c", "-vet=off", "-overlay", overlay, "-o", program, "./"+folder)
	return program
}

func (r changedRow) remove(t *testing.T, old string) {
	t.Helper()
	path := filepath.Join(old, r.file)
	source, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, 1, strings.Count(string(source), r.text), r.text)
	line := regexp.MustCompile(`.*` + regexp.QuoteMeta(r.text) + `.*`)
	require.NoError(t, os.WriteFile(path, line.ReplaceAll(source, nil), 0o600))
	t.Logf("without the row %s of %s: %s", r.text, r.file, r.reason)
}

// passSkipToChildren makes the released suite pass -test.skip on to the processes that run its cases.
func passSkipToChildren(t *testing.T, old string) {
	t.Helper()
	const args = `args := []string{"-test.v", `
	replaceOnce(t, filepath.Join(old, "core/locktest/parallel.go"), args, args+`"-test.skip=" + flag.Lookup("test.skip").Value.String(), `)
}

// replaceOnce replaces the first occurrence of text in a file, and fails the test if there is none.
func replaceOnce(t *testing.T, path, text, replacement string) {
	t.Helper()
	source, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(source), text)
	changed := strings.Replace(string(source), text, replacement, 1)
	require.NoError(t, os.WriteFile(path, []byte(changed), 0o600))
}

func glob(t *testing.T, dir, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, pattern))
	require.NoError(t, err)
	return paths
}

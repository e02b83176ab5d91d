//go:build unix

package upgradetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// A crowd of released processes and today's loses no hold on a table, on Kubernetes or on MongoDB. Both versions of
// core/record run in one program, on the simulated servers of its tests, so that the load of this machine does not count.
func TestNightlyAMixedCrowdLosesNoHold(t *testing.T) {
	locktest.Nightly(t)
	top := repository(t)
	folder := filepath.Join(top, "core/record")
	old := filepath.Join(checkOut(t, release.FirstWithCrowds), "core/record")
	useTodaysRecord(t, filepath.Join(old, "store.go"))

	files := make(map[string]string) // the replacement of each path, or "" to remove it
	for _, path := range glob(t, old, "*.go") {
		files[filepath.Join(folder, "released", filepath.Base(path))] = path
	}
	for _, path := range glob(t, folder, "*_test.go") {
		if name := filepath.Base(path); name != "site_test.go" && name != "workload_test.go" {
			files[path] = ""
		}
	}
	harness, err := filepath.Abs("testdata/record_crowd_test.go")
	require.NoError(t, err)
	files[filepath.Join(folder, filepath.Base(harness))] = harness

	out, err := exec.CommandContext(t.Context(), buildOverlaid(t, "core/record", files), "-test.v", "-test.cpu=1").CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "--- PASS: TestMixedCrowds")
	t.Logf("%s", out)
}

// useTodaysRecord turns the record types of a released store.go into aliases, so that one store serves both versions.
func useTodaysRecord(t *testing.T, path string) {
	t.Helper()
	source, err := os.ReadFile(path)
	require.NoError(t, err)
	types := regexp.MustCompile(`(?ms)^type (Record|PublicHolder) struct \{.*?^\}`)
	changed := types.ReplaceAllString(string(source), "type $1 = today.$1")
	changed = strings.Replace(changed, "import (", `import (today "github.com/distlock/distlock-go/core/record"`, 1)
	require.NoError(t, os.WriteFile(path, []byte(changed), 0o600))
}

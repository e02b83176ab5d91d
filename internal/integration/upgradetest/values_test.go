//go:build unix

package upgradetest

import (
	"bytes"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// Processes of that commit and of today share a counter in the value of a lock, a job, and exported holds.
// The tools of both commits share jobs too.
func TestRollingUpgradeOfValues(t *testing.T) {
	t.Parallel()
	values := buildBoth(t, release.FirstWithValues, "values")
	tools := buildBoth(t, release.FirstWithValues, toolFolder)
	for _, name := range []string{"file", "postgres", "table", "redis", "redlock"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := backends.Named(name)
			url := b.New(t, backends.Config{}).URL
			shareValues(t, b, url, values[before], values[now])
			shareJobs(t, url, tools[before], tools[now], false)
		})
	}
}

// shareValues has two programs share a job of Once, exported holds and a counter, in both directions.
func shareValues(t *testing.T, b backends.Backend, url, old, current string) {
	t.Helper()
	for i, pair := range [][2]string{{old, current}, {current, old}} {
		slot := strconv.Itoa(i + 1)
		require.Equal(t, "true", run(t, ".", pair[0], url, "once", slot))
		require.Equal(t, "false", run(t, ".", pair[1], url, "once", slot))
		if b.Exports {
			run(t, ".", pair[1], url, "import", run(t, ".", pair[0], url, "export"))
		}
	}
	countTogether(t, url, old, current, old, current)
}

// countTogether runs the programs at the same time. Each number must come once.
func countTogether(t *testing.T, url string, programs ...string) {
	t.Helper()
	var all []*exec.Cmd
	for _, program := range programs {
		cmd := exec.CommandContext(t.Context(), program, url, "count")
		cmd.Stdout, cmd.Stderr = new(bytes.Buffer), new(bytes.Buffer)
		require.NoError(t, cmd.Start())
		all = append(all, cmd)
	}
	var got, want []string
	for _, cmd := range all {
		require.NoError(t, cmd.Wait(), "%s", cmd.Stderr)
		got = append(got, strings.Fields(cmd.Stdout.(*bytes.Buffer).String())...)
	}
	for i := range 10 * len(programs) {
		want = append(want, strconv.Itoa(i+1))
	}
	require.ElementsMatch(t, want, got)
}

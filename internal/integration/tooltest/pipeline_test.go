//go:build unix

package tooltest

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/backends"
)

// The three shell blocks of the page are steps of a pipeline, each in a shell of its own.
func TestRecipeForAPipeline(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/serverless.md")
	require.NoError(t, err)
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	require.Len(t, blocks, 3)
	const acquire, check, release = 0, 1, 2
	url := backends.Named("s3").Shared(t)
	step := func(dir string, block int, succeeds bool) {
		t.Helper()
		cmd := shell(t, dir, "set -e\n"+blocks[block][1])
		cmd.Env = append(cmd.Env, "DISTLOCK_URL="+url)
		out, err := cmd.CombinedOutput()
		require.Equal(t, succeeds, err == nil, "%v: %s", err, out)
	}
	first := t.TempDir()
	second := t.TempDir()

	step(first, acquire, true)
	step(first, check, true)
	run(t, url, 1, "run", "--try", "deploy", "--", "true")
	run(t, url, 0, "break", "--yes", "deploy")
	step(second, acquire, true)
	step(first, check, false)
	step(first, release, false)
	step(second, check, true)
	step(second, release, true)
	step(second, check, false)
	run(t, url, 0, "run", "--try", "deploy", "--", "true")

	url += "&misspelled=1"
	step(second, acquire, false)
	step(second, release, false)
}

//go:build unix

package tooltest

import (
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"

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
	script := func(dir string, block int) *exec.Cmd {
		cmd := shell(t, dir, "set -e\n"+blocks[block][1])
		cmd.Env = append(cmd.Env, "DISTLOCK_URL="+url, "LOCK="+dir+"/lock")
		return cmd
	}
	step := func(dir string, block int, succeeds bool) {
		t.Helper()
		out, err := script(dir, block).CombinedOutput()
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
	step(second, acquire, false) // A repeated step starts no second holder.
	step(second, check, true)

	cancelled := t.TempDir()
	await := func(file string) {
		t.Helper()
		require.Eventually(t, func() bool {
			_, err := os.Stat(cancelled + "/lock/" + file)
			return err == nil
		}, 2*time.Minute, 20*time.Millisecond)
	}
	waiting := script(cancelled, acquire)
	require.NoError(t, waiting.Start())
	await("log")
	require.NoError(t, waiting.Process.Kill())
	require.Error(t, waiting.Wait())
	step(cancelled, release, false)

	step(second, release, true)
	step(second, check, false)
	await("exit")
	run(t, url, 0, "run", "--try", "deploy", "--", "true")

	url += "&misspelled=1"
	step(t.TempDir(), acquire, false)
}

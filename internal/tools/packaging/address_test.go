package packaging

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// A user gets each module, and the tool, by its import path alone, as README.md says: from
// a local repository without a tag, whose last commit is the work tree after make pin.
func TestNightlyByAddress(t *testing.T) {
	locktest.Nightly(t)
	root := clone(t)
	require.Equal(t, "false\n", run(t, root, nil, "git", "rev-parse", "--is-shallow-repository"),
		"the modules require each other at earlier commits: run git fetch --unshallow")
	if release.Check(root) != nil {
		require.NoError(t, release.Pin(root, t.Output()))
	}
	modules, err := release.Modules(root)
	require.NoError(t, err)
	served, err := release.Serve(root)
	require.NoError(t, err)
	t.Cleanup(func() { served.Close() })
	home := home(t)
	env := slices.Concat(os.Environ(), served.Env(), cleanEnv(t, home))

	for _, m := range modules {
		t.Run(m.Dir, func(t *testing.T) {
			t.Parallel()
			if strings.Contains(m.Dir, "/cmd/") {
				run(t, t.TempDir(), env, "go", "install", m.Path+"@latest")
				env := slices.Concat(env, []string{"HOME=" + home, "XDG_STATE_HOME=" + home})
				env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, "DISTLOCK_URL=") })
				out := run(t, t.TempDir(), env, filepath.Join(home, "bin", "distlock"), "run", "packaging", "--", "echo", "held")
				require.Equal(t, "held\n", out)
				return
			}
			c := newConsumer(t, env, "package main\n\nimport _ \""+m.Path+"\"\n\nfunc main() {}\n")
			i := slices.IndexFunc(consumedBackends, func(b backend) bool { return b.module == m.Dir })
			if i >= 0 {
				c.write("main.go", consumedBackends[i].program())
			}
			c.run("go", "get", m.Path)
			c.run("go", "mod", "tidy")
			c.run("go", "build", "-o", os.DevNull, ".")
			if i >= 0 {
				consumedBackends[i].hold(c)
			}
		})
	}
}

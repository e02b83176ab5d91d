package release

import (
	"archive/zip"
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// The tests' modules must not end up in the user's module cache.
func TestMain(m *testing.M) {
	cache, err := os.MkdirTemp("", "distlock-release-")
	if err != nil {
		panic(err)
	}
	os.Setenv("GOMODCACHE", cache)
	os.Setenv("GOFLAGS", "-modcacherw")
	proxy := filepath.Join(cache, "proxy")
	for _, version := range []string{"v1.0.0", "v1.1.0"} {
		if err := publishDriver(proxy, version); err != nil {
			panic(err)
		}
	}
	os.Setenv("GOPROXY", "file://"+filepath.ToSlash(proxy))
	os.Setenv("GONOPROXY", "none")
	os.Setenv("GOSUMDB", "off")
	code := m.Run()
	os.RemoveAll(cache)
	os.Exit(code)
}

// driver is the only module of others that the tests can require.
const driver = "example.com/driver"

// publishDriver puts a version of driver into the folder of a module proxy.
func publishDriver(proxy, version string) error {
	mod := &fstest.MapFile{Data: []byte("module " + driver + "\n\ngo 1.27\n")}
	var packed bytes.Buffer
	w := zip.NewWriter(&packed)
	file, err := w.Create(driver + "@" + version + "/driver.go")
	if err != nil {
		return err
	}
	_, err = file.Write([]byte("package driver\n"))
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	return os.CopyFS(filepath.Join(proxy, driver, "@v"), fstest.MapFS{version + ".mod": mod, version + ".zip": {Data: packed.Bytes()}})
}

// pinned makes a repository whose modules can be fetched by their import paths.
func pinned(t *testing.T) string {
	t.Helper()
	t.Parallel()
	root := repository(t)
	pin(t, root)
	return root
}

// pin pins the repository, which must leave nothing uncommitted.
func pin(t *testing.T, root string) {
	t.Helper()
	require.NoError(t, Pin(root, t.Output()))
	require.Empty(t, must(t, root, "status", "--porcelain"))
	require.NoError(t, Check(root))
}

// get gets modules as they are at HEAD, as a user does.
func get(t *testing.T, root string, modules ...string) {
	t.Helper()
	clone, err := Serve(root)
	require.NoError(t, err)
	defer clone.Close()
	dir := t.TempDir()
	put(t, dir, "go.mod", "module example.com/stranger\n\ngo 1.27\n")
	for _, m := range modules {
		put(t, dir, m+".go", "package stranger\n\nimport _ \""+address+"/"+m+"\"\n")
	}
	cmd := exec.Command("go", "get", ".")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), clone.Env()...)
	_, err = run(cmd)
	require.NoError(t, err)
}

func TestPin(t *testing.T) {
	const pinSubject = "Require the modules at their last commit\n"
	root := pinned(t)
	require.Equal(t, pinSubject+pinSubject+"first", must(t, root, "log", "--format=%s"),
		"the first pin names a commit whose modules cannot be got, and needs a second")

	// Tests change nothing for a user of the module.
	put(t, root, "core/core_test.go", "package core\n")
	require.NoError(t, Check(root))

	put(t, root, "core/more/more.go", "package more\n")
	require.ErrorContains(t, Check(root), "run make pin")
	require.ErrorContains(t, Pin(root, t.Output()), "commit core/more/more.go")

	// A module joins, which no go.mod requires yet: the workspace builds it all the same.
	put(t, root, "sqldb/go.mod", "module "+address+"/sqldb\n\ngo 1.27\n")
	put(t, root, "sqldb/sqldb.go", "package sqldb\n\nimport _ \""+address+"/core/more\"\n")
	put(t, root, "file/file.go", "package file\n\nimport _ \""+address+"/sqldb\"\n")
	work, err := os.ReadFile(filepath.Join(root, "go.work"))
	require.NoError(t, err)
	put(t, root, "go.work", string(work)+"\nuse ./sqldb\n")
	must(t, root, "add", "--all")
	const later = "2099-02-03T04:05:06Z" // A commit in the same second as the last pin might count as older.
	commitAt(t, root, later)
	require.ErrorContains(t, Check(root), "core has changed since")
	pin(t, root)
	require.Equal(t, pinSubject+"at "+later, must(t, root, "log", "-2", "--format=%s"), "one pin is enough")
	get(t, root, "core", "file", "sqldb")
}

// A change of nothing but a required version reaches the users of the siblings, down and up.
func TestPinFollowsDependencies(t *testing.T) {
	t.Parallel()
	root := repository(t)
	put(t, root, "core/core.go", "package core\n\nimport _ \""+driver+"\"\n")
	change := func(version string, modules ...string) {
		t.Helper()
		for _, m := range modules {
			_, err := run(exec.Command("go", "mod", "edit", "-require", driver+"@"+version, filepath.Join(root, m, "go.mod")))
			require.NoError(t, err)
		}
		must(t, root, "commit", "--quiet", "--all", "-m", "require "+version)
		require.ErrorContains(t, Check(root), "run make pin")
		pin(t, root)
		at, err := pins(root)
		require.NoError(t, err)
		rev, err := commitOf(root, at[address+"/file"])
		require.NoError(t, err)
		for _, file := range []string{rev + ":file/go.mod", "HEAD:examples/go.mod"} {
			require.Contains(t, must(t, root, "show", file), driver+" "+version)
		}
	}
	change("v1.1.0", "core")
	change("v1.0.0", "core", "file", "examples")
}

// Two branches change different modules, and main is pinned after each merge.
func TestBranchesMergeWithoutConflict(t *testing.T) {
	root := pinned(t)
	modules := []string{"core", "file"}
	for _, m := range modules {
		must(t, root, "switch", "--quiet", "--create", "change-"+m, "main")
		put(t, root, m+"/added.go", "package "+m+"\n\nconst Added = 1\n")
		must(t, root, "add", "--all")
		must(t, root, "commit", "--quiet", "-m", "change "+m)
	}
	must(t, root, "switch", "--quiet", "main")
	for _, m := range modules {
		must(t, root, "merge", "--quiet", "--no-ff", "--no-edit", "change-"+m)
		require.ErrorContains(t, Check(root), m+" has changed since")
		pin(t, root)
	}
	get(t, root, modules...)

	// The workflow also runs after a merge that changes no module.
	head := must(t, root, "rev-parse", "HEAD")
	pin(t, root)
	require.Equal(t, head, must(t, root, "rev-parse", "HEAD"))
}

// A pin whose commit was removed by a rebase is detected, though this clone still has it.
func TestPinThatWentWithARebase(t *testing.T) {
	root := pinned(t)
	put(t, root, "core/core.go", "package core // changed\n")
	must(t, root, "commit", "--quiet", "--all", "-m", "second")
	pin(t, root)
	must(t, root, "reset", "--quiet", "--soft", "HEAD~2")
	must(t, root, "commit", "--quiet", "--all", "-m", "both in one")
	require.ErrorContains(t, Check(root), "which is no commit before this one")
	pin(t, root)
}

// After a release was merged into main, the commits of main count as newer.
func TestPinAfterARelease(t *testing.T) {
	root := pinned(t)
	_, err := Commit(root, "v0.2.0")
	require.NoError(t, err)
	must(t, root, "merge", "--quiet", "-s", "ours", "-m", "join", "core/v0.2.0")
	put(t, root, "core/core.go", "package core // changed\n")
	must(t, root, "commit", "--quiet", "--all", "-m", "second")
	pin(t, root)
	mod, err := readMod(root, "file")
	require.NoError(t, err)
	require.Contains(t, mod.Require[0].Mod.Version, "v0.2.1-0.")
}

// The go command orders commits of the same second by their hashes, and takes the older
// one for the newer one half of the time. A clock that was set back does the same.
func TestPinOfCommitsThatCountAsOlder(t *testing.T) {
	root := pinned(t)
	for _, ago := range []string{"2099-02-03T04:05:06Z", "2099-02-03T04:05:06Z", "2001-02-03T04:05:06Z"} {
		put(t, root, "core/core.go", "package core // changed "+must(t, root, "rev-parse", "HEAD")+"\n")
		commitAt(t, root, ago)
		pin(t, root)
	}
	get(t, root, "core", "file")
}

// commitAt commits everything with a time of its own.
func commitAt(t *testing.T, root, at string) {
	t.Helper()
	cmd := exec.Command("git", "commit", "--quiet", "--all", "-m", "at "+at)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "GIT_COMMITTER_DATE="+at)
	_, err := run(cmd)
	require.NoError(t, err)
}

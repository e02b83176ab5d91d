package packaging

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"debug/buildinfo"
	"debug/elf"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv"
)

// A dist is the folder of that name in a clone, which make dist fills.
type dist struct {
	root    string // of the clone
	version string // with its v
	top     string // of the repository under test
	env     []string
}

func newDist(t *testing.T, root, version string) *dist {
	t.Helper()
	top := strings.TrimSpace(run(t, ".", nil, "git", "rev-parse", "--show-toplevel"))
	// GoReleaser and buildah outlast the clone. Of two settings of a variable, the later one counts.
	env := append([]string{testenv.CacheVar + "=" + filepath.Join(top, ".cache")}, os.Environ()...)
	return &dist{root: root, version: version, top: top, env: env}
}

// file returns the path of a download, such as "linux_amd64.tar.gz".
func (d *dist) file(suffix string) string {
	return filepath.Join(d.root, "dist", "distlock_"+d.version[1:]+"_"+suffix)
}

// A snapshot can be built at any commit, and is all that a user needs.
func TestNightlySnapshot(t *testing.T) {
	locktest.Nightly(t)
	root := clone(t)
	d := newDist(t, root, "v0.0.0-snapshot-"+strings.TrimSpace(run(t, root, nil, "git", "show", "-s", "--format=%h")))
	// By itself, GoReleaser copes with neither of these.
	run(t, root, nil, "git", "tag", "file/v0.1.0")
	run(t, root, nil, "git", "remote", "remove", "origin")
	run(t, root, d.env, "make", "dist", "VERSION=")
	require.Empty(t, run(t, root, nil, "git", "status", "--porcelain"))
	d.checkArchives(t)

	for _, url := range []string{"file:///data/locks", "sqlite:///data/locks.db"} {
		scheme, _, _ := strings.Cut(url, ":")
		t.Run("empty chroot/"+scheme, func(t *testing.T) { d.checkTool(t, "/distlock", d.chroot(t, url)) })
	}
	t.Run("qemu", func(t *testing.T) {
		qemu, err := exec.LookPath("qemu-aarch64-static")
		if err != nil {
			t.Skip("make test-qemu installs qemu")
		}
		// The tool's guard cannot start here, because the kernel does not know the binary's format. After that failed
		// exec, qemu's child can hang on a mutex that it has inherited. With this flag the tool starts no guard.
		d.checkEmulated(t, qemu, "linux", "arm64", nil, "--on-lost=warn")
	})
	t.Run("Wine", func(t *testing.T) {
		prefix := filepath.Join(d.top, ".cache", "wine", "prefix")
		if _, err := os.Stat(prefix); err != nil {
			t.Skip("make test-windows sets up Wine")
		}
		wine, err := exec.LookPath("wine")
		if err != nil {
			wine = "/usr/lib/wine/wine64"
		}
		d.checkEmulated(t, wine, "windows", "amd64", []string{"WINEPREFIX=" + prefix, "WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml="})
	})
	t.Run("image", d.checkImage)
}

// The commands of the workflow "release" build the tagged commit and no other.
func TestNightlyRelease(t *testing.T) {
	locktest.Nightly(t)
	d := newDist(t, publish(t, "v0.99.0").root, "v0.99.0")
	refused := func(version, reason string) {
		t.Helper()
		out, err := try(d.root, d.env, "make", "dist", "VERSION="+version)
		require.Error(t, err)
		require.Contains(t, out, reason)
	}
	refused("0.99", "not of the form v1.2.3")
	refused("v0.98.0", "is missing")
	refused(d.version, "HEAD is not the release")
	run(t, d.root, nil, "git", "switch", "--quiet", "--detach", "core/"+d.version)
	stray := filepath.Join(d.root, "core", "stray.go")
	require.NoError(t, os.WriteFile(stray, []byte("package core\n"), 0o644))
	refused(d.version, "not clean")
	require.NoError(t, os.Remove(stray))

	run(t, d.root, d.env, "make", "dist", "VERSION="+d.version)
	d.checkArchives(t)
	t.Run("image", d.checkImage)
}

// unpack returns the files in the archive for a platform, and the name of the tool among them.
func (d *dist) unpack(t *testing.T, goos, goarch string) (files fstest.MapFS, tool string) {
	t.Helper()
	files = fstest.MapFS{}
	add := func(name string, mode fs.FileMode, r io.Reader) {
		data, err := io.ReadAll(r)
		require.NoError(t, err)
		files[name] = &fstest.MapFile{Data: data, Mode: mode}
	}
	if goos == "windows" {
		archive, err := zip.OpenReader(d.file(goos + "_" + goarch + ".zip"))
		require.NoError(t, err)
		defer archive.Close()
		for _, f := range archive.File {
			r, err := f.Open()
			require.NoError(t, err)
			add(f.Name, f.Mode(), r)
		}
		return files, "distlock.exe"
	}
	compressed, err := gzip.NewReader(bytes.NewReader(readFile(t, d.file(goos+"_"+goarch+".tar.gz"))))
	require.NoError(t, err)
	for archive := tar.NewReader(compressed); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return files, "distlock"
		}
		require.NoError(t, err)
		add(h.Name, h.FileInfo().Mode(), archive)
	}
}

// install writes the tool for a platform into a new directory, and returns its path.
func (d *dist) install(t *testing.T, goos, goarch string) string {
	t.Helper()
	files, tool := d.unpack(t, goos, goarch)
	path := filepath.Join(t.TempDir(), tool)
	require.NoError(t, os.WriteFile(path, files[tool].Data, files[tool].Mode))
	return path
}

func (d *dist) checkArchives(t *testing.T) {
	tool := d.install(t, "linux", runtime.GOARCH)
	want := map[string]string{
		"LICENSE-APACHE":            string(readFile(t, d.root, "LICENSE-APACHE")),
		"LICENSE-MIT":               string(readFile(t, d.root, "LICENSE-MIT")),
		"completions/distlock.bash": run(t, d.root, nil, tool, "completion", "bash"),
		"completions/_distlock":     run(t, d.root, nil, tool, "completion", "zsh"),
		"completions/distlock.fish": run(t, d.root, nil, tool, "completion", "fish"),
		"completions/distlock.ps1":  run(t, d.root, nil, tool, "completion", "powershell"),
	}
	require.Contains(t, run(t, d.root, nil, "bash", "-c", want["completions/distlock.bash"]+"\ncomplete -p distlock"), "__start_distlock")
	d.checkSums(t, 6)

	for _, goos := range []string{"linux", "darwin", "windows"} {
		for _, goarch := range []string{"amd64", "arm64"} {
			t.Run(goos+"_"+goarch, func(t *testing.T) {
				const others = "THIRD-PARTY-LICENSES.txt"
				files, tool := d.unpack(t, goos, goarch)
				require.ElementsMatch(t, append(slices.Collect(maps.Keys(want)), tool, others), slices.Collect(maps.Keys(files)))
				for name, text := range want {
					require.Equal(t, text, string(files[name].Data), name)
				}
				require.Equal(t, fs.FileMode(0o755), files[tool].Mode)
				d.checkBinary(t, files[tool].Data, goos, goarch, string(files[others].Data))
			})
		}
	}
}

// checkSums checks that checksums.txt is right for each download, and that there are n.
func (d *dist) checkSums(t *testing.T, n int) {
	t.Helper()
	out := run(t, filepath.Join(d.root, "dist"), nil, "sha256sum", "--check", "--strict", "checksums.txt")
	require.Len(t, slices.Collect(strings.Lines(out)), n, out)
}

// checkBinary checks what can be known without running the binary.
func (d *dist) checkBinary(t *testing.T, binary []byte, goos, goarch, licences string) {
	info, err := buildinfo.Read(bytes.NewReader(binary))
	require.NoError(t, err)
	require.Equal(t, base+"distlock/cmd/distlock", info.Path)
	require.Subset(t, info.Settings, []debug.BuildSetting{
		{Key: "GOOS", Value: goos},
		{Key: "GOARCH", Value: goarch},
		{Key: "CGO_ENABLED", Value: "0"},
		{Key: "-tags", Value: "sqlite"},
		{Key: "-trimpath", Value: "true"},
		{Key: "-gcflags", Value: "all=-dwarf=false"}, // not those of the tests
	})
	// The build information omits the flags of the linker, which sets the version.
	require.True(t, bytes.Contains(binary, []byte(d.version+"\x00")), "the binary lacks its version")

	var modules []string
	for _, m := range info.Deps {
		modules = append(modules, m.Path)
		if !strings.HasPrefix(m.Path, base) && !strings.Contains(licences, "==== "+m.Path+"@"+m.Version+"/") {
			t.Errorf("the archive lacks the licence of %s", m.Path)
		}
	}
	require.Contains(t, modules, "modernc.org/sqlite")
	for _, b := range backends.All() {
		if b.Large {
			require.Contains(t, modules, base+b.Name)
		}
	}

	if goos == "linux" {
		f, err := elf.NewFile(bytes.NewReader(binary))
		require.NoError(t, err)
		require.Nil(t, f.Section(".interp"), "the binary is not static")
	}
}

// A command runs the tool somewhere, in a time zone.
type command func(zone string, args ...string) *exec.Cmd

// chroot returns the tool in a directory that has nothing else but a folder for the locks: no /proc,
// /dev, /etc or /tmp. Its user is not root.
func (d *dist) chroot(t *testing.T, url string) command {
	dir := filepath.Dir(d.install(t, "linux", runtime.GOARCH))
	data := filepath.Join(dir, "data")
	require.NoError(t, errors.Join(os.Chmod(dir, 0o755), os.Mkdir(data, 0o700)))
	attr := &syscall.SysProcAttr{Chroot: dir}
	if uid, gid := os.Geteuid(), os.Getegid(); uid == 0 {
		attr.Credential = &syscall.Credential{Uid: 65534, Gid: 65534}
		require.NoError(t, os.Chown(data, 65534, 65534))
	} else {
		attr.Cloneflags = syscall.CLONE_NEWUSER // for the right to chroot, which ends with the exec
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}}
	}
	return func(zone string, args ...string) *exec.Cmd {
		cmd := exec.Command("/distlock", args...)
		cmd.Dir, cmd.Env, cmd.SysProcAttr = "/", []string{"DISTLOCK_URL=" + url, "TZ=" + zone}, attr
		return cmd
	}
}

// checkTool takes a lock and runs a job. The only command that is sure to exist is the tool, at self.
func (d *dist) checkTool(t *testing.T, self string, tool command) {
	version, _ := output(t, tool("", "version"), 0)
	require.Contains(t, version, "distlock "+d.version+" (go")

	_, refusal := output(t, tool("", "run", "lock", "--", self, "run", "--try", "lock", "--", self, "version"), 1)
	require.Contains(t, refusal, "held by distlock")
	out, _ := output(t, tool("", "run", "--try", "lock", "--", self, "version"), 0)
	require.Equal(t, version, out, "the lock is free again")

	// The slot of a yearly job hardly changes between two starts.
	job := []string{"run", "job", "--schedule", "0 3 1 7 *", "--", self, "version"}
	out, _ = output(t, tool("Asia/Kathmandu", job...), 0)
	require.Equal(t, version, out)
	out, _ = output(t, tool("Asia/Kathmandu", job...), 0)
	require.Empty(t, out, "the job ran twice")

	var jobs []struct {
		State   string
		LastRun struct{ Slot string } `json:"last_run"`
	}
	out, _ = output(t, tool("Asia/Kathmandu", "jobs", "--json"), 0)
	require.NoError(t, json.Unmarshal([]byte(out), &jobs))
	require.Len(t, jobs, 1)
	require.Equal(t, "succeeded", jobs[0].State)
	require.Contains(t, jobs[0].LastRun.Slot, "-07-01T03:00:00+05:45")
}

// checkEmulated lets the tool of another platform print its version, and run a command under a lock in SQLite.
func (d *dist) checkEmulated(t *testing.T, emulator, goos, goarch string, env []string, runFlags ...string) {
	tool := d.install(t, goos, goarch)
	emulate := func(args ...string) string {
		cmd := exec.Command(emulator, append([]string{tool}, args...)...)
		cmd.Dir, cmd.Env = filepath.Dir(tool), append(os.Environ(), env...)
		out, _ := output(t, cmd, 0)
		return out
	}
	require.Regexp(t, `^distlock \Q`+d.version+`\E \(go.*, `+goos+"/"+goarch+`\)`, emulate("version"))

	db := filepath.Join(filepath.Dir(tool), "locks.db")
	url, echo := "sqlite://"+db, []string{"echo", "held"}
	if goos == "windows" {
		url, echo = "sqlite:///Z:"+db, []string{"cmd", "/c", "echo", "held"}
	}
	require.Contains(t, emulate(slices.Concat([]string{"--backend", url, "run"}, runFlags, []string{"lock", "--"}, echo)...), "held")
	require.FileExists(t, db)
}

// output runs a command that must exit with code.
func output(t *testing.T, cmd *exec.Cmd, code int) (stdout, stderr string) {
	t.Helper()
	var out, bad strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &bad
	err := cmd.Run()
	require.Equal(t, code, cmd.ProcessState.ExitCode(), "%v: %v\n%s%s", cmd.Args, err, &out, &bad)
	return out.String(), bad.String()
}

func readFile(t *testing.T, path ...string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	return data
}

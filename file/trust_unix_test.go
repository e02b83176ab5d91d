//go:build linux || darwin || freebsd

package file

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/lockdir"
)

const otherUser = 54321

// createForeign creates a file, or a directory if text is empty, that belongs to another
// user.
func createForeign(t *testing.T, path, text string, mode fs.FileMode) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("only root can give files away")
	}
	var err error
	if text == "" {
		err = os.Mkdir(path, mode)
	} else {
		err = os.WriteFile(path, []byte(text), mode)
	}
	if err := errors.Join(err, os.Chmod(path, mode), os.Chown(path, otherUser, otherUser)); err != nil {
		t.Fatal(err)
	}
}

// The owner of a directory or a file can remove it, and cause two holders. So private
// files must belong to this user or root; shared files may belong to others.
func TestFilesOfOtherUsersAreRefused(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "locks")
	createForeign(t, dir, "", 0o770)
	errorSays(t, refusesNow(t, provider(t, dir, nil).NewLock("a")), dir, "belongs to 54321", "mode=0660")
	release(t, try(t, provider(t, dir, &Options{Mode: 0o660}).NewLock("a")))

	dir = t.TempDir()
	path := mainPath(dir, core.KindLock, "a")
	createForeign(t, path, "\x00", 0o666)
	p := provider(t, dir, nil)
	errorSays(t, refusesNow(t, p.NewLock("a")), path, "belongs to 54321")
	if _, err := p.Check(t.Context()); err == nil {
		t.Error("Check finds nothing wrong with a file of somebody else")
	}
	release(t, try(t, provider(t, dir, &Options{Mode: 0o666}).NewLock("a")))
}

// refusesNow checks that an object cannot be acquired for another reason than a holder.
func refusesNow(t *testing.T, l core.Lock) error {
	t.Helper()
	h, err := l.TryAcquire(t.Context())
	if err == nil {
		release(t, h)
		t.Fatal("the lock was acquired; want an error")
	}
	if !errors.Is(err, core.ErrUnavailable) || errors.Is(err, core.ErrNotAcquired) {
		t.Errorf("the error is %q", err)
	}
	return err
}

// Whoever can rename a parent directory can replace the lock directory.
func TestWorldWritableParent(t *testing.T) {
	top := t.TempDir()
	dir := filepath.Join(top, "a", "locks")
	release(t, try(t, provider(t, dir, nil).NewLock("a")))
	if err := os.Chmod(top, 0o777); err != nil {
		t.Fatal(err)
	}
	errorSays(t, refusesNow(t, provider(t, dir, nil).NewLock("a")), dir, "chmod +t")
	if err := os.Chmod(top, 0o777|fs.ModeSticky); err != nil {
		t.Fatal(err)
	}
	release(t, try(t, provider(t, dir, nil).NewLock("a")))
}

// The owner of a directory or a link on the path can replace the lock directory, and so
// can a group that may write to one: Check warns. Only what anybody could have created is
// refused. A link in a directory that its owner cannot write is safe, and so is a directory
// that its group cannot reach.
func TestPathThatOthersControl(t *testing.T) {
	top := reachable(t)
	at := func(path string) string { return filepath.Join(top, path) }
	createForeign(t, at("theirs"), "", 0o777|fs.ModeSticky)
	for path, mode := range map[string]fs.FileMode{
		"group": 0o770, "volume": 0o775 | fs.ModeSetgid, "sticky": 0o770 | fs.ModeSticky, "readable": 0o750, "tmp": 0o777 | fs.ModeSticky, "open": 0o777,
	} {
		if err := errors.Join(os.Mkdir(at(path), 0o700), os.Chown(at(path), 0, otherUser), os.Chmod(at(path), mode)); err != nil {
			t.Fatal(err)
		}
	}
	createForeign(t, at("tmp/theirs"), "", 0o755)
	if err := errors.Join(
		os.MkdirAll(at("tmp/theirs/mine/locks"), 0o700), os.Symlink("tmp/theirs", at("to-tmp")), os.Symlink("../mine", at("open/link")),
		os.Symlink("../mine", at("tmp/link")), os.Lchown(at("tmp/link"), otherUser, otherUser),
		os.Mkdir(at("mine"), 0o700), os.Chown(at("mine"), 0, 0), os.Chmod(at("mine"), 0o770), os.Mkdir(at("theirs/locks"), 0o700),
		os.Symlink("mine", at("my-link")), os.Symlink("theirs", at("to-theirs")),
		os.Symlink(at("mine"), at("group/link")), os.Symlink("group/link", at("by-group")),
		os.Symlink("../mine", at("sticky/link")), os.Lchown(at("sticky/link"), otherUser, otherUser),
		os.Symlink("mine", at("their-link")), os.Lchown(at("their-link"), otherUser, otherUser),
		os.MkdirAll(at("home/repo"), 0o700), os.Chown(at("home/repo"), 0, otherUser), os.Chmod(at("home/repo"), 0o775),
		os.Symlink("..", at("home/out")),
	); err != nil {
		t.Fatal(err)
	}
	const risk = "others could end the holds"
	for path, want := range map[string]string{
		"mine/locks": "", "my-link/locks": "", "sticky/locks": "", "readable/locks": "", "tmp/locks": "",
		"their-link/locks": "", "home/repo/locks": "", "home/out/group/locks": "chmod g-w",
		"theirs/locks": "belongs to 54321", "to-theirs/locks": "belongs to 54321", "sticky/link/locks": "belongs to 54321",
		"group": "chmod g-w", "group/locks": "chmod g-w", "volume/locks": "chmod g-w", "by-group/locks": "chmod g-w",
		"open/link/locks": "chmod o-w",
	} {
		t.Run(path, func(t *testing.T) {
			p := provider(t, at(path), nil)
			release(t, try(t, p.NewLock("a")))
			if got := warning(t, p, risk); !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Errorf("the warning is %q, want %q", got, want)
			}
			if got := warning(t, provider(t, at(path), &Options{Mode: 0o660}), risk); got != "" {
				t.Errorf("a shared directory has the warning %q", got)
			}
		})
	}
	for _, path := range []string{"tmp/theirs/mine/locks", "to-tmp/mine/locks", "tmp/link/locks"} {
		errorSays(t, refusesNow(t, provider(t, at(path), nil).NewLock("a")), at(path), "belongs to 54321", "anybody could have created it", "mode=0660")
	}
	release(t, try(t, provider(t, at("tmp/theirs/mine/locks"), &Options{Mode: 0o660}).NewLock("a")))
}

// Kubernetes gives each directory of a volume with fsGroup to that group, which it adds to the groups of the process.
func TestVolumeWithFSGroup(t *testing.T) {
	volume := filepath.Join(reachable(t), "volume")
	createForeign(t, volume, "", 0o775)
	if err := errors.Join(os.Chown(volume, 0, otherUser), os.Chmod(volume, 0o775|fs.ModeSetgid)); err != nil {
		t.Fatal(err)
	}
	const risk = "could end the holds"
	p := provider(t, filepath.Join(volume, "locks"), nil)
	if warning(t, p, risk) == "" {
		t.Error("there is no warning of a group of others")
	}

	groups, err := os.Getgroups()
	if err := errors.Join(err, syscall.Setgroups(append(groups, otherUser))); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setgroups(groups)
	report, err := p.Check(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got := warning(t, p, risk); got != "" || !strings.Contains(strings.Join(report.Advice, "\n"), "fsGroup") {
		t.Errorf("the warning is %q, and the advice %q", got, report.Advice)
	}
	if err := os.Chmod(volume, 0o775); err != nil {
		t.Fatal(err)
	}
	if warning(t, p, risk) == "" {
		t.Error("there is no warning of a directory without the setgid bit")
	}
}

// reachable returns a temporary directory that other users can reach.
func reachable(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	if lockdir.BelowPrivateDir(dir) {
		t.Skip("other users cannot reach the temporary directory")
	}
	return dir
}

// A file that this package has not created is neither used nor written to.
func TestForeignFilesStayAsTheyAre(t *testing.T) {
	for _, kind := range kinds {
		for what, harm := range map[string]func(victim, path string) error{"linked": os.Link, "moved": os.Rename} {
			dir := t.TempDir()
			p := provider(t, dir, nil)
			victim, path := filepath.Join(t.TempDir(), "victim"), mainPath(dir, kind, "a")
			if err := errors.Join(os.WriteFile(victim, []byte("precious"), 0o600), harm(victim, path)); err != nil {
				t.Fatal(err)
			}
			err := refusesNow(t, of(p, kind))
			errorSays(t, err, path, "remove it")
			if errors.Is(err, flock.ErrLinked) != (what == "linked") {
				t.Errorf("%s: %v", what, err)
			}
			if b, err := os.ReadFile(path); err != nil || string(b) != "precious" {
				t.Errorf("a file that was %s has become %.20q, %v", what, b, err)
			}
		}
	}
}

// The creator of a shared file gives it two names for a moment, and may die then.
func TestLeftoverOfALink(t *testing.T) {
	dir := t.TempDir()
	release(t, try(t, provider(t, dir, nil).NewLock("a")))
	path := mainPath(dir, core.KindLock, "a")
	if err := os.Link(path, path+flock.TemporarySuffix+"ABCDEFGH"); err != nil {
		t.Fatal(err)
	}
	release(t, try(t, provider(t, dir, nil).NewLock("a")))
	if left := files(t, dir); len(left) != 1 {
		t.Errorf("the directory has %v", left)
	}
}

// An exhausted high-water file stops every new lock, so Check reports it.
func TestCheckAllocatesAToken(t *testing.T) {
	dir := t.TempDir()
	p := provider(t, dir, nil)
	if err := p.store.HighWaterMark.Do(t.Context(), func() error {
		_, _, err := p.store.HighWaterMark.Allocate(lockdir.MaxToken-1, 1)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	_, err := p.Check(t.Context())
	errorSays(t, err, lockdir.HighWaterFile, "used up", "remove that file and the lock files")
	if err := errors.Join(p.Close(), os.Remove(filepath.Join(dir, lockdir.HighWaterFile))); err != nil {
		t.Fatal(err)
	}
	release(t, try(t, provider(t, dir, nil).NewLock("a")))
}

// Root creates no directory for a user, who could never use it: by sudo, or with that user's HOME.
// It does create its own in the workspace of a user, as in a container of CI.
func TestRootStaysOutOfTheHomeOfOthers(t *testing.T) {
	theirs := filepath.Join(t.TempDir(), "theirs")
	createForeign(t, theirs, "", 0o755)
	dir := filepath.Join(theirs, "state", "locks")
	for home, sudo := range map[string]string{theirs: "", t.TempDir(): "1000"} {
		t.Setenv("HOME", home)
		t.Setenv("SUDO_UID", sudo)
		errorSays(t, refusesNow(t, provider(t, dir, nil).NewLock("a")), theirs, "sudo -H")
		if left, err := os.ReadDir(theirs); err != nil || len(left) > 0 {
			t.Errorf("there is %v, %v", left, err)
		}
	}
	t.Setenv("HOME", t.TempDir())
	t.Setenv("SUDO_UID", "")
	release(t, try(t, provider(t, dir, nil).NewLock("a")))
}

// Files shared with a group get that group, with or without the setgid bit on their
// directory; and new directories inherit the setgid bit.
func TestGroupsShare(t *testing.T) {
	for _, mode := range []fs.FileMode{0o770, 0o770 | fs.ModeSetgid} {
		top := filepath.Join(t.TempDir(), "app")
		createForeign(t, top, "", mode)
		if err := os.Chmod(top, mode); err != nil { // A change of the owner may take the bit.
			t.Fatal(err)
		}
		dir := filepath.Join(top, "a", "locks")
		release(t, try(t, provider(t, dir, &Options{Mode: 0o660}).NewLock("a")))
		for _, path := range []string{filepath.Dir(dir), dir, mainPath(dir, core.KindLock, "a"), filepath.Join(dir, lockdir.HighWaterFile)} {
			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			if gid := info.Sys().(*syscall.Stat_t).Gid; gid != otherUser {
				t.Errorf("%s belongs to the group %d", path, gid)
			}
			if info.IsDir() && info.Mode()&^fs.ModeDir != mode {
				t.Errorf("%s has mode %v, want %v", path, info.Mode(), mode)
			}
		}
	}
}

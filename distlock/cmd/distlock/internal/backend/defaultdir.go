package backend

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

// defaultDir returns the directory of the user's locks. It must be the same for
// a login shell, a cron job and a service of that user. It must outlast a
// reboot, so that tokens keep growing, and must not be cleaned up while a lock
// is held. So it is neither the runtime directory, which exists only during a
// login, nor a cache; and XDG_STATE_HOME, which may be set in a login shell and not
// in cron, does not move it.
func defaultDir(choose func(xdg, dir string) string) (string, error) {
	locks := filepath.Join("distlock", "locks")
	state, err := stateDir()
	dir := filepath.Join(state, locks)
	if xdg := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(xdg) && !slices.Contains([]string{"windows", "darwin", "ios"}, runtime.GOOS) {
		if err != nil {
			return filepath.Join(xdg, locks), nil //nolint:nilerr // No home is needed then.
		}
		return choose(filepath.Join(xdg, locks), dir), nil
	}
	if err != nil {
		return "", &exit.Error{Code: exit.Unavailable, Err: fmt.Errorf(
			"there is no directory for the locks of this user (%w); name one with --backend file:///directory or DISTLOCK_URL", err)}
	}
	return dir, nil
}

// stateDir returns the directory for persistent state: the default of the
// XDG base directory specification, or its nearest equivalent on other systems.
func stateDir() (string, error) {
	switch runtime.GOOS {
	case "windows":
		return os.UserCacheDir() // %LocalAppData%: not roaming
	case "darwin", "ios":
		return os.UserConfigDir() // ~/Library/Application Support
	}
	home, err := os.UserHomeDir()
	if err != nil {
		u, err2 := user.Current()
		if err2 != nil {
			return "", fmt.Errorf("%w; %w", err, err2)
		}
		home = u.HomeDir
	}
	if !filepath.IsAbs(home) {
		return "", fmt.Errorf("the home directory is %q", home)
	}
	return filepath.Join(home, ".local", "state"), nil
}

// migrateXDGDir replaces xdg by a symbolic link to dir, and returns dir. Processes of the first
// release keep their locks in xdg if XDG_STATE_HOME is set. While somebody holds a lock in xdg, or
// if dir cannot be created, it returns xdg: excluding the users of xdg comes first.
//
// The migration bypasses no holder. The files in xdg are removed one by one, each while it is free
// and locked for the removal, and the directory only when it is empty. A process that had a file
// open finds it unlinked, and follows the link.
//
// Root changes nothing among the files of another user, who could not use the result: sudo may
// keep HOME or XDG_STATE_HOME.
func migrateXDGDir(xdg, dir string) string {
	if rootInForeignDir(xdg) || rootInForeignDir(dir) {
		return dir
	}
	if os.MkdirAll(dir, 0o700) != nil {
		return xdg
	}
	for range 2 {
		xdgInfo, err := os.Stat(xdg)
		if dirInfo, derr := os.Stat(dir); err == nil && derr == nil && os.SameFile(xdgInfo, dirInfo) {
			return dir
		}
		if link, lerr := os.Lstat(xdg); err == nil && lerr == nil && link.Mode()&fs.ModeSymlink != 0 {
			return xdg // The user has linked it to another directory.
		}
		if os.MkdirAll(filepath.Dir(xdg), 0o700) != nil {
			return dir // Nobody else can create it either.
		}
		if os.Symlink(dir, xdg) == nil {
			return dir
		}
		if !removeIfUnused(xdg) {
			return xdg
		}
	}
	return xdg
}

// removeIfUnused removes a directory of locks unless it is in use, or has stored values.
func removeIfUnused(dir string) bool {
	if hasValues(dir) {
		return false
	}
	p, err := distlock.NewFile(dir, nil)
	if err != nil {
		return false
	}
	_, err = p.GC(context.Background(), 0)
	if cerr := p.Close(); err != nil || cerr != nil {
		return false
	}
	const highWater = "distlock.ledger"
	if left, err := os.ReadDir(dir); err == nil && len(left) == 1 && left[0].Name() == highWater {
		_ = os.Remove(filepath.Join(dir, highWater)) // Tokens then come from the clock.
	}
	return os.Remove(dir) == nil
}

// hasValues reports whether a directory of locks may have stored values, such as those of jobs.
func hasValues(dir string) bool {
	values, err := filepath.Glob(filepath.Join(dir, "*.word"))
	return err != nil || len(values) > 0
}

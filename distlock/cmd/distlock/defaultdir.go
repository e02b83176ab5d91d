package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"runtime"

	"github.com/distlock/distlock-go/distlock"
)

// defaultDir returns the directory of the user's locks. It must be the same for
// a login shell, a cron job and a service of that user. It must outlast a
// reboot, so that tokens keep growing, and must not be cleaned up while a lock
// is held. So it is neither the runtime directory, which exists only during a
// login, nor a cache; and XDG_STATE_HOME, which a login shell may have and cron
// has not, does not move it.
func defaultDir() (string, error) {
	locks := filepath.Join("distlock", "locks")
	state, err := stateDir()
	dir := filepath.Join(state, locks)
	if xdg := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(xdg) && followsXDG() {
		if err != nil {
			return filepath.Join(xdg, locks), nil //nolint:nilerr // No home is needed then.
		}
		return united(filepath.Join(xdg, locks), dir), nil
	}
	if err != nil {
		return "", &exitError{code: codeUnavailable, err: fmt.Errorf(
			"there is no directory for the locks of this user (%w); name one with --backend file:///directory or DISTLOCK_URL", err)}
	}
	return dir, nil
}

func followsXDG() bool {
	return runtime.GOOS != "windows" && runtime.GOOS != "darwin" && runtime.GOOS != "ios"
}

// stateDir returns the directory for what should outlast a program, by the default of the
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

// united makes xdg, where processes of the first release keep their locks if they have
// XDG_STATE_HOME, a link to dir, and returns dir. While somebody holds a lock in xdg it
// cannot, and returns xdg: who uses that one must be excluded first of all. It does the same
// if dir cannot be made.
//
// Nobody is passed on the way: what is in xdg is removed file by file, each while it is
// locked and free, and the directory only when it is empty. Who had a file open finds it
// gone, and goes by the link.
//
// Root changes nothing among the files of another user, who could not use the result: sudo may
// keep HOME or XDG_STATE_HOME.
func united(xdg, dir string) string {
	if rootAmongOthers(xdg) || rootAmongOthers(dir) {
		return dir
	}
	if os.MkdirAll(dir, 0o700) != nil {
		return xdg
	}
	for range 2 {
		there, err := os.Stat(xdg)
		if here, herr := os.Stat(dir); err == nil && herr == nil && os.SameFile(there, here) {
			return dir
		}
		if link, lerr := os.Lstat(xdg); err == nil && lerr == nil && link.Mode()&fs.ModeSymlink != 0 {
			return xdg // The user has put it elsewhere.
		}
		if os.MkdirAll(filepath.Dir(xdg), 0o700) != nil {
			return dir // Nobody else can make it either.
		}
		if os.Symlink(dir, xdg) == nil {
			return dir
		}
		if !vacated(xdg) {
			return xdg
		}
	}
	return xdg
}

// vacated removes a directory of locks unless it is in use, or has words.
func vacated(dir string) bool {
	if words, err := filepath.Glob(filepath.Join(dir, "*.word")); err != nil || len(words) > 0 {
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
	const ledger = "distlock.ledger"
	if left, err := os.ReadDir(dir); err == nil && len(left) == 1 && left[0].Name() == ledger {
		_ = os.Remove(filepath.Join(dir, ledger)) // Then tokens rest on the clock.
	}
	return os.Remove(dir) == nil
}

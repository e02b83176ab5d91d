//go:build unix

package testenv

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// installedMarker is the file that marks a finished installation. The directory cannot be renamed
// into place instead, because conda's programs contain the path at which they were installed.
const installedMarker = "complete"

// cachedPackage returns the product's package from conda-forge, Go or npm, or "" if it has none.
func (p product) cachedPackage() string { return cmp.Or(p.condaPackage, p.goPackage, p.npmPackage) }

// cacheDir returns the directory for that package.
func (p product) cacheDir() (string, error) {
	dir := os.Getenv(CacheVar)
	switch {
	case dir != "":
	case os.Geteuid() == 0:
		dir = "/var/cache/distlock-test" // Servers run as another user, who cannot enter root's home.
	default:
		cache, err := os.UserCacheDir()
		if err != nil {
			return "", fmt.Errorf("%w: set %s", err, CacheVar)
		}
		dir = filepath.Join(cache, "distlock-test")
	}
	return filepath.Abs(filepath.Join(dir, strings.NewReplacer("=", "-", "@", "-").Replace(filepath.Base(p.cachedPackage()))))
}

// findCached returns the location of the product's finished installation in the cache, or
// the zero location.
func (p product) findCached() location {
	prefix, err := p.cacheDir()
	if p.cachedPackage() == "" || err != nil {
		return location{}
	}
	if _, err := os.Stat(filepath.Join(prefix, installedMarker)); err != nil {
		return location{}
	}
	return p.findIn(filepath.Join(prefix, "bin"))
}

// installInCache installs the product's package into the cache. Several test
// processes may call it at once: one installs, and the others wait for the lock file.
func installInCache(ctx context.Context, f product) error {
	prefix, err := f.cacheDir()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(prefix), 0o755); err != nil {
		return err
	}
	lock, err := os.Create(prefix + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	if f.findCached().dir != "" {
		return nil
	}
	fmt.Fprintf(os.Stderr, "testenv: installing %s into %s\n", f.cachedPackage(), prefix)
	if err := os.RemoveAll(prefix); err != nil { // An interrupted installation.
		return err
	}
	for _, args := range [][]string{
		f.installCommand(prefix),
		{"chmod", "-R", "a+rX", prefix}, // The server may run as another user.
	} {
		if err := runToCompletion(exec.CommandContext(ctx, args[0], args[1:]...)); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(prefix, installedMarker), nil, 0o644)
}

// installCommand returns the command that puts the product's programs into prefix/bin.
func (p product) installCommand(prefix string) []string {
	switch {
	case p.goPackage != "":
		// Only the standard library is optimised, and comes from the build cache of the tests.
		return []string{
			"env", "GOWORK=off", "GOFLAGS=", "GOGC=400", "GOBIN=" + filepath.Join(prefix, "bin"),
			"go", "install", "-trimpath", "-gcflags=all=-N -l -dwarf=false", "-gcflags=std=-dwarf=false", "-ldflags=-s -w", p.goPackage,
		}
	case p.npmPackage != "":
		return []string{
			"env", "PATH=" + p.nodePath,
			"npm", "install", "--global", "--no-audit", "--no-fund", "--no-update-notifier", "--ignore-scripts", "--prefix", prefix, p.npmPackage,
		}
	}
	return append([]string{"micromamba", "create", "-y", "-q", "-p", prefix, "--override-channels", "-c", "conda-forge", p.condaPackage}, p.condaTools...)
}

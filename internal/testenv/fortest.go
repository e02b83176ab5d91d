//go:build unix

package testenv

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// startForTest starts something for one test and closes it when the test ends.
func startForTest[T interface{ Close() error }](tb testing.TB, start func(context.Context) (T, error)) T {
	tb.Helper()
	// Time for a package to be installed or an image to be pulled, once.
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	started, err := start(ctx)
	switch {
	case err == nil:
	case Unavailable(err):
		tb.Skip(err)
	default:
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := started.Close(); err != nil {
			tb.Errorf("testenv: close: %v", err)
		}
	})
	return started
}

// Command returns the path of a program that is no server. If that is missing, Command installs the Debian packages.
func Command(tb testing.TB, name string, packages ...string) string {
	tb.Helper()
	loc, err := locate(tb.Context(), product{name: name, servers: []string{name}, debianPackages: packages, installHint: "apt-get install " + strings.Join(packages, " ")})
	if Unavailable(err) {
		tb.Skip(err)
	}
	if err != nil {
		tb.Fatal(err)
	}
	return filepath.Join(loc.dir, name)
}

// SkipIfListed skips the test if [SkipVar] lists the server.
func SkipIfListed(tb testing.TB, server string) {
	tb.Helper()
	if Skipped(server) {
		tb.Skipf("%s lists %s", SkipVar, server)
	}
}

// Unavailable reports whether a test should be skipped after a server failed to start with err:
// the server cannot run in a container, is listed in [SkipVar], or is missing and not required.
func Unavailable(err error) bool {
	return errors.Is(err, ErrNeedsLocalServer) || errors.Is(err, errSkipped) ||
		errors.Is(err, ErrMissing) && os.Getenv(RequireServers) != "1"
}

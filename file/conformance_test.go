package file

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv("DISTLOCK_FILE_HOLD"); dir != "" {
		holdForever(dir, core.Kind(os.Getenv("DISTLOCK_FILE_KIND")))
	}
	locktest.Main(locktest.Tidy(m), func(dir string, o core.Observer) (core.Provider, error) {
		if there, ok := strings.CutPrefix(dir, "remote:"); ok {
			return newRemote(there, &Options{Observer: o})
		}
		return New(dir, &Options{Observer: o})
	})
}

func TestConformance(t *testing.T) {
	dir := t.TempDir()
	locktest.Run(t, harness(dir, New))
}

// On a network file system nothing is mapped and there are no events: waiters poll, and
// the monitor detects losses.
func TestNightlyConformanceOnNetworkFileSystem(t *testing.T) {
	locktest.Nightly(t)
	dir := t.TempDir()
	h := harness(dir, newRemote)
	h.Process = "remote:" + dir
	locktest.Run(t, h)
}

// newRemote treats a local directory as one on a network file system.
func newRemote(dir string, o *Options) (*Provider, error) {
	o.CheckInterval, o.PollInterval = 5*time.Millisecond, 5*time.Millisecond
	p, err := New(dir, o)
	if err == nil {
		p.store.Dir.FSType = func(string) string { return "test" }
	}
	return p, err
}

// harness reaches the locks of a directory. On Windows a file that is open cannot
// be removed, so nothing can be lost.
func harness(dir string, open func(string, *Options) (*Provider, error)) locktest.Harness {
	var all []*Provider
	h := locktest.Harness{
		Open: func(t testing.TB, o core.Observer) core.Provider {
			t.Helper()
			p, err := open(dir, &Options{Observer: o})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, p)
			return p
		},
		Outage: func(t testing.TB) (end func()) {
			t.Helper()
			for _, p := range all {
				p.store.HighWaterMark.Timeout = time.Millisecond
			}
			return outage(t, dir)
		},
		Raised:   true,
		Process:  dir,
		Tokens:   true,
		Words:    true,
		Parallel: 4,
	}
	if runtime.GOOS != "windows" {
		h.Lose = func(t testing.TB, _ core.Provider, kind core.Kind, name string) {
			t.Helper()
			removeFiles(t, dir, kind, name)
		}
	}
	return h
}

// outage locks the high-water file, like a process that is stopped while it has it, and makes every
// lock of the directory need the high-water file for its next token.
func outage(t testing.TB, dir string) (end func()) {
	t.Helper()
	end = keepHighWaterMark(t, dir)
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		switch filepath.Ext(f.Name()) {
		case lockdir.LockSuffix, lockdir.RWSuffix, lockdir.SemSuffix:
			if err := overwrite(filepath.Join(dir, f.Name()), lockfile.AtBoot, garbage(8)); err != nil {
				t.Fatal(err)
			}
		}
	}
	return end
}

// removeFiles removes the files that holders of an object lock.
func removeFiles(t testing.TB, dir string, kind core.Kind, name string) {
	t.Helper()
	o, gate := lockdir.NewObject(kind, name), lockdir.NewObject(lockdir.KindGate, name)
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if f.Name() == o.Main || kind == core.KindSemaphore && (f.Name() == gate.Main || strings.HasPrefix(f.Name(), o.Main+".")) {
			if err := os.Remove(filepath.Join(dir, f.Name())); err != nil {
				t.Fatal(err)
			}
		}
	}
}

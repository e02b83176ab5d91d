package file

import (
	"io/fs"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/queue"
	"github.com/distlock/distlock-go/file/internal/remote"
)

// onFileSystem returns a provider that treats its directory as on a file system of that
// kind.
func onFileSystem(t *testing.T, kind, dir string) *Provider {
	t.Helper()
	p := provider(t, dir, &Options{CheckInterval: 5 * time.Millisecond})
	p.store.Dir.FSType = func(string) string { return kind }
	return p
}

// An NFS client that has lost a lock fails its reads, and so the hold ends.
func TestLockThatTheServerHasLost(t *testing.T) {
	if os.Getenv("DISTLOCK_FILE_REFUSED") == "" {
		inSubprocess(t, "EIO")
		return
	}
	p := onFileSystem(t, "NFS", t.TempDir())
	h := try(t, p.NewLock("a"))
	if err := refuseCall(unix.SYS_PREAD64, unix.EIO); err != nil {
		t.Skipf("system calls cannot be filtered here: %v", err)
	}
	lostSoon(t, h)
	errorSays(t, h.Err(), "file server")
}

// A Windows disk under WSL has no permissions to set.
func TestFileSystemWithoutModes(t *testing.T) {
	if os.Getenv("DISTLOCK_FILE_REFUSED") == "" {
		inSubprocess(t, "EPERM")
		return
	}
	if err := refuseCall(unix.SYS_FCHMOD, unix.EPERM); err != nil {
		t.Skipf("system calls cannot be filtered here: %v", err)
	}
	for _, mode := range []fs.FileMode{0o600, 0o660} {
		release(t, try(t, provider(t, t.TempDir(), &Options{Mode: mode}).NewLock("a")))
	}
}

// Cleaners of /tmp remove old files, so the file of a held lock is touched.
func TestHeldFilesAreTouched(t *testing.T) {
	dir := t.TempDir()
	p := onFileSystem(t, "", dir)
	h := try(t, p.NewLock("a"))
	path, old := mainPath(dir, core.KindLock, "a"), time.Now().Add(-11*24*time.Hour)
	if err := os.Chtimes(path, old, old); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the file was touched", func() bool {
		info, err := os.Stat(path)
		return err == nil && time.Since(info.ModTime()) < time.Hour
	})
	release(t, h)
}

// A volume can be mounted after the provider has begun to use a local directory. The grant that discovers the
// network file system needs the same protection as later ones.
func TestFirstGrantAfterALateMountIsProtected(t *testing.T) {
	for _, waits := range []bool{false, true} {
		dir := t.TempDir() + "/locks"
		p := provider(t, dir, nil)
		release(t, try(t, p.NewLock("before")))
		if err := os.Rename(dir, dir+".hidden"); err != nil {
			t.Fatal(err)
		}
		p.store.Dir.FSType = func(string) string { return "NFS" }

		claimer := queue.Lock(p.waiters, lockdir.NewObject(core.KindLock, "after"), false)
		var claim driver.Claim
		var err error
		if waits {
			claim, err = claimer.(driver.Queuer).Wait(t.Context(), func(error) {})
		} else {
			claim, err = claimer.Claim(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, bare := claim.(remote.Locked); bare {
			t.Errorf("waits=%v: the claim has no lease, and its calls can block", waits)
		}
		if err := claim.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

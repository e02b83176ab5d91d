package file

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/remote"
)

// At returns the reader-writer lock on exactly that file or directory. It excludes flock(1), flock(2) and
// github.com/gofrs/flock in both modes, on Windows too. It needs no provider, and keeps the file open only
// during an attempt or a hold. [core.Writer] makes a plain lock of it.
//
// The lock never writes or deletes the file, and needs only the right to read it. So holds have the token 0, and
// there are no values and no names of holders. Symbolic links are followed. A missing file is created with mode
// 0600, as by gofrs/flock; see [AtWithMode]. A missing directory is an error. A relative path counts from the
// working directory at the call of At.
//
// A waiter whose context cannot end, such as [context.Background], waits in the kernel, as flock(1) does. It
// occupies a thread, and waits for the holder of the file that it has opened even if that file is removed. Such a
// wait cannot be cancelled, so other waiters poll, at least ten times a second, and may never get a lock that
// is seldom free. New waiters also poll while 64 goroutines are in system calls, so that a crowd cannot exhaust
// the threads. Only waiters that share the result of At are served in order.
//
// If the file is removed, renamed or replaced, the next process would lock another file. So the hold is lost,
// even if the holder did that: Err and Release report it at once, and Done within two seconds. On Windows an open
// file cannot be removed, a directory cannot be locked, and the lock keeps other opens from the file's first byte.
//
// On NFSv4 the hold is a lease; see the package documentation. The lock of a directory there excludes no other
// machine, and an exclusive lock needs the right to write the file.
// While the server is away, each result of At that is used can block one thread, so keep one for each
// path.
func At(path string) core.RWLock { return AtWithMode(path, 0o600) }

// AtWithMode is like [At], but creates a missing file with the permissions mode, less the umask. flock(1) uses
// 0o666. Every user who may read the file can lock it. The mode has no effect on an existing file, or on Windows.
// Unless mode has only permission bits and lets the owner read, each acquire fails with [core.ErrInvalid].
func AtWithMode(path string, mode fs.FileMode) core.RWLock {
	engine, err := driver.New(driver.Config{
		Backend: "file", NeverBlocks: true, Standalone: true,
		Backstop: driver.Backstop{Min: time.Millisecond, Max: 100 * time.Millisecond},
	})
	if err != nil {
		panic(err) // The configuration is constant.
	}
	path, invalid := absolutePath(path)
	if mode != mode.Perm() || mode&0o400 == 0 {
		invalid = errclass.Invalid("the mode is %v; it must be permissions that let the owner read, such as 0o666", mode)
	}
	local := new(atomic.Bool) // whether the last acquire has found the file on a local disk
	write := pathClaimer{
		mount:   &remote.Mount{IsLocal: local.Load, Engine: engine},
		local:   local,
		request: flock.Exact{Path: path, Mode: mode},
		invalid: invalid,
	}
	read := write
	read.request.Shared = true
	return engine.NewRWLock(strings.ToValidUTF8(path, "\uFFFD"), read, write)
}

// absolutePath is filepath.Abs, except that it keeps a "..", which after a symbolic link leads elsewhere.
func absolutePath(path string) (string, error) {
	switch {
	case path == "" || strings.Contains(path, "\x00"):
		return path, errclass.Invalid("the path is empty, or has a zero byte")
	case filepath.IsAbs(path):
		return path, nil
	case runtime.GOOS == "windows": // Windows itself resolves ".." lexically.
		absolute, err := filepath.Abs(path)
		return cmp.Or(absolute, path), pathError(err)
	}
	dir, err := syscall.Getwd() // os.Getwd prefers $PWD, whose symbolic links may change.
	if err != nil {
		return path, pathError(err)
	}
	return strings.TrimSuffix(dir, "/") + "/" + path, nil
}

// A pathClaimer locks one path in one mode.
type pathClaimer struct {
	mount   *remote.Mount
	local   *atomic.Bool // the last file that was locked was on a local disk
	request flock.Exact
	invalid error // what every attempt returns
}

// Key implements driver.Keyed, so that core.AcquireAll orders paths alike however they are spelled.
func (c pathClaimer) Key() (string, bool) { return filepath.Clean(c.request.Path), true }

// Claim implements driver.Claimer. A file server can block any system call, so the attempt runs in a goroutine
// unless the file is known to be local or the caller cannot cancel.
func (c pathClaimer) Claim(ctx context.Context) (driver.Claim, error) {
	never := func() bool { return false }
	if c.local.Load() || driver.Uninterrupted(ctx) {
		return c.mount.Adopt(c.claim(never))
	}
	return c.mount.Claim(ctx, func(context.Context) (driver.Claim, error) { return c.claim(never) })
}

// Wait implements driver.Queuer. Nothing closes the engine of a path, so only the caller's context could end a wait.
func (c pathClaimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	if !driver.Uninterrupted(ctx) {
		return c.mount.Engine.Retry(ctx, nil, busy, c.Claim)
	}
	mayWait := func() bool {
		busy(core.ErrNotAcquired)
		return hasSpareThread()
	}
	return c.mount.Engine.Retry(ctx, nil, busy, func(context.Context) (driver.Claim, error) { return c.mount.Adopt(c.claim(mayWait)) })
}

// hasSpareThread reports whether another goroutine may block in a system call. The runtime ends a program that
// cannot start a thread, and a container may allow only a few hundred. The count is approximate.
func hasSpareThread() bool {
	const maxBlocked = 64
	blocked := []metrics.Sample{{Name: "/sched/goroutines/not-in-go:goroutines"}}
	metrics.Read(blocked)
	return blocked[0].Value.Kind() == metrics.KindUint64 && blocked[0].Value.Uint64() < maxBlocked
}

// claim opens and locks the file. If another holder has it, mayWait decides whether to wait in the kernel.
//
// Some programs remove the file before they unlock it. A lock on such a file would not exclude the next process,
// so claim starts over unless the path still names the file.
func (c pathClaimer) claim(mayWait func() bool) (driver.Claim, error) {
	if c.invalid != nil {
		return nil, c.invalid
	}
	for range lockdir.MaxRetries {
		f, err := c.request.Lock(mayWait)
		if err != nil {
			return nil, pathError(err)
		}
		if f == nil {
			return nil, core.ErrNotAcquired
		}
		err = f.VerifyPath()
		if err == nil {
			c.local.Store(f.Remote() == "") // On a local disk, later calls need no guard against a hanging server.
			return &pathClaim{file: f}, nil
		}
		unlockAndClose(f)
		if !errors.Is(err, flock.ErrRemoved) {
			return nil, pathError(err)
		}
	}
	return nil, core.ErrNotAcquired // Each time, another holder came first.
}

// pathError classifies an error of the file system. The remedies of a provider's directory do not apply.
func pathError(err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return errclass.New(core.Misconfigured, err, "create the directory, or correct the path")
	case errors.Is(err, fs.ErrPermission):
		return errclass.New(core.Denied, err, "create the file, and let this user read it and enter its directories")
	case errors.Is(err, errors.ErrUnsupported):
		return errclass.New(core.Unsupported, err, "lock a regular file on a file system that has locks")
	}
	return lockdir.Unavailable(err)
}

// unlockAndClose frees the lock. Closing is not enough while a child process that is starting has the descriptor.
func unlockAndClose(f *flock.File) {
	_ = f.Unlock()
	_ = f.Close() // Nothing was written.
}

// pathCheckInterval is how often a hold checks that its path still names its file.
const pathCheckInterval = time.Second

// A pathClaim is the lock on an open file.
type pathClaim struct {
	mu    sync.Mutex
	file  *flock.File // nil after the release
	timer *time.Timer // for the next check, or nil
}

// Token implements driver.Claim.
func (*pathClaim) Token() uint64 { return 0 }

// File implements remote.Locked.
func (c *pathClaim) File() remote.File { return c.file }

// Check implements driver.Checked. Another error, as after the process has dropped its rights, is no loss.
func (c *pathClaim) Check() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file != nil && errors.Is(c.file.VerifyPath(), flock.ErrRemoved) {
		return fmt.Errorf("%w: %w", core.ErrLost, flock.ErrRemoved)
	}
	return nil
}

// Watch implements driver.Watched. It checks the path periodically, until the hold is lost or released.
func (c *pathClaim) Watch(lost func(cause error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file == nil {
		return
	}
	c.timer = time.AfterFunc(pathCheckInterval, func() {
		if err := c.Check(); err != nil {
			lost(err)
			return
		}
		c.Watch(lost)
	})
}

// Release implements driver.Claim.
func (c *pathClaim) Release(context.Context) error {
	lost := c.Check()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer != nil {
		c.timer.Stop()
	}
	if c.file != nil {
		unlockAndClose(c.file)
		c.file = nil
	}
	return lost
}

package file

import (
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/file/internal/host"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
	"github.com/distlock/distlock-go/file/internal/queue"
	"github.com/distlock/distlock-go/file/internal/remote"
)

// A Provider makes locks out of the files of one directory. It is safe for concurrent use.
// Several providers in one process exclude each other like providers in several processes.
//
// It implements [core.Provider], [core.Inspector], [core.HoldBreaker] and [core.Checker].
type Provider struct {
	opts    Options
	store   *lockfile.Store
	waiters *queue.Env
	ref     *driver.Ref
}

var (
	_ core.Inspector   = (*Provider)(nil)
	_ core.Breaker     = (*Provider)(nil)
	_ core.HoldBreaker = (*Provider)(nil)
	_ core.Checker     = (*Provider)(nil)
)

// New returns a provider for the locks in dir. All processes that are to exclude each other
// must name the same directory. New does no I/O. The first acquire creates the directory if it
// is missing, and reports an unusable one by an error that matches core.ErrUnavailable;
// [Provider.Check] reports it earlier. If an option is not valid, the error of New matches
// core.ErrInvalid.
func New(dir string, opts *Options) (*Provider, error) {
	dir, err := checkDir(dir)
	if err != nil {
		return nil, &core.Error{Op: "open", Err: err}
	}
	o, err := opts.withDefaults()
	if err != nil {
		return nil, &core.Error{Op: "open", Err: err}
	}
	engine, err := driver.New(option.Merge(driver.Config{
		Backend:      "file",
		NeverBlocks:  true,                                            // On a network file system, package remote bounds the calls.
		Backstop:     driver.Backstop{Min: time.Hour, Max: time.Hour}, // This backend wakes its waiters itself.
		LocalHandoff: driver.Handoff{Count: o.HandoffCount, For: o.HandoffFor},
	}, &o))
	if err != nil {
		return nil, &core.Error{Op: "open", Err: err}
	}
	store := lockfile.NewStore(engine,
		&lockdir.Dir{Path: dir, Mode: o.Mode, SingleHost: o.SingleHost, FSType: host.Remote, Mount: host.Mount},
		lockfile.Config{Owner: o.Owner, IdleFiles: o.IdleFiles, CheckInterval: o.CheckInterval, Polling: o.Polling})
	p := &Provider{opts: o, store: store, waiters: queue.NewEnv(store, o.PollInterval)}
	// The engine closes a provider that has become unreachable. Its function for that must not keep p or the Ref
	// alive, so it is bound to a copy.
	backend := *p
	p.ref = engine.NewRef(p, backend.Close)
	return p, nil
}

// ErrLocalLocks matches the error of the core.EventDegraded that the first acquire reports if the
// directory is on a network file system whose locks stay on one machine; see Options.SingleHost.
var ErrLocalLocks = lockdir.ErrLocalLocks

// NewLock implements core.LockProvider.
func (p *Provider) NewLock(name string) core.Lock {
	return p.ref.NewLock(name, queue.Lock(p.waiters, lockdir.NewObject(core.KindLock, name), false))
}

// NewRWLock implements core.RWLockProvider. A waiting writer keeps out later readers of its own
// process at once, and those of other processes as soon as it is the next waiter of all
// processes; see the package documentation.
func (p *Provider) NewRWLock(name string) core.RWLock {
	o := lockdir.NewObject(core.KindRWLock, name)
	return p.ref.NewRWLock(name, queue.Lock(p.waiters, o, true), queue.Lock(p.waiters, o, false))
}

// NewSemaphore implements core.SemaphoreProvider. Each permit is a file, created on first use.
func (p *Provider) NewSemaphore(name string, limit int) core.Semaphore {
	return p.ref.NewSemaphore(name, limit, queue.Semaphore(p.waiters, lockdir.NewObject(core.KindSemaphore, name), limit))
}

// Path returns the file that the holders of a lock or an RWLock lock, for programs that use
// flock(1) on it; readers take a shared lock. It returns "" for a semaphore, which has a file
// for each permit. The file may not exist yet: flock(1) then creates it, and the library uses it.
func (p *Provider) Path(kind core.Kind, name string) string {
	if driver.CheckObject(kind, name) != nil || kind == core.KindSemaphore {
		return ""
	}
	return p.store.Dir.Join(lockdir.NewObject(kind, name).Main)
}

// Inspect implements core.Inspector. It reads what the holders have written into their files.
// If a file names a holder, Inspect tries its lock, to find out whether the holder has died. It
// reports only the next waiter, and only the first 14 readers of a lock. A holder that has written
// nothing, such as flock(1) or a process that was paused in the middle of its acquire, is reported
// only while somebody waits and the file names no other holder, and then as a zero core.Holder.
// To find such a holder, Inspect locks the file for some microseconds, in which a TryAcquire fails.
func (p *Provider) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	defer runtime.KeepAlive(p)
	if err := driver.CheckName(name); err != nil {
		return nil, &core.Error{Op: "inspect", Name: name, Err: err}
	}
	all, err := remote.Do(ctx, p.store.Mount, func(ctx context.Context) ([]core.Status, error) {
		return inspector{p.store}.inspect(ctx, name)
	})
	return all, driver.OpError("inspect", name, lockdir.Unavailable(err))
}

// List implements core.Inspector. It reads every file of the directory.
func (p *Provider) List(ctx context.Context, prefix string) ([]core.Status, error) {
	defer runtime.KeepAlive(p)
	all, err := remote.Do(ctx, p.store.Mount, func(ctx context.Context) ([]core.Status, error) {
		return inspector{p.store}.list(ctx, prefix)
	})
	return all, driver.OpError("list", "", lockdir.Unavailable(err))
}

// Break implements core.Breaker. It cannot take the kernel's lock from its holder, so it removes
// the file. The hold is then lost: Err reports that at once, and Done closes as soon as the
// system reports the removal. The next holder locks a new file.
//
// Break and GC remove a file with the directory's high-water file locked, so that no other file can
// replace it between the check and the removal. On Windows and SMB an open file cannot be removed; the
// error then matches errors.ErrUnsupported and core.ErrUnavailable.
func (p *Provider) Break(ctx context.Context, kind core.Kind, name string) (n int, err error) {
	defer runtime.KeepAlive(p)
	if err := driver.CheckObject(kind, name); err != nil {
		return 0, &core.Error{Op: "break", Name: name, Err: err}
	}
	n, err = remote.Do(ctx, p.store.Mount, func(ctx context.Context) (int, error) {
		return remover{inspector{p.store}}.breakAll(ctx, lockdir.NewObject(kind, name))
	})
	return n, driver.OpError("break", name, lockdir.Unavailable(err))
}

// BreakHolds implements core.HoldBreaker, in the same way as Break. The readers of an RWLock
// share its file and end together: none ends unless all were shown, or if there are more than
// 13. On a network file system, a permit that is acquired at the same moment may end too.
func (p *Provider) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	defer runtime.KeepAlive(p)
	if err := driver.CheckObject(kind, name); err != nil {
		return 0, &core.Error{Op: "break", Name: name, Err: err}
	}
	r := remover{inspector{p.store}}
	n, err := remote.Do(ctx, p.store.Mount, func(ctx context.Context) (int, error) {
		return r.breakEach(ctx, lockdir.NewObject(kind, name), func(file string) (int, error) { return r.breakShown(file, shown) })
	})
	return n, driver.OpError("break", name, lockdir.Unavailable(err))
}

// GC removes the lock files that nobody uses and that nobody has locked for olderThan, and
// returns how many it removed. A file takes a few KB. A release does not remove it, because the
// next acquire is several times as fast if the file exists. A program that keeps using new names
// should call GC now and then.
//
// GC is safe at any time. It removes a file only while it holds the file's lock, so nobody else
// does. A process that has the file open notices the removal before it trusts a lock on it.
// Tokens continue from the high-water file. GC skips a file that cannot be removed, because another user
// owns it or, on Windows, because a process has it open. The value of a lock is kept for at
// least 400 days after it was written, whatever olderThan is, and as long as the lock's file.
//
// NFS has one exception. If this machine is cut off for more than a lease at the moment of a removal, the late
// request can remove a file that another machine has locked since. That holder loses its lock as by a break.
func (p *Provider) GC(ctx context.Context, olderThan time.Duration) (removed int, err error) {
	defer runtime.KeepAlive(p)
	if olderThan < 0 {
		return 0, &core.Error{Op: "gc", Err: errclass.Invalid("the age is %v; it must not be negative", olderThan)}
	}
	removed, err = remote.Do(ctx, p.store.Mount, func(ctx context.Context) (int, error) {
		return remover{inspector{p.store}}.collect(ctx, time.Now().Add(-olderThan))
	})
	return removed, driver.OpError("gc", "", lockdir.Unavailable(err))
}

// Check implements core.Checker. It creates the directory and a file in it, locks the file
// twice, allocates a token, and removes the file. The fact "waiters" says how waiters learn of an
// unlock. If they must poll although this system could notify them, a warning says why. Another
// warning says if locks may exclude nobody on other machines, as on FUSE, and one that SMB is unsafe. A process on an NFS
// server and the clients of that server do not exclude each other, which Check cannot detect.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	defer runtime.KeepAlive(p)
	c := healthCheck{p.store, p.opts.Polling, &core.Report{Facts: make(map[string]string)}}
	report, err := remote.Do(ctx, p.store.Mount, func(ctx context.Context) (*core.Report, error) { return c.report, c.run(ctx) })
	if err != nil {
		return nil, driver.OpError("check", "", lockdir.Unavailable(err))
	}
	return report, nil
}

// Close implements io.Closer. Holds are lost, and their files unlocked. The files are not removed; see
// [Provider.GC]. While a file server is away, Close returns within about 10 s, and the files are unlocked once
// the server is back.
func (p *Provider) Close() error {
	err := p.store.Engine.Close()
	return errors.Join(err, p.store.Mount.Close(p.store.Close))
}

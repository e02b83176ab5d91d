package file

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/flock"
	"github.com/distlock/distlock-go/file/internal/host"
)

// A Provider makes locks out of the files of one directory. Several goroutines may
// call its methods at once. Several providers in one process exclude each other like
// providers in several processes.
//
// It implements [core.Provider], [core.Inspector], [core.HoldBreaker] and [core.Checker].
type Provider struct {
	engine *driver.Engine
	opts   Options
	folder *folder
	files  *cache
	ledger ledger
	events events
	probe  probe

	// lately is how long ago a path may have been looked at for a lock to be granted,
	// and how often the probe looks: half of CheckInterval. So CheckInterval bounds how
	// long after a rename of a directory the old file passes for a hold. A grant before
	// the rename is found to be lost by the next look of the probe; one after it rests
	// on a look before it, and comes less than half the interval later, and then the
	// probe has looked when the other half is over.
	lately time.Duration

	background sync.WaitGroup // what Close waits for, beside the engine
	listeners  chan struct{}  // has room for those who listen to a bell
	listenFor  time.Duration

	owner *ownerRecord
	here  machine
	boot  uint64
}

// New returns a provider for the locks in dir. All processes that are to exclude each
// other must name the same directory. New does no I/O. The first acquire makes the
// directory if it is missing, and reports one that cannot be used by an error that
// matches core.ErrUnavailable; [Provider.Check] reports it earlier. If an option is
// not valid, the error of New matches core.ErrInvalid.
func New(dir string, opts *Options) (*Provider, error) {
	p := new(Provider)
	err := p.setUp(dir, opts)
	if err != nil {
		return nil, &core.Error{Op: "open", Err: err}
	}
	return p, nil
}

func (p *Provider) setUp(dir string, opts *Options) (err error) {
	if dir, err = checkDir(dir); err != nil {
		return err
	}
	if p.opts, err = opts.withDefaults(); err != nil {
		return err
	}
	p.engine, err = driver.New(driver.Config{
		Backend:      "file",
		Observer:     p.opts.Observer,
		NeverBlocks:  true,
		Backstop:     driver.Backstop{Min: time.Hour, Max: time.Hour}, // Sleepers have their own, and the probe wakes all.
		LocalHandoff: driver.Handoff{Count: p.opts.HandoffCount, For: p.opts.HandoffFor},
	})
	if err != nil {
		return err
	}
	p.folder = &folder{path: dir, mode: p.opts.Mode, singleHost: p.opts.SingleHost, kind: host.Remote, mount: host.Mount}
	p.files = newCache(p, p.opts.IdleFiles)
	p.lately = max(p.opts.CheckInterval/2, 1)
	p.listeners, p.listenFor = make(chan struct{}, listeners), listenFor
	p.ledger.p, p.events.p, p.probe.p = p, p, p
	p.ledger.patience, p.ledger.turn = patience, make(chan struct{}, 1)
	p.probe.wakes = wakeInterval
	p.owner = newOwnerRecord(p.opts.Owner)
	p.here = thisMachine()
	p.boot = host.Boot()
	return nil
}

var (
	_ core.Inspector   = (*Provider)(nil)
	_ core.Breaker     = (*Provider)(nil)
	_ core.HoldBreaker = (*Provider)(nil)
	_ core.Checker     = (*Provider)(nil)
)

// NewLock implements core.LockProvider.
func (p *Provider) NewLock(name string) core.Lock {
	o := newObject(core.KindLock, name)
	return p.engine.NewLock(name, &claimer{turnstile{p, o, false, 0}})
}

// NewRWLock implements core.RWLockProvider. A waiting writer keeps out later readers
// of its own process at once, and those of other processes as soon as it is the next
// waiter of all processes; see the package documentation.
func (p *Provider) NewRWLock(name string) core.RWLock {
	o := newObject(core.KindRWLock, name)
	return p.engine.NewRWLock(name, &claimer{turnstile{p, o, true, 0}}, &claimer{turnstile{p, o, false, 0}})
}

// NewSemaphore implements core.SemaphoreProvider. Each permit is a file of its
// own, made when it is first needed.
func (p *Provider) NewSemaphore(name string, limit int) core.Semaphore {
	o := newObject(core.KindSemaphore, name)
	return p.engine.NewSemaphore(name, limit, &permits{turnstile: turnstile{p, o, false, limit}})
}

// Inspect implements core.Inspector. It reads what the holders have written into
// their files. If a file says that it is held, Inspect tries its lock, to find out
// whether the holder has died. It reports only the waiter that is next, and only the
// first 14 readers of one lock. It never reports a reader that uses the file without
// this library.
func (p *Provider) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	if err := driver.CheckName(name); err != nil {
		return nil, &core.Error{Op: "inspect", Name: name, Err: err}
	}
	all, err := inspector{p}.inspect(ctx, name)
	if err != nil {
		return nil, &core.Error{Op: "inspect", Name: name, Err: unavailable(err)}
	}
	return all, nil
}

// Path returns the file that the holders of a lock or of an RWLock lock, for programs that
// use flock(1) on it; an RWLock is read with a shared lock. It returns "" for a semaphore,
// each permit of which has a file. The file may not exist yet: flock(1) makes it then, and
// the library uses that one.
func (p *Provider) Path(kind core.Kind, name string) string {
	if driver.CheckObject(kind, name) != nil || kind == core.KindSemaphore {
		return ""
	}
	return filepath.Join(p.folder.path, newObject(kind, name).main)
}

// List implements core.Inspector. It reads every file of the directory.
func (p *Provider) List(ctx context.Context, prefix string) ([]core.Status, error) {
	all, err := inspector{p}.list(ctx, prefix)
	if err != nil {
		return nil, &core.Error{Op: "list", Err: unavailable(err)}
	}
	return all, nil
}

// Break implements core.Breaker. It cannot take the kernel's lock from its holder, so
// it removes the file. The hold is then lost: Err reports that at once, and Done
// closes as soon as the system reports the removal. The next holder locks a new file.
//
// Break and GC remove a file under the lock of the directory's ledger, so that no
// other file can take its place between the look at it and its removal. On Windows an
// open file cannot be removed; the error then matches errors.ErrUnsupported and
// core.ErrUnavailable.
func (p *Provider) Break(ctx context.Context, kind core.Kind, name string) (n int, err error) {
	if err := driver.CheckObject(kind, name); err != nil {
		return 0, &core.Error{Op: "break", Name: name, Err: err}
	}
	n, err = remover{inspector{p}}.breakHolds(ctx, newObject(kind, name))
	if err != nil {
		return n, &core.Error{Op: "break", Name: name, Err: unavailable(err)}
	}
	return n, nil
}

// BreakHolds implements core.HoldBreaker, in the way of Break. Readers of an RWLock share its
// file and end together: none does unless all were shown, nor if there are more than 13. On a
// network file system a permit that is taken at the same moment may end too.
func (p *Provider) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	n, err := 0, driver.CheckObject(kind, name)
	if err == nil {
		r := remover{inspector{p}}
		n, err = r.breakEach(ctx, newObject(kind, name), func(file string) (int, error) { return r.breakShown(file, shown) })
		err = unavailable(err)
	}
	if err != nil {
		return n, &core.Error{Op: "break", Name: name, Err: err}
	}
	return n, nil
}

// GC removes the lock files that nobody uses and that nobody has locked for
// olderThan, and returns how many it removed. A file takes a few KB. A release does
// not remove it, because the next acquire is several times as fast if the file is
// there. A program that never stops using new names should call GC now and then.
//
// GC is safe at any time. It removes a file only while it holds the file's lock, so
// nobody else does. A process that has the file open notices the removal before it
// trusts a lock on it. Tokens go on from the ledger. GC skips a file that cannot be
// removed, because another user owns it or, on Windows, because a process has it
// open. The word of a lock goes with its file, so olderThan must be longer than any word
// is of use.
func (p *Provider) GC(ctx context.Context, olderThan time.Duration) (removed int, err error) {
	if olderThan < 0 {
		return 0, &core.Error{Op: "gc", Err: invalid("the age is %v; it must not be negative", olderThan)}
	}
	removed, err = remover{inspector{p}}.collect(ctx, time.Now().Add(-olderThan))
	if err != nil {
		return removed, &core.Error{Op: "gc", Err: unavailable(err)}
	}
	return removed, nil
}

// Check implements core.Checker. It makes the directory and a file in it, locks the
// file twice, draws a token, and removes the file. The fact "waiters" is how they learn of
// an unlock. If they must poll although this system could notify them, a warning says why;
// another one says if locks may exclude nobody on other machines, as on FUSE. A
// process on an NFS server itself and the clients of that server do not exclude each other,
// which Check cannot find out.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	c := checkup{inspector{p}, &core.Report{Facts: make(map[string]string)}}
	if err := c.run(ctx); err != nil {
		return nil, &core.Error{Op: "check", Err: unavailable(err)}
	}
	return c.report, nil
}

// Close implements io.Closer. Holds are lost, and their files unlocked. The files
// stay where they are; see [Provider.GC].
func (p *Provider) Close() error {
	err := p.engine.Close()
	p.background.Wait()
	p.probe.close()
	err = errors.Join(err, p.events.close())
	p.files.clear()
	p.ledger.close()
	return err
}

// usable reports why the provider cannot answer.
func (p *Provider) usable(ctx context.Context) error {
	if p.engine.Context().Err() != nil {
		return core.ErrClosed
	}
	return ctx.Err()
}

// openFile opens a file of the directory, and makes it and the directory if need
// be. Others may remove both at the same time.
func (p *Provider) openFile(name string) (f *flock.File, err error) {
	for range attempts {
		if _, err = p.folder.use(); err != nil {
			return nil, err
		}
		f, err = flock.Open(filepath.Join(p.folder.path, name), p.opts.Mode)
		switch {
		case err == nil:
			return p.folder.own(f)
		case errors.Is(err, fs.ErrNotExist):
			p.folder.missing()
		case !tooMany(err) || !p.files.clear():
			return nil, err
		}
	}
	return nil, err
}

// openExisting opens a file of the directory that must be there.
func (p *Provider) openExisting(name string) (*flock.File, error) {
	f, err := flock.OpenExisting(filepath.Join(p.folder.path, name))
	if err != nil {
		return nil, err
	}
	return p.folder.own(f)
}

// pollPauses returns the shortest and the longest pause of a waiter that polls.
func (p *Provider) pollPauses() (least, most time.Duration) {
	least, most = time.Millisecond, 25*time.Millisecond
	if remote, err := p.folder.use(); err == nil && remote != "" {
		least, most = 5*time.Millisecond, 250*time.Millisecond
	}
	if p.opts.PollInterval > 0 {
		most = p.opts.PollInterval
	}
	return min(least, most), most
}

// openWord opens and locks the file of a word. It returns fs.ErrNotExist if it is to be
// read and there is none.
func (p *Provider) openWord(ctx context.Context, main string, write bool) (*wordFile, error) {
	w := &wordFile{p: p, path: filepath.Join(p.folder.path, main+wordSuffix)}
	for range attempts {
		var err error
		// A file server's client may remember that there was no file. It asks when it is to
		// make one.
		if remote, rerr := p.folder.use(); write || rerr == nil && remote != "" {
			w.f, err = p.openFile(main + wordSuffix)
		} else {
			w.f, err = p.openExisting(main + wordSuffix)
		}
		if err != nil {
			return nil, err
		}
		if err = w.lock(ctx, !write); err == nil {
			err = w.f.Named()
		}
		if err == nil {
			return w, nil
		}
		w.close()
		if !errors.Is(err, flock.ErrRemoved) {
			return nil, err
		}
	}
	return nil, errChurn
}

package lockdir

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/file/internal/flock"
)

// LedgerName is the file of the directory's ledger. It cannot be the name of a lock file,
// because those all have a dash.
const LedgerName = "distlock.ledger"

// MaxToken is the greatest possible token: tokens are exact in JSON, and leave room for a
// checksum. The clock reaches it in the year 2112.
const MaxToken = 1<<53 - 1

// lockTimeout is how long others may keep the ledger or a value locked. A process does so
// for a few system calls, one of which may be a disk flush; only one that is stopped right
// then takes longer.
const lockTimeout = 5 * time.Second

// A Ledger allocates tokens to the files of a directory: each token once, in order, and
// never below the clock. Its file has one number, up to which all tokens are allocated, and
// that number's complement, without which the number counts as lost. It is locked for some
// microseconds at a time, or for a disk flush. Other processes may keep it longer, so callers
// of Do must hold no mutex; they may take a file's mutex inside Do.
//
// If the ledger is lost, or a power failure leaves an old copy of it, the clock replaces it.
// Tokens then still grow unless the clock was set back, or another machine's clock is behind,
// or the ledger was removed after more than 2 million tokens a second had been allocated.
type Ledger struct {
	Timeout time.Duration           // lockTimeout, except in tests
	Sync    func(*flock.File) error // flock.File.Sync, except in tests

	dir  *Dir
	life context.Context // ends when the provider is closed
	sem  chan struct{}   // a mutex for the fields below, whose wait can be cancelled

	file        *flock.File // nil: not open
	lockedSince time.Time   // since when other processes have been found to hold it, or zero
}

// NewLedger returns the ledger of a directory. It can be used until life ends.
func NewLedger(life context.Context, dir *Dir) *Ledger {
	return &Ledger{Timeout: lockTimeout, Sync: (*flock.File).Sync, dir: dir, life: life, sem: make(chan struct{}, 1)}
}

// InUse reports whether a call of Do holds the ledger or is trying to lock it.
func (l *Ledger) InUse() bool { return len(l.sem) > 0 }

// Do calls use with the ledger locked. The goroutines of a provider take turns but share one
// timeout: those that waited behind one that timed out time out too, and each success
// restarts the timeout for the others. A wait also ends with ctx, and with the provider.
func (l *Ledger) Do(ctx context.Context, use func() error) error {
	start := time.Now()
	select {
	case l.sem <- struct{}{}:
	case <-l.life.Done():
		return core.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-l.sem }()
	for pause := 20 * time.Microsecond; l.life.Err() == nil; pause = min(2*pause, 5*time.Millisecond) {
		switch ok, err := l.tryLock(); {
		case err != nil:
			return err
		case ok:
			l.lockedSince = time.Time{}
			if err = use(); l.file.Unlock() != nil {
				l.closeFile()
			}
			return err
		case l.lockedSince.IsZero():
			l.lockedSince = time.Now()
		case min(time.Since(start), time.Since(l.lockedSince)) > l.Timeout:
			return driver.MayPass(errclass.New(core.NotReady, fmt.Errorf("%s was locked for %v", l.dir.Join(LedgerName), l.Timeout), stoppedRemedy))
		}
		if err := driver.Sleep(ctx, pause); err != nil {
			return ctx.Err()
		}
	}
	return core.ErrClosed
}

// tryLock makes one attempt. A ledger that was removed is created again.
func (l *Ledger) tryLock() (ok bool, err error) {
	if l.file == nil {
		if l.file, err = l.dir.Open(LedgerName); err != nil {
			return false, err
		}
	}
	if ok, err = l.dir.TryLock(l.file, false); !ok {
		return false, err
	}
	// Verify would miss the rename of a parent directory.
	if err = l.file.VerifyPath(); err == nil {
		return true, nil
	}
	l.closeFile() // It must not stay locked.
	if errors.Is(err, flock.ErrRemoved) {
		err = nil
	}
	return false, err
}

func (l *Ledger) closeFile() {
	if l.file != nil {
		_ = l.file.Close()
		l.file = nil
	}
}

// Close closes the file. The context passed to NewLedger must have ended.
func (l *Ledger) Close() {
	l.sem <- struct{}{}
	l.closeFile()
	<-l.sem
}

// Allocate allocates the tokens base+1 to base+n, which are above floor and above all that
// were allocated before. It must be called inside Do.
//
// The tokens are not allocated again after a power failure. The clock ensures that for tokens
// that are at most a second ahead of it, because a reboot takes longer; otherwise the ledger
// is flushed.
func (l *Ledger) Allocate(floor, n uint64) (base uint64, err error) {
	b, _, err := l.file.ReadStart(16)
	if err != nil {
		return 0, err
	}
	order := binary.NativeEndian
	last := order.Uint64(b)
	if last != ^order.Uint64(b[8:]) || last > MaxToken {
		last = 0 // New, or damaged.
	}
	base = max(floor, last, Clock())
	if base > MaxToken-n {
		return 0, fmt.Errorf("%w: the tokens are used up (somebody has written %s); "+
			"if no fencing token of this directory is in use, end its processes and remove that file and the lock files; or use another directory", core.ErrUnavailable, l.file.Path())
	}
	order.PutUint64(b, base+n)
	order.PutUint64(b[8:], ^(base + n))
	if _, err = l.file.WriteAt(b, 0); err == nil && base+n > Clock()+TokensPerSecond {
		err = l.Sync(l.file)
	}
	return base, err
}

// TokensPerSecond is the rate of Clock.
const TokensPerSecond = 2_000_000

// Clock returns the time as a token: two for each microsecond.
func Clock() uint64 { return uint64(max(time.Now().UnixMicro(), 0)) * 2 }

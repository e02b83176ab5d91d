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
	"github.com/distlock/distlock-go/file/internal/host"
)

// HighWaterFile is the file of the directory's high-water mark. It cannot be the name of a lock file,
// because those all have a dash.
const HighWaterFile = "distlock.ledger"

// MaxToken is the greatest possible token: tokens are exact in JSON, and leave room for a
// checksum. The clock reaches it in the year 2112.
const MaxToken = 1<<53 - 1

// lockTimeout is how long others may keep the high-water file or a value locked. A process does so
// for a few system calls, one of which may be a disk flush; only one that is stopped right
// then takes longer.
const lockTimeout = 5 * time.Second

// A HighWaterMark is a file that records how far the tokens of a directory have been allocated.
// It allocates tokens to the lock files, in batches that end at the clock.
// Its file has one number, above which no token is allocated, and
// that number's complement, without which the number counts as lost. It is locked for some
// microseconds at a time, or for a disk flush. Other processes may keep it longer, so callers
// of Do must hold no mutex; they may take a file's mutex inside Do.
//
// If the high-water file is lost, or a power failure leaves an old copy of it, the clock replaces it.
// Tokens then still grow, unless the mark was ahead of the clock. It gets ahead only if the clock is set back,
// if another machine's clock is ahead, or by a process of a release up to 205c77fe, whose batches begin at the clock.
// The clock then catches up, unless more than 2 million tokens a second are allocated.
type HighWaterMark struct {
	Timeout time.Duration           // lockTimeout, except in tests
	Sync    func(*flock.File) error // flock.File.Sync, except in tests
	Clock   func() uint64           // the function Clock, except in tests

	dir  *Dir
	life context.Context // ends when the provider is closed
	sem  chan struct{}   // a mutex for the fields below, whose wait can be cancelled

	file      *flock.File // nil: not open
	busySince time.Time   // since when other processes have been found to hold it, or zero
}

// NewHighWaterMark returns the high-water mark of a directory. It can be used until life ends.
func NewHighWaterMark(life context.Context, dir *Dir) *HighWaterMark {
	return &HighWaterMark{Timeout: lockTimeout, Sync: (*flock.File).Sync, Clock: Clock, dir: dir, life: life, sem: make(chan struct{}, 1)}
}

// InUse reports whether a call of Do holds the high-water file or is trying to lock it.
func (m *HighWaterMark) InUse() bool { return len(m.sem) > 0 }

// Do calls use with the high-water file locked. The goroutines of a provider take turns but share one
// timeout: those that waited behind one that timed out time out too, and each success
// restarts the timeout for the others. A wait also ends with ctx, and with the provider.
func (m *HighWaterMark) Do(ctx context.Context, use func() error) error {
	start := time.Now()
	select {
	case m.sem <- struct{}{}:
	case <-m.life.Done():
		return core.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-m.sem }()
	if err := m.lock(ctx, start); err != nil {
		return err
	}
	err := use()
	if unlockErr := m.file.Unlock(); unlockErr != nil {
		m.closeFile() // Closing releases the lock too.
	}
	return err
}

// lock polls, with exponential backoff, until it has locked the file. It times out when both the caller's wait,
// which began at start, and this provider's run of failed attempts have lasted longer than m.Timeout.
func (m *HighWaterMark) lock(ctx context.Context, start time.Time) error {
	pause := 20 * time.Microsecond
	for m.life.Err() == nil {
		locked, err := m.tryLock()
		if err != nil {
			return err
		}
		if locked {
			m.busySince = time.Time{}
			return nil
		}
		if m.busySince.IsZero() {
			m.busySince = time.Now()
		} else if min(time.Since(start), time.Since(m.busySince)) > m.Timeout {
			err := fmt.Errorf("%s was locked for %v", m.dir.Join(HighWaterFile), m.Timeout)
			return driver.MayPass(errclass.New(core.NotReady, err, stoppedRemedy))
		}
		if err := driver.Sleep(ctx, pause); err != nil {
			return ctx.Err()
		}
		pause = min(2*pause, 5*time.Millisecond)
	}
	return core.ErrClosed
}

// tryLock makes one attempt to lock the high-water file, which it opens or creates if needed.
func (m *HighWaterMark) tryLock() (locked bool, err error) {
	if m.file == nil {
		m.file, err = m.dir.Open(HighWaterFile)
		if err != nil {
			return false, err
		}
	}
	const shared = false
	locked, err = m.dir.TryLock(m.file, shared)
	if err != nil {
		m.closeFile() // A file server may have forgotten the file.
		return false, err
	}
	if !locked {
		return false, nil
	}
	// The lock counts only if the path still names the file. Verify would miss the rename of a parent directory.
	err = m.file.VerifyPath()
	if err == nil {
		return true, nil
	}
	m.closeFile() // The file must not stay locked.
	if errors.Is(err, flock.ErrRemoved) {
		return false, nil // The next attempt opens the new file.
	}
	return false, err
}

func (m *HighWaterMark) closeFile() {
	if m.file != nil {
		_ = m.file.Close()
		m.file = nil
	}
}

// Close closes the file. The context passed to NewHighWaterMark must have ended.
func (m *HighWaterMark) Close() {
	m.sem <- struct{}{}
	m.closeFile()
	<-m.sem
}

// Allocate allocates the tokens base+1 to end: at least one and at most n. They are above floor and above all
// that were allocated before. It must be called inside Do.
func (m *HighWaterMark) Allocate(floor, n uint64) (base, end uint64, err error) {
	mark, err := m.read()
	if err != nil {
		return 0, 0, err
	}
	return m.allocate(mark, max(floor, mark), n)
}

// Continue is Allocate for a lock file that has issued no token above last. The new tokens need not be above
// those of other files. Otherwise a busy file would get only short batches in a directory with many new names.
func (m *HighWaterMark) Continue(last, n uint64) (base, end uint64, err error) {
	mark, err := m.read()
	if err != nil {
		return 0, 0, err
	}
	return m.allocate(mark, last, n)
}

// allocate allocates up to n tokens above floor, and raises the high-water mark, which is at mark, to cover them.
//
// The batch ends at the clock, and is short if the clock has only just passed floor. If the clock has not
// passed floor, as after it was set back, the batch is the n tokens after floor.
//
// The tokens must not be allocated again after a power failure, which may lose this write. A reboot takes well
// over a second, and a later batch begins at most n tokens behind the clock. So the file needs a flush only if the
// tokens are more than a second ahead of the clock.
func (m *HighWaterMark) allocate(mark, floor, n uint64) (base, end uint64, err error) {
	end = m.Clock() + 1 // the second token of this microsecond
	if end <= floor {
		end = floor + n
	}
	if end > MaxToken {
		return 0, 0, fmt.Errorf("%w: the tokens are used up (somebody has written %s); "+
			"if no fencing token of this directory is in use, end its processes and remove that file and the lock files; or use another directory", core.ErrUnavailable, m.file.Path())
	}
	base = end - min(n, end-floor)
	if err := m.write(max(mark, end)); err != nil {
		return 0, 0, err
	}
	if end > m.Clock()+TokensPerSecond {
		return base, end, m.Sync(m.file)
	}
	return base, end, nil
}

// Removed reports whether the file was removed or replaced since Do has locked it. Another process may then be
// allocating tokens from a new file. It must be called inside Do.
func (m *HighWaterMark) Removed() bool { return errors.Is(m.file.VerifyPath(), flock.ErrRemoved) }

// read returns the high-water mark, or the clock if the file is new or damaged. The file has two 64-bit words:
// the mark and, as a checksum, its complement.
func (m *HighWaterMark) read() (uint64, error) {
	b, _, err := m.file.ReadStart(16)
	if err != nil {
		return 0, err
	}
	mark := binary.NativeEndian.Uint64(b)
	if mark != ^binary.NativeEndian.Uint64(b[8:]) || mark > MaxToken {
		return m.Clock(), nil
	}
	return mark, nil
}

func (m *HighWaterMark) write(mark uint64) error {
	var b [16]byte
	binary.NativeEndian.PutUint64(b[:], mark)
	binary.NativeEndian.PutUint64(b[8:], ^mark)
	_, err := m.file.WriteAt(b[:], 0)
	return err
}

// TokensPerSecond is the rate of Clock.
const TokensPerSecond = 2_000_000

// Clock returns the time as a token: two for each microsecond.
func Clock() uint64 { return uint64(max(host.Now().UnixMicro(), 0)) * 2 }

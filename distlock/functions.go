package distlock

import (
	"context"
	"log/slog"
	"time"

	"github.com/distlock/distlock-go/core"
)

// Do waits for lock, runs fn, and releases the lock, also if fn panics. ctx limits both the wait
// and fn. If the lock is lost, fn's context is cancelled and the error matches [ErrLost],
// whatever fn returns. [HandleOf] gives fn the fencing token. See [core.Do].
func Do(ctx context.Context, lock Lock, fn func(ctx context.Context) error) error {
	return core.Do(ctx, lock, fn)
}

// TryDo is [Do] for work that is skipped while another process does it. If the lock is held
// elsewhere, fn is not called, ran is false and the error is nil.
func TryDo(ctx context.Context, lock Lock, fn func(ctx context.Context) error) (ran bool, err error) {
	return core.TryDo(ctx, lock, fn)
}

// Once runs fn under lock, unless the job was done for this slot or a later one, by
// anybody; then the error matches [ErrDone]. Most programs want [NewJob] instead. See [core.Once].
func Once(ctx context.Context, lock Lock, slot time.Time, fn func(ctx context.Context) error) error {
	return core.Once(ctx, lock, slot, fn)
}

// Within returns lock with a timeout for its waits, so that the work under the lock can have a
// longer one. A wait that runs out fails with [context.DeadlineExceeded], and also with
// [ErrNotAcquired] if the lock is held elsewhere. See [core.Within].
func Within(lock Lock, limit time.Duration) Lock { return core.Within(lock, limit) }

// Reentrant returns lock for code whose caller may already hold it. Goroutines that share a context with the hold
// do not exclude each other. See [core.Reentrant].
func Reentrant(lock Lock) Lock { return core.Reentrant(lock) }

// WithTerms returns lock with a lease, or a longest hold, of its own; see
// [core.WithTerms].
func WithTerms(lock Lock, t Terms) Lock { return core.WithTerms(lock, t) }

// HoldFor makes one attempt to take lock, and leaves it taken for d, even if the process ends; see [core.HoldFor].
func HoldFor(ctx context.Context, lock Lock, d time.Duration) error {
	return core.HoldFor(ctx, lock, d)
}

// Export transfers the hold of h to another process, by the secret text that it returns;
// see [core.Export].
func Export(ctx context.Context, h Handle) (text string, err error) { return core.Export(ctx, h) }

// Import takes over the hold that another process has ended by [Export]; see [core.Import].
func Import(ctx context.Context, lock Lock, text string) (Handle, error) {
	return core.Import(ctx, lock, text)
}

// Hold runs fn under a handle that is already held, and releases the handle
// afterwards; see [core.Hold].
func Hold(ctx context.Context, h Handle, fn func(ctx context.Context) error) error {
	return core.Hold(ctx, h, fn)
}

// Keep keeps the hold of h until its provider closes or the process ends, even if the program drops h; see
// [core.Keep].
func Keep(h Handle) { core.Keep(h) }

// WithHandle returns a copy of parent that is cancelled when h ends; see
// [core.WithHandle].
func WithHandle(parent context.Context, h Handle) (ctx context.Context, cancel context.CancelFunc) {
	return core.WithHandle(parent, h)
}

// HandleOf returns the hold of lock under which ctx runs, or nil. Use it for fencing;
// see [core.HandleOf].
func HandleOf(ctx context.Context, lock Lock) Handle { return core.HandleOf(ctx, lock) }

// HandleFromContext returns the innermost handle from a context that [Do] passed to its function, or
// nil; see [core.HandleFromContext].
func HandleFromContext(ctx context.Context) Handle { return core.HandleFromContext(ctx) }

// Held is the former name of [HandleFromContext].
//
// Deprecated: Use [HandleFromContext].
func Held(ctx context.Context) Handle { return core.HandleFromContext(ctx) }

// ReadValue returns the value of lock; see [core.ReadValue].
func ReadValue(ctx context.Context, lock Lock) (Value, error) { return core.ReadValue(ctx, lock) }

// WriteValue replaces the value of the lock that h holds; see [core.WriteValue].
func WriteValue(ctx context.Context, h Handle, text string) error {
	return core.WriteValue(ctx, h, text)
}

// Inspect returns who holds and who waits for the objects with that name; see [core.Inspect].
func Inspect(ctx context.Context, p LockProvider, name string) ([]Status, error) {
	return core.Inspect(ctx, p, name)
}

// List returns the status of every object in use whose name begins with prefix; see [core.List].
func List(ctx context.Context, p LockProvider, prefix string) ([]Status, error) {
	return core.List(ctx, p, prefix)
}

// Break ends every hold on the object and returns how many it ended; see [core.Break].
func Break(ctx context.Context, p LockProvider, kind Kind, name string) (int, error) {
	return core.Break(ctx, p, kind, name)
}

// BreakHolds is [Break] for the given holds only; see [core.BreakHolds].
func BreakHolds(ctx context.Context, p LockProvider, kind Kind, name string, holders ...Holder) (int, error) {
	return core.BreakHolds(ctx, p, kind, name, holders...)
}

// Check tests whether locks on the backend of p can be relied on; see [core.Check].
func Check(ctx context.Context, p LockProvider) (*Report, error) { return core.Check(ctx, p) }

// LogObserver returns an observer that writes each event to logger; see [core.LogObserver].
func LogObserver(logger *slog.Logger) Observer { return core.LogObserver(logger) }

// MultiObserver returns an observer that passes each event to all of the observers; see
// [core.MultiObserver].
func MultiObserver(observers ...Observer) Observer { return core.MultiObserver(observers...) }

// Permits returns a [Lock] that takes n permits of s at once; see [core.Permits].
func Permits(s Semaphore, n int) Lock { return core.Permits(s, n) }

// AcquireAll acquires all of the locks, or none; see [core.AcquireAll].
func AcquireAll(ctx context.Context, locks ...Lock) (Handle, error) {
	return core.AcquireAll(ctx, locks...)
}

// TryAcquireAll is [AcquireAll] with a single attempt at each lock.
func TryAcquireAll(ctx context.Context, locks ...Lock) (Handle, error) {
	return core.TryAcquireAll(ctx, locks...)
}

// Reader returns a [Lock] that takes rw for reading.
func Reader(rw RWLock) Lock { return core.Reader(rw) }

// Writer returns a [Lock] that takes rw for writing.
func Writer(rw RWLock) Lock { return core.Writer(rw) }

// Elect runs fn while this process leads, that is, holds lock. If the lock is lost, fn's context is
// cancelled, and Elect campaigns again once fn has returned. It outlasts outages, and returns when
// fn returns as the leader, when ctx ends, or on a mistake before it has reached the backend. See [core.Elect].
func Elect(ctx context.Context, lock Lock, fn func(ctx context.Context) error) error {
	return core.Elect(ctx, lock, fn)
}

// NewElection returns an election in which whoever holds lock leads; see
// [core.NewElection].
func NewElection(lock Lock, as string) *Election { return core.NewElection(lock, as) }

// NewPartitionGroup returns a group whose members share these partitions evenly. Each replica calls
// its Run. See [core.NewPartitionGroup].
func NewPartitionGroup(locks LockProvider, name string, partitions []string) *PartitionGroup {
	return core.NewPartitionGroup(locks, name, partitions)
}

// Leading returns the handle of the leader or the partition, from the context that [Elect] or a
// [PartitionGroup] passed to its function, or nil.
func Leading(ctx context.Context) Handle { return core.Leading(ctx) }

// ActivityOf returns what p holds and waits for now; see [core.ActivityOf].
func ActivityOf(p LockProvider) (a Activity, ok bool) { return core.ActivityOf(p) }

// ThisProcess returns the owner that providers use by default.
func ThisProcess() Owner { return core.ThisProcess() }

// Retryable reports whether the backend has failed in a way that may end by itself, so that the same
// call may succeed later. It is false if somebody must first change a setting or a permission.
func Retryable(err error) bool { return core.Retryable(err) }

// IsMistake reports whether the backend is unavailable because of a login, a permission or a setting. That ends
// a new call at once, and a call that has reached the backend before waits it out; see [core.IsMistake].
func IsMistake(err error) bool { return core.IsMistake(err) }

// Explain returns the class, the cause and the fix of an error of any backend. Package core has the classes.
func Explain(err error) BackendError { return core.Explain(err) }

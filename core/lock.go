package core

import (
	"context"
	"io"
	"time"

	"github.com/distlock/distlock-go/core/internal/wait"
)

// A Lock is a mutual-exclusion lock with a name, shared by every process that
// uses the same backend. It has at most one holder at a time.
//
// A Lock is only a reference: making one does no I/O, it may be used by several
// goroutines at once, and each call competes on its own.
type Lock interface {
	// Name returns the name that the lock was made with.
	Name() string

	// Acquire waits until it holds the lock or ctx is done. ctx bounds the
	// wait, never the hold. The wait outlasts an outage; for a refused login, see [IsMistake].
	//
	// If ctx ends first the error matches ctx.Err(), and also [ErrNotAcquired]
	// if the lock is known to be held elsewhere.
	Acquire(ctx context.Context) (Handle, error)

	// TryAcquire makes one attempt and does not wait for another holder. If
	// the lock is held elsewhere the error matches [ErrNotAcquired].
	TryAcquire(ctx context.Context) (Handle, error)
}

// An RWLock is a lock that any number of readers or a single writer can hold.
//
// A writer blocks later readers from when the backend has queued it. Once the writer is done, the readers of its
// process that wait behind it acquire together. A reader cannot upgrade to a writer:
// two readers that both waited for the upgrade would wait for ever.
type RWLock interface {
	// Name returns the name that the lock was made with.
	Name() string

	// AcquireRead waits like [Lock.Acquire] to hold the lock for reading.
	AcquireRead(ctx context.Context) (Handle, error)

	// TryAcquireRead makes one attempt. A writer that holds the lock, or is queued
	// for it, makes it fail with an error that matches [ErrNotAcquired].
	TryAcquireRead(ctx context.Context) (Handle, error)

	// AcquireWrite waits like [Lock.Acquire] to hold the lock for writing.
	AcquireWrite(ctx context.Context) (Handle, error)

	// TryAcquireWrite makes one attempt.
	TryAcquireWrite(ctx context.Context) (Handle, error)
}

// A Semaphore admits up to Limit holders at a time.
//
// Every process should use the same limit for a name. While a rollout changes
// it there are never more holders than the largest limit in use, and the
// observer gets [EventLimitMismatch].
//
// A Semaphore has the methods of a [Lock], so it can be passed to [Do] and
// [AcquireAll]. It excludes only if its limit is 1.
type Semaphore interface {
	// Name returns the name that the semaphore was made with.
	Name() string

	// Limit returns the number of permits that the semaphore was made with.
	Limit() int

	// Acquire waits like [Lock.Acquire] for one permit.
	Acquire(ctx context.Context) (Handle, error)

	// TryAcquire makes one attempt at one permit.
	TryAcquire(ctx context.Context) (Handle, error)
}

// Reader returns a [Lock] that takes rw for reading. Several may hold it at a
// time, so it excludes only writers.
func Reader(rw RWLock) Lock { return reader{rw} }

// Writer returns a [Lock] that takes rw for writing.
func Writer(rw RWLock) Lock { return writer{rw} }

type reader struct{ rw RWLock }

func (r reader) Name() string                                   { return r.rw.Name() }
func (r reader) Acquire(ctx context.Context) (Handle, error)    { return r.rw.AcquireRead(ctx) }
func (r reader) TryAcquire(ctx context.Context) (Handle, error) { return r.rw.TryAcquireRead(ctx) }
func (r reader) Identity() Identity                             { return identityOf(r.rw, KindRWLock, r.rw.Name()) }

// WithTerms implements [Termed].
func (r reader) WithTerms(t Terms) Lock {
	if rw, ok := r.rw.(Termed[RWLock]); ok {
		return reader{rw.WithTerms(t)}
	}
	return unsupportedTerms{r}
}

type writer struct{ rw RWLock }

func (w writer) Name() string                                   { return w.rw.Name() }
func (w writer) Acquire(ctx context.Context) (Handle, error)    { return w.rw.AcquireWrite(ctx) }
func (w writer) TryAcquire(ctx context.Context) (Handle, error) { return w.rw.TryAcquireWrite(ctx) }
func (w writer) Identity() Identity                             { return identityOf(w.rw, KindRWLock, w.rw.Name()) }

// WithTerms implements [Termed].
func (w writer) WithTerms(t Terms) Lock {
	if rw, ok := w.rw.(Termed[RWLock]); ok {
		return writer{rw.WithTerms(t)}
	}
	return unsupportedTerms{w}
}

// A LockProvider makes locks by name. Making one does no I/O and cannot fail: a
// name or limit that is not valid is reported by the first acquire, with an
// error that matches [ErrInvalid].
//
// A name is any non-empty UTF-8 of up to 64 KiB. Names that differ in a single
// byte are different names, on every backend.
type LockProvider interface {
	NewLock(name string) Lock
}

// An RWLockProvider makes reader-writer locks by name, as a [LockProvider] makes
// locks.
type RWLockProvider interface {
	NewRWLock(name string) RWLock
}

// A SemaphoreProvider makes semaphores by name, as a [LockProvider] makes locks.
// The limit must be at least 1.
type SemaphoreProvider interface {
	NewSemaphore(name string, limit int) Semaphore
}

// A Provider is a backend: it offers every primitive. Ask for the narrowest
// interface that will do; most code needs only a [LockProvider].
//
// Close ends the provider. Waiting acquires and later ones fail with
// [ErrClosed]. Handles that are still held are lost, with ErrClosed as the
// cause, and are released on the backend. Close waits for these releases as long as one release may take,
// which is usually 5 s (see the package documentation), and returns no
// error for those that fail: such a hold ends with its lease or its session. Close waits for the
// provider's background work, and closes what the provider itself opened. Closing again does nothing.
// A call that inspects, checks or breaks a lock may still be running when Close returns: to stop such a call, cancel its context.
//
// The garbage collector closes a provider of distlock that holds nothing, once the program refers neither to
// it nor to its locks. That may take minutes, during which its connections stay open, so prefer one
// provider for the whole program.
type Provider interface {
	LockProvider
	RWLockProvider
	SemaphoreProvider
	io.Closer
}

// Within returns lock with a timeout for its waits: Acquire waits no longer than limit, even
// if its context allows more. So the wait and the work after it can have different timeouts:
//
//	err := core.Do(ctx, core.Within(lock, 2*time.Second), work)
//
// When the limit ends the wait, the error matches [context.DeadlineExceeded], and also
// [ErrNotAcquired] if the lock is known to be held elsewhere. If limit is 0 or less, Acquire
// is TryAcquire.
//
// The limit also applies to [ReadValue], which retries while the backend is unavailable; if
// limit is 0 or less, ReadValue gets five seconds. In [Once], the first read and the wait for
// the lock share one limit.
func Within(lock Lock, limit time.Duration) Lock { return waitLimitLock{lock, limit} }

type waitLimitLock struct {
	Lock
	limit time.Duration
}

func (w waitLimitLock) Acquire(ctx context.Context) (Handle, error) {
	if w.limit <= 0 {
		return w.TryAcquire(singleTry(ctx))
	}
	waiting, cancel := context.WithTimeout(ctx, w.limit)
	defer cancel()
	return w.Lock.Acquire(waiting)
}

// singleTry returns the context of a try that no wait follows, whatever wait ctx belongs to. Such a try may
// end the hold of a dead process by a server's clock.
func singleTry(ctx context.Context) context.Context { return wait.With(ctx, wait.Settings{}) }

// readTimeout limits a read that is not meant to wait for a backend that is unavailable.
const readTimeout = 5 * time.Second

// Unwrap returns the lock without the limit.
func (w waitLimitLock) Unwrap() Lock { return w.Lock }

// Identity implements [Identified].
func (w waitLimitLock) Identity() Identity { return identityOf(w.Lock, "", w.Name()) }

// ReadWord implements [WordReader].
func (w waitLimitLock) ReadWord(ctx context.Context) (Value, error) {
	limit := w.limit
	if limit <= 0 {
		limit = readTimeout
	}
	reading, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return ReadValue(reading, w.Lock)
}

// WithTerms implements [Termed].
func (w waitLimitLock) WithTerms(t Terms) Lock { return waitLimitLock{WithTerms(w.Lock, t), w.limit} }

// Import implements [Importer].
func (w waitLimitLock) Import(ctx context.Context, text string) (Handle, error) {
	return Import(ctx, w.Lock, text)
}

package core

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Within returns lock with a limit for its waits: Acquire waits no longer than limit,
// even if its context allows more. So a wait and the work after it can have different
// limits:
//
//	err := core.Do(ctx, core.Within(lock, 2*time.Second), work)
//
// When the limit ends the wait, the error matches [context.DeadlineExceeded], and also
// [ErrNotAcquired] if the lock is known to be held elsewhere. If limit is not above 0,
// Acquire is TryAcquire.
//
// The limit also applies to ReadWord, which waits while the backend is unavailable; if limit
// is not above 0, ReadWord gets five seconds. In [Once], the first read and the wait for the
// lock share one limit.
func Within(lock Lock, limit time.Duration) Lock { return within{lock, limit} }

type within struct {
	Lock
	limit time.Duration
}

func (w within) Acquire(ctx context.Context) (Handle, error) {
	if w.limit <= 0 {
		return w.TryAcquire(ctx)
	}
	waiting, cancel := context.WithTimeout(ctx, w.limit)
	defer cancel()
	return w.Lock.Acquire(waiting)
}

// readTimeout limits a read that is not meant to wait for a backend that is unavailable.
const readTimeout = 5 * time.Second

// Identity implements [Identified].
func (w within) Identity() Identity { return identityOf(w.Lock, "", w.Name()) }

// ReadWord implements [WordReader].
func (w within) ReadWord(ctx context.Context) (Word, error) {
	r, ok := w.Lock.(WordReader)
	if !ok {
		return Word{}, &Error{Op: "read word", Name: w.Name(), Err: wordless(w.Lock)}
	}
	limit := w.limit
	if limit <= 0 {
		limit = readTimeout
	}
	reading, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return r.ReadWord(reading)
}

// WithTerms implements [Termed].
func (w within) WithTerms(t Terms) Lock { return within{WithTerms(w.Lock, t), w.limit} }

// Import implements [Importer].
func (w within) Import(ctx context.Context, text string) (Handle, error) {
	return Import(ctx, w.Lock, text)
}

// wordless is the error for a lock that is no [WordReader], as a decorator may be.
func wordless(l Lock) error { return fmt.Errorf("%w: a %T has no ReadWord", errors.ErrUnsupported, l) }

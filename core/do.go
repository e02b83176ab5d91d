package core

import (
	"context"
	"errors"
)

// Do runs fn while it holds lock. Do waits for the lock as [Lock.Acquire] does, and releases
// the lock when fn returns or panics. If the acquire fails, Do returns that error and does not
// call fn. ctx limits both the wait and fn; to limit only the wait, pass [Within](lock,
// limit).
//
// If the lock is lost, the context passed to fn is cancelled with a cause that matches
// [ErrLost]. The context also ends with ctx: fn should then return, and the lock is held until
// it does. [HandleOf] gives fn the handle, and with it the fencing token.
//
// Once fn has been called, Do returns the error of fn, which may be that of another lock, such as a helper's
// [ErrNotAcquired]. To tell that from a failed acquire, call [Lock.Acquire] and [Hold] instead.
// If fn may have run unprotected, Do adds an error that matches ErrLost, and neither [ErrUnavailable] nor
// ErrNotAcquired. The result is then never [Retryable].
//
// Do releases the lock even if ctx has ended, and waits for the release, which takes at most
// the provider's release timeout. A release that the backend does not confirm goes on in the background.
// That is no error if the hold had a valid lease when fn returned: the [Observer] or the default log hears of it.
// A hold without a lease, such as that of a session, then counts as lost.
func Do(ctx context.Context, lock Lock, fn func(ctx context.Context) error) error {
	h, err := lock.Acquire(ctx)
	if err != nil {
		return err
	}
	return Hold(ctx, h, fn)
}

// TryDo is [Do] for work that is skipped while another process does it. If the lock is held
// elsewhere, fn is not called, ran is false and the error is nil.
func TryDo(ctx context.Context, lock Lock, fn func(ctx context.Context) error) (ran bool, err error) {
	h, err := lock.TryAcquire(ctx)
	switch {
	case errors.Is(err, ErrNotAcquired):
		return false, nil
	case err != nil:
		return false, err
	}
	return true, Hold(ctx, h, fn)
}

// Hold is the second half of [Do]: it runs fn under a handle that is already held, and
// releases the handle afterwards. If the hold has already ended, fn is still called, with a
// cancelled context.
func Hold(ctx context.Context, h Handle, fn func(ctx context.Context) error) error {
	work, release := runAndRelease(ctx, h, fn)
	if lost := afterWork(ctx, release); lost != nil {
		return errors.Join(work, lost)
	}
	return work
}

// runAndRelease is Hold, but returns the error of fn and that of Handle.Release separately; see afterWork.
func runAndRelease(ctx context.Context, h Handle, fn func(ctx context.Context) error) (work, release error) {
	held, cancel := withHandle(ctx, h)
	defer func() {
		cancel()
		// This also runs if fn panics or calls runtime.Goexit. Some holds detect
		// a loss only when Err is called.
		_ = h.Err()
		release = h.Release(context.WithoutCancel(ctx))
	}()
	return fn(held), nil
}

package core

import (
	"context"
	"errors"
	"fmt"
)

// afterWork returns what a caller is told of a release that has followed its work, and has returned err.
//
// A lease that was valid when the release began was also valid when the work ended, so nobody else was
// granted the lock before that. Whatever becomes of the request, the provider's retries or the end of the lease
// free the lock. Without a lease, only the reply would have shown that the hold had lasted.
func afterWork(ctx context.Context, err error) error {
	switch {
	case err == nil, excuseRelease(ctx, err):
		return nil
	case !errors.Is(err, ErrLost):
		err = fmt.Errorf("%w; so the lock may have been %w during the work", err, ErrLost)
	}
	return &afterWorkError{err}
}

// A leasedRelease is the error of a release that the backend has not confirmed, and that began while the
// hold's lease was valid. Package driver makes such errors.
type leasedRelease interface {
	// LogUnconfirmed writes the error to the default log. An observer has got it with EventReleased.
	LogUnconfirmed(ctx context.Context)
}

// excuseRelease reports whether the error of a release is harmless, because each of its causes is an unconfirmed
// release whose lease was still valid. It logs those causes. The error of a [Composite] has a cause for each member
// that has failed.
func excuseRelease(ctx context.Context, err error) bool {
	switch e := err.(type) { //nolint:errorlint // errors.As would stop at the first cause.
	case leasedRelease:
		e.LogUnconfirmed(ctx)
		return true
	case interface{ Unwrap() error }:
		return excuseRelease(ctx, e.Unwrap())
	case interface{ Unwrap() []error }:
		all := true
		for _, cause := range e.Unwrap() {
			if !excuseRelease(ctx, cause) {
				all = false // The remaining causes must still be logged.
			}
		}
		return all
	}
	return false
}

// An afterWorkError is an error that came after the caller's function had run. Another call would repeat
// the work, so the error hides the causes by which callers recognize a failed acquire, and no error that
// contains it is Retryable.
type afterWorkError struct{ cause error }

func (e *afterWorkError) Error() string { return e.cause.Error() }

// Is matches what the cause matches, except for the errors of a failed acquire.
func (e *afterWorkError) Is(target error) bool {
	switch target {
	case ErrUnavailable, ErrNotAcquired, context.DeadlineExceeded:
		return false
	}
	return errors.Is(e.cause, target)
}

// As finds what the cause has, except for the errors of a failed acquire.
func (e *afterWorkError) As(target any) bool {
	switch target.(type) {
	case **BackendError, **HeldError:
		return false
	}
	return errors.As(e.cause, target)
}

// afterJob returns the result of a job whose function has run. work includes the result of the final write.
// If that write has succeeded, the backend has confirmed the hold after the function, and the slot is done
// whatever becomes of the release.
func afterJob(ctx context.Context, work, release error) error {
	release = afterWork(ctx, release)
	if work == nil {
		return nil
	}
	return errors.Join(work, release)
}

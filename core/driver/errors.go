package driver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// MayPass marks the error of an attempt as transient, such as a restart of the server. err
// must not be nil. A waiting acquire ends with its context, with Close, or with an error
// without this mark: [Engine.Retry] retries after a marked error, as it does while the object
// is held, and so does the engine if [Queuer] Wait returns one. An attempt that does not wait
// fails with the error, without the mark.
//
// Do not mark a [core.IsMistake]. The engine itself asks again if the wait has reached the backend before,
// so a backend must not remember such an error.
func MayPass(err error) error { return transientError{err} }

type transientError struct{ error }

func (e transientError) Unwrap() error { return e.error }

// unwrapTransient reports whether err has the mark of [MayPass], and returns err without it.
func unwrapTransient(err error) (transient bool, cause error) {
	if mark, ok := errors.AsType[transientError](err); ok {
		return true, mark.error
	}
	return false, err
}

// IsPermanent reports whether a retry cannot fix err, because somebody must first change a
// setting or a permission. It is for a backend's own errors, which need not have a class yet; callers use [core.IsMistake].
func IsPermanent(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported)
}

// MarkTransient returns err, with the mark of [MayPass] if it is [errclass.IsTransient].
func MarkTransient(err error) error {
	if err != nil && errclass.IsTransient(err) {
		return MayPass(err)
	}
	return err
}

// WithKind is [errclass.WithKind].
func WithKind(err error, kinds ...error) error { return errclass.WithKind(err, kinds...) }

// OpError returns err as a *core.Error of the operation, or nil if err is nil.
func OpError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	return &core.Error{Op: op, Name: name, Err: err}
}

// withoutOp returns the cause of a *core.Error, or else err.
func withoutOp(err error) error {
	if e, ok := errors.AsType[*core.Error](err); ok {
		return e.Err
	}
	return err
}

// contextError returns ctx.Err(), with the cause if that says more.
func contextError(ctx context.Context) error {
	if cause := context.Cause(ctx); cause != ctx.Err() { //nolint:errorlint // Identity is what matters.
		return fmt.Errorf("%w: %w", ctx.Err(), contextCauseError{cause})
	}
	return ctx.Err()
}

// A contextCauseError is the cause of a caller's cancelled context. The program's own errors match
// through it, but the sentinels of core do not, because they describe something else: the
// cause may be the error of another lock, as with errgroup.
type contextCauseError struct{ cause error }

func (e contextCauseError) Error() string { return e.cause.Error() }

func (e contextCauseError) Is(target error) bool {
	return !slices.Contains(sentinels(), target) && errors.Is(e.cause, target)
}

// sentinels returns the errors that have a documented meaning in core.
func sentinels() []error {
	return []error{
		core.ErrNotAcquired, core.ErrLost, core.ErrReleased, core.ErrClosed, core.ErrDeadlock, core.ErrInvalid, core.ErrUnavailable, core.ErrDone,
		fs.ErrPermission, errors.ErrUnsupported, context.Canceled, context.DeadlineExceeded,
	}
}

func (e contextCauseError) As(target any) bool {
	switch target.(type) {
	case **core.Error, **core.HeldError, **core.DoneError, **core.RetryDelayError, **core.StandbyError, **core.BackendError, *transientError:
		return false
	}
	return errors.As(e.cause, target)
}

package driver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/distlock/distlock-go/core"
)

// MayPass marks the error of an attempt as transient, such as a restart of the server. err
// must not be nil. A waiting acquire ends with its context, with Close, or with an error
// without this mark: [Engine.Retry] retries after a marked error, as it does while the object
// is held, and so does the engine if [Queuer] Wait returns one. An attempt that does not wait
// fails with the error, without the mark.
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
// setting or a permission; see core.ErrUnavailable.
func IsPermanent(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported)
}

// IsTransient reports whether a wait should continue after err: the backend is unreachable or not ready.
func IsTransient(err error) bool {
	class := core.Explain(err).Class
	return class == core.Unreachable || class == core.NotReady
}

// MarkTransient returns err, with the mark of [MayPass] if it [IsTransient].
func MarkTransient(err error) error {
	if err != nil && IsTransient(err) {
		return MayPass(err)
	}
	return err
}

// Classify returns err as a [*core.BackendError]. Its fix, which may be empty, is formatted as by
// [fmt.Sprintf], and an argument that is a [core.Option] becomes its option.
func Classify(class core.ErrorClass, err error, fix string, args ...any) error {
	return &core.BackendError{Class: class, Err: err, Fix: fmt.Sprintf(fix, args...), Option: optionIn(args)}
}

// Invalid returns an error that matches core.ErrInvalid. It is formatted as by [fmt.Errorf], and
// an argument that is a [core.Option] becomes its option.
func Invalid(format string, args ...any) error {
	return &core.BackendError{Class: core.Misconfigured, Err: fmt.Errorf("%w: %w", core.ErrInvalid, fmt.Errorf(format, args...)), Option: optionIn(args)}
}

func optionIn(args []any) core.Option {
	for _, arg := range args {
		if option, ok := arg.(core.Option); ok {
			return option
		}
	}
	return ""
}

// WithKind returns an error with the text of err that also matches kinds, such as
// [io/fs.ErrPermission] or [errors.ErrUnsupported].
func WithKind(err error, kinds ...error) error { return &kindError{err, kinds} }

type kindError struct {
	error
	kinds []error
}

func (e *kindError) Unwrap() error        { return e.error }
func (e *kindError) Is(target error) bool { return slices.Contains(e.kinds, target) }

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

// Package errclass gives the errors of a backend their [core.ErrorClass]. It is for authors of backends.
package errclass

import (
	"errors"
	"fmt"
	"slices"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// New returns err as a [*core.BackendError]. Its fix, which may be empty, is formatted as by
// [fmt.Sprintf], and an argument that is a [core.Option] becomes its option.
func New(class core.ErrorClass, err error, fix string, args ...any) error {
	return &core.BackendError{Class: class, Err: withoutTLSAttempts(err), Fix: fmt.Sprintf(fix, args...), Option: optionIn(args)}
}

// Invalid returns an error that matches core.ErrInvalid. It is formatted as by [fmt.Errorf], and
// an argument that is a [core.Option] becomes its option.
func Invalid(format string, args ...any) error {
	return &core.BackendError{Class: core.Misconfigured, Err: fmt.Errorf("%w: %w", core.ErrInvalid, fmt.Errorf(format, args...)), Option: optionIn(args)}
}

// RefuseFailover returns the error for a setup in which the proof of driver.Failover does not hold. It matches
// errors.ErrUnsupported.
func RefuseFailover(reason, alternative string) error {
	const option core.Option = "Failover"
	return &core.BackendError{Class: core.Unsupported, Err: fmt.Errorf("%v cannot keep one holder here: %s", option, reason), Fix: alternative, Option: option}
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

// IsTransient reports whether a wait should continue after err: the backend is unreachable or not ready.
func IsTransient(err error) bool {
	return wait.Classify(core.Explain(err).Class, errors.Is(err, core.ErrUnavailable)) == wait.Outage
}

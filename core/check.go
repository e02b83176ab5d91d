package core

import (
	"context"
	"fmt"
	"slices"
)

// Check tests whether locks on the backend of p can be relied on: it connects, and acquires
// and releases a lock that nobody else uses. The report warns of every setting that
// endangers locks or makes them slow.
//
// An error means that no lock can be acquired there, and there is no report. The error
// describes the cause as that of an acquire does, and matches [ErrUnavailable], [ErrClosed]
// or ctx.Err(), or [errors.ErrUnsupported] if p is no [Checker].
func Check(ctx context.Context, p LockProvider) (*Report, error) {
	c, err := optional[Checker](p, "Check")
	if err != nil {
		return nil, &Error{Op: "check", Err: err}
	}
	return c.Check(ctx)
}

// A Checker is a provider that supports [Check], as the provider of every backend does.
type Checker interface {
	// Check is what the function [Check] calls.
	Check(ctx context.Context) (*Report, error)
}

// A Report is what [Check] found out about a working backend.
type Report struct {
	// Facts describe the backend, by name, such as its "version". They are for
	// people; the documentation of each backend lists its facts.
	Facts map[string]string `json:"facts"`

	// Warnings are problems that somebody should fix, each with its fix. There are
	// none if all is well.
	Warnings []string `json:"warnings"`

	// Advice is about dangers that depend on what Check cannot see, such as the settings of a
	// proxy. A sound setup may have advice too.
	Advice []string `json:"advice,omitempty"`
}

// Warnf adds a warning, unless the report has it already. It is for authors of backends.
func (r *Report) Warnf(format string, args ...any) {
	if warning := fmt.Sprintf(format, args...); !slices.Contains(r.Warnings, warning) {
		r.Warnings = append(r.Warnings, warning)
	}
}

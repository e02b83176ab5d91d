// Package option declares the options that several backends have. It is for authors of backends.
//
// A backend binds them to the fields of its own struct, in a [Set]. The URL parser, the validation and the
// table in the manual all take the name, the default, the limits and the description from here.
package option

import (
	"cmp"
	"errors"
	"math"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
)

// A Field is a common option, bound to a field of a backend's options.
type Field struct {
	Name              core.Option
	Default, Min, Max time.Duration // the default replaces 0; Max is 0 if there is no limit
	Description       string

	duration *time.Duration
	flag     *bool // instead of duration
}

// Lease binds the option of that name to a field, as the functions below do.
func Lease(to *time.Duration) Field {
	return Field{"Lease", 15 * time.Second, driver.MinLease, 24 * time.Hour, "how long a hold outlives its process; holds are renewed after each third of it", to, nil}
}

// MaxHold binds the limit of a hold's length.
func MaxHold(to *time.Duration) Field {
	return Field{"MaxHold", 0, 0, 0, "the longest time for which a hold is renewed, so that a process that hangs cannot keep a lock", to, nil}
}

// Poll binds the interval of polling.
func Poll(to *time.Duration) Field {
	return Field{"Poll", 50 * time.Millisecond, time.Millisecond, 0, "the base interval at which waiters poll, where nothing wakes them", to, nil}
}

// Retention binds the time for which unused records are kept.
func Retention(to *time.Duration) Field {
	return Field{"Retention", 24 * time.Hour, time.Hour, 0, "how long the record of an unused lock is kept, and the longest lease; one with a value is never deleted", to, nil}
}

// ClockSkew binds the allowance for the servers' clocks.
func ClockSkew(to *time.Duration) Field {
	return Field{"ClockSkew", 30 * time.Second, time.Millisecond, 24 * time.Hour, "by how much the servers' clocks may differ; a single attempt gets the lock of a dead holder that much later", to, nil}
}

// FIFO binds the choice of the order among waiters.
func FIFO(to *bool) Field {
	return Field{"FIFO", 0, 0, 0, "serve all waiters in order of arrival; otherwise processes take turns, which is cheaper", nil, to}
}

// WithDefault returns the field with the default of one backend.
func (f Field) WithDefault(d time.Duration) Field {
	f.Default = d
	return f
}

// WithLimits returns the field with the limits of one backend.
func (f Field) WithLimits(least, most time.Duration) Field {
	f.Min, f.Max = least, most
	return f
}

// Check returns an error that matches core.ErrInvalid if d is outside the limits.
func (f Field) Check(d time.Duration) error {
	switch {
	case d < f.Min:
		return errclass.Invalid("%v is %v; it must be at least %v", f.Name, d, f.Min)
	case d > cmp.Or(f.Max, math.MaxInt64):
		return errclass.Invalid("%v is %v; it must be at most %v", f.Name, d, f.Max)
	}
	return nil
}

// A Set has the common options of one backend.
type Set []Field

// Complete sets the fields that are 0 to their defaults, and checks the limits.
func (s Set) Complete() (err error) {
	for _, f := range s {
		if f.duration != nil {
			*f.duration = cmp.Or(*f.duration, f.Default)
			err = cmp.Or(err, f.Check(*f.duration))
		}
	}
	return err
}

// Params appends the URL parameters that set the fields to params.
func (s Set) Params(params ...lockurl.Param) []lockurl.Param {
	for _, f := range s {
		switch {
		case f.flag != nil:
			params = append(params, lockurl.Bool(f.Name.Param(), f.flag))
		case f.Max == 0 && f.Min > 0: // Backends multiply it, which must not overflow.
			params = append(params, lockurl.Duration(f.Name.Param(), f.duration))
		default:
			params = append(params, Duration(f.Name.Param(), f.duration))
		}
	}
	return params
}

// Duration is [lockurl.Duration] without its limit, for an option that has limits of its own.
func Duration(name string, to *time.Duration) lockurl.Param {
	return lockurl.Param{Name: name, Set: func(value string) (err error) {
		if *to, err = time.ParseDuration(value); err != nil || *to < 0 {
			return errors.New("a duration such as 30s or 1m30s")
		}
		return nil
	}}
}

// Package option declares the options that several backends have. It is for authors of backends; users find
// the table at https://github.com/distlock/distlock-go/blob/main/docs/backends.md#common-options
//
// A backend has a common option if its struct of options has a field of that name. [Of] finds those fields, for the
// URL parser and the validation, and [Merge] passes their values on. The table in the manual takes the names,
// the defaults, the limits and the descriptions from here too.
package option

import (
	"cmp"
	"errors"
	"math"
	"reflect"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
)

// A Field is a common option, bound to a field of a backend's options.
type Field struct {
	// Name is the name of the field in each struct of options. The URL parameter is the same in snake case.
	Name core.Option

	// Default replaces 0, and must be within the limits. If it is 0 too, whatever uses the option applies its own default.
	Default time.Duration

	// Min and Max are the limits. Max is 0 if there is none. With only a Min, a URL can set at most ten years.
	Min, Max time.Duration

	// Description is the text for the table in the manual.
	Description string

	duration *time.Duration
	flag     *bool // instead of duration
}

// All returns the common options, bound to no fields. A backend's URLs take those that are fields of its
// Options, in snake case: max_hold sets MaxHold. The manual has a table of them:
// https://github.com/distlock/distlock-go/blob/main/docs/backends.md#common-options
func All() Set {
	return Set{Lease(nil), MaxHold(nil), ClockSkew(nil), Poll(nil), FIFO(nil), Retention(nil)}
}

// Lease binds the option of that name to a field, as the functions below do.
func Lease(to *time.Duration) Field {
	return Field{
		Name: "Lease", Default: 15 * time.Second, Min: driver.MinLease, Max: 24 * time.Hour, duration: to,
		Description: "how long a hold outlives its process; holds are renewed after each third of it",
	}
}

// MaxHold binds the limit of a hold's length.
func MaxHold(to *time.Duration) Field {
	return Field{
		Name: "MaxHold", duration: to,
		Description: "the longest time for which a hold is renewed, so that a process that hangs cannot keep a lock",
	}
}

// Poll binds the interval of polling.
func Poll(to *time.Duration) Field {
	return Field{
		Name: "Poll", Default: 50 * time.Millisecond, Min: time.Millisecond, duration: to,
		Description: "the base interval at which waiters poll, where nothing wakes them",
	}
}

// Retention binds the time for which unused records are kept.
func Retention(to *time.Duration) Field {
	return Field{
		Name: "Retention", Default: 24 * time.Hour, Min: time.Hour, duration: to,
		Description: "how long the record of an unused lock is kept, and the longest lease; one with a value is never deleted",
	}
}

// ClockSkew binds the allowance for the servers' clocks.
func ClockSkew(to *time.Duration) Field {
	return Field{
		Name: "ClockSkew", Default: 30 * time.Second, Min: time.Millisecond, Max: 24 * time.Hour, duration: to,
		Description: "by how much the servers' clocks may differ; a single attempt gets the lock of a dead holder that much later",
	}
}

// FIFO binds the choice of the order among waiters.
func FIFO(to *bool) Field {
	return Field{
		Name: "FIFO", flag: to,
		Description: "serve all waiters in order of arrival; otherwise processes take turns, which is cheaper",
	}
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

// Of returns those of [All] for which the struct has a field of the same name, bound to these fields. A field counts
// only if it is a time.Duration or a bool. options must not be nil.
func Of[Struct any](options *Struct) Set {
	var set Set
	for _, f := range All() {
		field := reflect.ValueOf(options).Elem().FieldByName(string(f.Name))
		if !field.IsValid() {
			continue
		}
		switch to := field.Addr().Interface().(type) {
		case *time.Duration:
			f.duration = to
		case *bool:
			f.flag = to
		default:
			continue
		}
		set = append(set, f)
	}
	return set
}

// With returns a copy of s in which each of own replaces the option of the same name, for the defaults and
// limits of one backend. It adds no option.
func (s Set) With(own ...Field) Set {
	s = slices.Clone(s)
	for i := range s {
		for _, f := range own {
			if f.Name == s[i].Name {
				s[i] = f
			}
		}
	}
	return s
}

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
		hasOnlyMin := f.Min > 0 && f.Max == 0
		switch {
		case f.flag != nil:
			params = append(params, lockurl.Bool(f.Name.Param(), f.flag))
		case hasOnlyMin: // Backends multiply such a duration, which must not overflow.
			params = append(params, lockurl.Duration(f.Name.Param(), f.duration))
		default:
			params = append(params, Duration(f.Name.Param(), f.duration))
		}
	}
	return params
}

// Merge passes a backend's options on to another struct, such as [driver.Config]. It returns base, with the value of each
// exported field of options that base has too, under the same name and type. A zero value is not copied, so base
// supplies the default. options may be nil.
func Merge[Base, Struct any](base Base, options *Struct) Base {
	if options == nil {
		return base
	}
	for field, value := range reflect.ValueOf(options).Elem().Fields() {
		to := reflect.ValueOf(&base).Elem().FieldByName(field.Name)
		if to.CanSet() && to.Type() == field.Type && !value.IsZero() {
			to.Set(value)
		}
	}
	return base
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

package lockurl

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Param is a query parameter of a scheme.
type Param struct {
	Name string

	// Set parses and stores the value. Its error completes the sentence "it must be ...".
	Set func(value string) error
}

// Take sets those of the parameters that the URL has, and removes them from u.Query. The
// others stay there, for example for a driver. A parameter that is given twice is an error.
func (u *URL) Take(params ...Param) error {
	for _, p := range params {
		values := u.Query[p.Name]
		if len(values) == 0 {
			continue
		}
		if len(values) > 1 {
			return Invalid("parameter %s is given %d times", p.Name, len(values))
		}
		hasSecret := secretParam(p.Name) || len(embeddedSecrets(values[0])) > 0
		switch err := p.Set(values[0]); {
		case err != nil && (hasSecret || u.Sensitive(p.Name)):
			return Invalid("parameter %s must be %v", p.Name, err)
		case err != nil:
			return Invalid("parameter %s is %q; it must be %v", p.Name, values[0], err)
		case !hasSecret:
			delete(u.suspects, p.Name) // A valid parameter is not the rest of a password.
		}
		delete(u.Query, p.Name)
	}
	return nil
}

// Apply is [URL.Take] for a scheme that has no further parameters: any other one is an error,
// because an option without effect is worse than none.
func (u *URL) Apply(params ...Param) error {
	if err := u.Take(params...); err != nil {
		return err
	}
	switch unknown := slices.Sorted(maps.Keys(u.Query)); {
	case len(unknown) == 0:
		return nil
	case u.Sensitive(unknown[0]):
		return Invalid(`a parameter is unknown; write %%26 for a "&" in a password; %s: URLs take %s`, u.Scheme, Names(params))
	case meansLease(unknown[0]) && slices.ContainsFunc(params, func(p Param) bool { return p.Name == "lease" }):
		return Invalid("unknown parameter %q; did you mean lease? It is the time after which a dead holder loses its lock", unknown[0])
	default:
		return Invalid("unknown parameter %q; %s: URLs take %s", unknown[0], u.Scheme, Names(params))
	}
}

// meansLease reports whether other lock libraries have that name for a lease.
func meansLease(name string) bool {
	return slices.Contains([]string{"ttl", "lock_ttl", "expiry", "expire", "expiration", "lease_duration"}, strings.ToLower(name))
}

// Names lists parameters for a message.
func Names(params []Param) string {
	names := make([]string, len(params))
	for i, p := range params {
		names[i] = p.Name
	}
	return strings.Join(names, ", ")
}

// Text is a parameter such as namespace=billing. An empty value, as an unset shell variable
// gives it, is an error.
func Text(name string, to *string) Param {
	return Param{name, func(value string) error {
		if value == "" {
			return errors.New("a text that is not empty")
		}
		*to = value
		return nil
	}}
}

// maxDuration is ten years. Backends add to durations, which must not overflow.
const maxDuration = 10 * 365 * 24 * time.Hour

// Duration is a parameter such as lease=30s, from 0 to ten years.
func Duration(name string, to *time.Duration) Param {
	return Param{name, func(value string) error {
		d, err := time.ParseDuration(value)
		if err != nil || d < 0 || d > maxDuration {
			return fmt.Errorf("a duration such as 30s or 1m30s, and at most %d hours", maxDuration/time.Hour)
		}
		*to = d
		return nil
	}}
}

// Int is a parameter such as idle_files=64, from low to high.
func Int(name string, to *int, low, high int) Param {
	return Param{name, func(value string) error {
		n, err := strconv.Atoi(value)
		if err != nil || n < low || n > high {
			return fmt.Errorf("a whole number, %d or more, and at most %d", low, high)
		}
		*to = n
		return nil
	}}
}

// Bool is a parameter such as polling=true, in any spelling of [strconv.ParseBool].
func Bool(name string, to *bool) Param {
	return Param{name, func(value string) error {
		b, err := strconv.ParseBool(value)
		if err != nil {
			return errors.New("true or false")
		}
		*to = b
		return nil
	}}
}

// Choice is a parameter such as keys=raw, whose value is one of the keys of choices.
func Choice[T any](name string, to *T, choices map[string]T) Param {
	return Param{name, func(value string) error {
		choice, ok := choices[value]
		if !ok {
			return errors.New("one of " + strings.Join(slices.Sorted(maps.Keys(choices)), ", "))
		}
		*to = choice
		return nil
	}}
}

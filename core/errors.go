package core

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core/internal/wait"
)

// The sentinels that the errors of every backend match, by [errors.Is].
var (
	// ErrNotAcquired means that the lock is held elsewhere: a Try method found
	// it busy, or a wait for its holder was ended by the context.
	ErrNotAcquired = errors.New("held elsewhere")

	// ErrLost means that a hold ended before it was released. Another holder may have changed
	// whatever the lock guarded.
	ErrLost = errors.New("lost")

	// ErrReleased is what [Handle.Err] returns after a release.
	ErrReleased = errors.New("released")

	// ErrClosed means that the provider was closed.
	ErrClosed = errors.New("provider is closed")

	// ErrDeadlock means that waiting would never end: the backend found a cycle
	// of waiters, and ended this wait to break it.
	ErrDeadlock = errors.New("deadlock")

	// ErrInvalid means that an argument or an option is not valid.
	ErrInvalid = errors.New("invalid")

	// ErrUnavailable means that the backend could not be reached, or refuses requests; the
	// error says why and what to do. It says nothing about who holds the lock.
	//
	// [Retryable] reports whether a retry may help, and [Explain] returns the class and the fix.
	ErrUnavailable = errors.New("backend is unavailable")
)

// An Error records a failed operation and the lock that it was for, as
// [io/fs.PathError] does for files. It prints as
//
//	distlock: acquire "invoice:42": held elsewhere
type Error struct {
	Op   string // "acquire", "hold", "release", "inspect", "break", "open" ...
	Name string // the name of the lock, or empty
	Err  error
}

// Error quotes the name and shortens a long one, so that a hostile name cannot
// forge or flood a log line.
func (e *Error) Error() string {
	if e.Name == "" {
		return "distlock: " + e.Op + ": " + e.Err.Error()
	}
	return "distlock: " + e.Op + " " + quoteName(e.Name) + ": " + e.Err.Error()
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// quoteName returns name in Go syntax, of at most about 100 characters.
func quoteName(name string) string {
	const maxBytes = 80
	if len(name) <= maxBytes {
		return strconv.Quote(name)
	}
	cut := maxBytes
	for cut > maxBytes-utf8.UTFMax && !utf8.RuneStart(name[cut]) {
		cut--
	}
	return fmt.Sprintf("%s... (%d bytes)", strconv.Quote(name[:cut]), len(name))
}

// A HeldError is an [ErrNotAcquired] that names the holder, where the backend knows it. Find
// it with [errors.As].
type HeldError struct {
	Holder Holder // one of the holders
}

// Error names the holder.
func (e *HeldError) Error() string {
	s := "held by " + e.Holder.Owner.String()
	if !e.Holder.Since.IsZero() {
		s += " since " + e.Holder.Since.Format(time.RFC3339)
	}
	return s
}

// Is reports that a HeldError is an [ErrNotAcquired].
func (e *HeldError) Is(target error) bool { return target == ErrNotAcquired }

// An ErrorClass says why a backend cannot be used, in the same terms on every backend; see [Explain].
type ErrorClass string

// The classes. A waiting acquire continues after the first two, and [Retryable] is true for the first three.
// For the last three see [IsMistake].
const (
	Unreachable   ErrorClass = "unreachable"   // no connection, or no reply
	NotReady      ErrorClass = "not ready"     // the backend is starting, electing a leader or overloaded
	Refused       ErrorClass = "refused"       // any other error reply, such as for a full disk
	Denied        ErrorClass = "denied"        // the login has failed or lacks a right; matches [io/fs.ErrPermission]
	Misconfigured ErrorClass = "misconfigured" // a setting is wrong; matches [ErrInvalid] or [errors.ErrUnsupported]
	Unsupported   ErrorClass = "unsupported"   // locks cannot work in this setup; matches [errors.ErrUnsupported]
)

// A BackendError says why a backend cannot be used, and what to do. It matches [ErrUnavailable], unless Err
// matches [ErrInvalid].
type BackendError struct {
	Class  ErrorClass
	Err    error  // the cause
	Fix    string // what to do, or ""; it may have several lines, such as a statement to run
	Option Option // the option that Err or Fix is about, or ""
}

// Error returns the cause and the fix.
func (e *BackendError) Error() string {
	if e.Fix == "" {
		return e.Err.Error()
	}
	return e.Err.Error() + "; " + e.Fix
}

// Unwrap returns the cause.
func (e *BackendError) Unwrap() error { return e.Err }

// Is reports whether target is a sentinel of the error's class.
func (e *BackendError) Is(target error) bool {
	switch target {
	case ErrUnavailable:
		return !errors.Is(e.Err, ErrInvalid)
	case fs.ErrPermission:
		return e.Class == Denied
	case errors.ErrUnsupported:
		return e.Class == Unsupported || e.Class == Misconfigured && !errors.Is(e.Err, ErrInvalid)
	}
	return false
}

// Explain returns the class, the cause and the fix of an error of any backend. The class is "" if err is
// not about the backend or its settings, as for a lock that is held elsewhere or a provider that is closed.
// It is also "" for an error that came after the work, such as the [ErrLost] of [Do].
// Every other error that matches [ErrInvalid], also for a name, is [Misconfigured].
func Explain(err error) BackendError {
	e := BackendError{Err: err}
	if found, ok := errors.AsType[*BackendError](err); ok {
		e = *found
	}
	_, ran := errors.AsType[*afterWorkError](err)
	// A backend need not use BackendError, so the sentinels have the last word on what is permanent.
	switch {
	case ran, errors.Is(err, ErrClosed):
		e.Class = ""
	case e.Class == Denied, e.Class == Misconfigured, e.Class == Unsupported:
	case errors.Is(err, ErrInvalid):
		e.Class = Misconfigured
	case !errors.Is(err, ErrUnavailable):
	case errors.Is(err, fs.ErrPermission):
		e.Class = Denied
	case errors.Is(err, errors.ErrUnsupported):
		e.Class = Unsupported
	case e.Class == "" && errors.Is(err, context.DeadlineExceeded):
		e.Class = Unreachable
	case e.Class == "":
		e.Class = Refused
	}
	return e
}

// Retryable reports whether the backend has failed in a way that may end by itself, so that the same
// call may succeed later. It is false if somebody must first change a setting or a permission, and
// for the errors that [Do] or a job adds after its function, because a retry would repeat that work. An error that the
// function itself returns, such as that of a helper's acquire, can be retryable although a part of the work is done.
func Retryable(err error) bool {
	class := failure(err).Class
	return class == wait.Outage || class == wait.Refusal
}

// An Option is the name of a field in the options of a backend, such as "MaxHold".
type Option string

// Param returns the option's URL parameter, such as "max_hold".
func (o Option) Param() string {
	var param []byte
	for i, c := range []byte(o) {
		if i > 0 && c < 'a' && o[i-1] >= 'a' { // A capital after a small letter begins a word.
			param = append(param, '_')
		}
		param = append(param, c)
	}
	return strings.ToLower(string(param))
}

// String names both the field and the parameter.
func (o Option) String() string { return "Options." + string(o) + " (" + o.Param() + " in a URL)" }

package core

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// A Kind is one of the three primitives. Objects of different kinds do not
// exclude each other, unless PostgreSQL is set to use the keys of another library.
type Kind string

// The kinds.
const (
	KindLock      Kind = "lock"
	KindRWLock    Kind = "rwlock"
	KindSemaphore Kind = "semaphore"
)

// A Holder is one hold on a lock, as the backend sees it.
type Holder struct {
	Owner  Owner     `json:"owner"`
	Shared bool      `json:"shared,omitempty"` // a reader of an RWLock
	Token  uint64    `json:"token,omitempty"`  // its fencing token, 0 if the backend does not report it
	Since  time.Time `json:"since,omitzero"`   // when it was granted, by the holder's or the server's clock
	Until  time.Time `json:"until,omitzero"`   // when its lease ends unless it is renewed; zero: no lease

	// ID identifies the hold for [BreakHolds], or is "" if the backend has no ID for it. No
	// other hold ever has the same ID. The exception is PostgreSQL, which identifies sessions
	// and not holds: all holds of a session have the session's ID, as in the server's log
	// (%c).
	ID string `json:"id,omitempty"`

	// SilentSince is when the server last heard from a holder that seems to be dead or paused, by the
	// server's clock. Otherwise it is zero. Only PostgreSQL's advisory locks report it.
	SilentSince time.Time `json:"silent_since,omitzero"`
}

// A Waiter is one place in the queue for a lock, as the backend sees it.
type Waiter struct {
	Owner  Owner     `json:"owner"`
	Shared bool      `json:"shared,omitempty"` // waits to read an RWLock
	Since  time.Time `json:"since,omitzero"`
}

// A Status is what the backend knows about one object. A Status is out of date when it
// arrives: show it to people, and base no decision on it.
type Status struct {
	Name    string   `json:"name"`
	Kind    Kind     `json:"kind"`
	Limit   int      `json:"limit,omitempty"` // permits of a semaphore, 0 if not known
	Holders []Holder `json:"holders"`
	Waiters []Waiter `json:"waiters"` // in order of service where the backend knows it
}

// Inspect returns the status of the objects with that name that are held or waited for, at
// most one for each kind. If there are none, the result is empty and the error is nil.
// Errors match [ErrUnavailable], [ErrInvalid] if the name is not valid, or
// [errors.ErrUnsupported] if p is no [Inspector].
func Inspect(ctx context.Context, p LockProvider, name string) ([]Status, error) {
	i, err := optional[Inspector](p, "Inspect")
	if err != nil {
		return nil, &Error{Op: "inspect", Name: name, Err: err}
	}
	return i.Inspect(ctx, name)
}

// List returns the status of every object that is held or waited for and whose name begins
// with prefix, in order of name. A backend that does not store names documents what it
// lists instead. The errors are those of [Inspect].
func List(ctx context.Context, p LockProvider, prefix string) ([]Status, error) {
	i, err := optional[Inspector](p, "List")
	if err != nil {
		return nil, &Error{Op: "inspect", Err: err}
	}
	return i.List(ctx, prefix)
}

// Break ends every hold on the object and returns how many it ended. Their handles are
// lost. Break is an operator's last resort: a live holder continues until it detects the
// loss, so only a fencing token can reject its late writes. If nobody holds the object,
// Break returns 0 and no error.
//
// Errors match [ErrUnavailable], [ErrInvalid] if the kind or the name is not valid, or
// [errors.ErrUnsupported] if p is no [Breaker]. Where only the holder can end a hold, the
// error matches both ErrUnavailable and errors.ErrUnsupported.
func Break(ctx context.Context, p LockProvider, kind Kind, name string) (int, error) {
	b, err := optional[Breaker](p, "Break")
	if err != nil {
		return 0, &Error{Op: "break", Name: name, Err: err}
	}
	return b.Break(ctx, kind, name)
}

// BreakHolds is [Break] for the given holds only, as [Inspect] has returned them. The
// backend itself compares their IDs, so a hold that has begun since then continues. Where
// holds can only end together, as those of readers who share a file, BreakHolds ends none
// unless all of them are given. The count leaves out holds that had already ended, and holds
// without an ID. The error matches [errors.ErrUnsupported] if p is no [HoldBreaker].
func BreakHolds(ctx context.Context, p LockProvider, kind Kind, name string, holders ...Holder) (int, error) {
	b, err := optional[HoldBreaker](p, "BreakHolds")
	if err != nil {
		return 0, &Error{Op: "break", Name: name, Err: err}
	}
	return b.BreakHolds(ctx, kind, name, holders...)
}

// An Inspector is a provider that supports [Inspect] and [List].
type Inspector interface {
	// Inspect is what the function [Inspect] calls.
	Inspect(ctx context.Context, name string) ([]Status, error)

	// List is what the function [List] calls.
	List(ctx context.Context, prefix string) ([]Status, error)
}

// A Breaker is a provider that supports [Break].
type Breaker interface {
	// Break is what the function [Break] calls.
	Break(ctx context.Context, kind Kind, name string) (int, error)
}

// A HoldBreaker is a [Breaker] that supports [BreakHolds].
type HoldBreaker interface {
	// BreakHolds is what the function [BreakHolds] calls.
	BreakHolds(ctx context.Context, kind Kind, name string, shown ...Holder) (int, error)
}

// An Owner describes who holds a lock or waits for it. It is for people and logs: exclusion
// never depends on it.
type Owner struct {
	Program string `json:"program,omitempty"`
	Host    string `json:"host,omitempty"`
	PID     int    `json:"pid,omitempty"`
}

// ThisProcess returns the owner that providers use unless their options say
// otherwise: this program's base name, host and process id.
func ThisProcess() Owner {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	return Owner{Program: filepath.Base(os.Args[0]), Host: host, PID: os.Getpid()}
}

// String returns the owner as "program (pid 42) on host". Each client of the backend
// chooses these values itself, so a control character, which could control a terminal
// or start a new line in a log, is shown as "?".
func (o Owner) String() string {
	if o == (Owner{}) {
		return "an unknown owner"
	}
	s := cmp.Or(o.Program, "a process")
	if o.PID != 0 {
		s += fmt.Sprintf(" (pid %d)", o.PID)
	}
	if o.Host != "" {
		s += " on " + o.Host
	}
	return runrecord.PlainText(s, math.MaxInt)
}

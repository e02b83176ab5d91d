package core

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Terms say how long the holds of one lock last, on a backend with leases. A field that is 0
// takes the provider's setting.
type Terms struct {
	// Lease is how long a hold outlives its process. With a longer lease the hold survives a
	// longer pause of its process or outage of the backend, and the lock stays held that much
	// longer after a crash. A hold is renewed after each third of its lease.
	Lease time.Duration

	// MaxHold is the longest time for which a hold is renewed, after which it is lost. So a process
	// that hangs while it holds a lock cannot keep it for longer.
	MaxHold time.Duration
}

// WithTerms returns lock with its own lease settings, for example for one long job among many
// short ones:
//
//	backup := core.WithTerms(p.NewLock("backup"), core.Terms{MaxHold: 6 * time.Hour})
//
// The result is the same lock, and competes with all other users of the name whatever their
// terms. The terms apply to the holds that are acquired through the result. If lock is a
// [Semaphore], so is the result.
//
// If lock cannot have these terms, each acquire fails with an error that matches [ErrInvalid].
// The error also matches [errors.ErrUnsupported] if the backend has no leases, as with
// sessions and files, or one lease duration for all holds, as RedLock has.
func WithTerms(lock Lock, t Terms) Lock {
	if l, ok := lock.(Termed[Lock]); ok {
		return l.WithTerms(t)
	}
	if s, ok := lock.(Semaphore); ok {
		return unsupportedTermsSemaphore{unsupportedTerms{lock}, s.Limit()}
	}
	return unsupportedTerms{lock}
}

// Termed is implemented by a [Lock] (L is Lock) or an [RWLock] (L is RWLock) that supports
// [WithTerms], as the locks of every backend do. A wrapper should forward the method, and wrap
// its result.
type Termed[L any] interface {
	// WithTerms returns the same lock with the terms that are set in t; see the function
	// [WithTerms].
	WithTerms(t Terms) L
}

// unsupportedTerms is what WithTerms returns for a lock that is not Termed. Every acquire
// fails.
type unsupportedTerms struct{ Lock }

func (ut unsupportedTerms) Acquire(context.Context) (Handle, error) {
	return nil, &Error{Op: "acquire", Name: ut.Name(), Err: fmt.Errorf("%w (%w): a %T has no WithTerms; call WithTerms before you wrap the lock", ErrInvalid, errors.ErrUnsupported, ut.Lock)}
}

func (ut unsupportedTerms) TryAcquire(ctx context.Context) (Handle, error) { return ut.Acquire(ctx) }

type unsupportedTermsSemaphore struct {
	unsupportedTerms
	limit int
}

func (s unsupportedTermsSemaphore) Limit() int { return s.limit }

// HoldFor makes one attempt to take lock, and leaves it taken for d, even if the process ends. There is no
// handle, and nothing to release. Use HoldFor for "at most once a minute":
//
//	if err := core.HoldFor(ctx, p.NewLock("alert:disk"), time.Minute); err == nil {
//		sendAlert()
//	}
//
// If the lock is taken, also by an earlier call in this process, the error matches [ErrNotAcquired], and the time
// is not extended. [Break] ends the hold early. After any other error the lock is released in the background.
//
// The time counts from the call, by the server's clock. It is at least 100 ms, and on etcd whole seconds, at
// least two. The error matches [ErrInvalid] if d is not positive, or exceeds the backend's longest lease, which is
// at least 24 h by default. [Terms] do not apply.
//
// The hold ends like that of a dead process with the lease d, which can be later:
//   - On etcd, each election or restart begins the time anew.
//   - On a backend with the option ClockSkew, another provider's attempt may be refused for that much longer. Its
//     Acquire may wait for all of d, even long after the end.
//   - A server that grants nothing for a lease after a restart or an eviction refuses HoldFor for d.
//
// With the option Failover, HoldFor is granted only d after the end of a pause, so calls with the same d stay that
// far apart. An Acquire may get the lock right after the pause. HoldFor waits if its grant is at most two pauses away.
//
// HoldFor works wherever [Export] does. Elsewhere the error matches [errors.ErrUnsupported]; [Once] works on
// every backend, and for any period.
func HoldFor(ctx context.Context, lock Lock, d time.Duration) error {
	l, err := optional[FixedHolder](lock, "HoldFor")
	if err != nil {
		err = fmt.Errorf("%w; only a lock from NewLock can be held for a fixed time; otherwise use Once or a Job", err)
		return &Error{Op: "acquire", Name: lock.Name(), Err: err}
	}
	return l.HoldFor(ctx, d)
}

// A FixedHolder is a [Lock] that supports [HoldFor]. The locks of every backend implement it;
// some return [errors.ErrUnsupported].
type FixedHolder interface {
	// HoldFor is what the function [HoldFor] calls.
	HoldFor(ctx context.Context, d time.Duration) error
}

// Export transfers the hold of h to another process, which takes it over by [Import]. For
// example, a web request starts a task that a worker finishes, and nobody else gets the lock
// in between. Export returns the text that the other process needs.
//
// The hold ends in this process before Export returns, so the two processes never work at the
// same time: [Handle.Done] is closed, [Handle.Err] matches [ErrReleased], and a later
// [Handle.Release] does nothing. The lock stays held for one lease, counted from the call, and
// then becomes free unless the hold was imported. If the transfer may take longer, acquire the
// lock with a longer lease; see [WithTerms]. If this process cannot send the text, it can
// import the hold itself. The context that [Do] passes to its function ends with the hold, so
// send the text with another context.
//
// Anyone who has the text can take the lock ahead of its waiters, so keep the text as secret
// as a password until it has been used.
//
// After an error the hold has not been transferred, and is still held unless the error matches
// [ErrLost] or [ErrReleased]. The error matches [errors.ErrUnsupported] unless h is the hold
// of a Lock on a backend that supports transfers, which needs leases.
func Export(ctx context.Context, h Handle) (text string, err error) {
	x, err := optional[Exporter](h, "Export")
	if err != nil {
		return "", &Error{Op: "export", Name: h.Name(), Err: err}
	}
	return x.Export(ctx)
}

// Import takes over the hold that another process has ended by [Export]. lock must have the
// same name, on the same backend; otherwise the error matches [ErrInvalid].
//
// The new hold has a greater fencing token, so a resource rejects what the other process may
// still send. A text can be imported once. If it was used already, or its lease has expired,
// or an operator has broken the lock, the error matches [ErrLost]. After any other error the
// hold may be gone too: acquire the lock again if the work is still to be done.
func Import(ctx context.Context, lock Lock, text string) (Handle, error) {
	l, err := optional[Importer](lock, "Import")
	if err != nil {
		return nil, &Error{Op: "import", Name: lock.Name(), Err: err}
	}
	return l.Import(ctx, text)
}

// An Exporter is a [Handle] that supports [Export]. The handles of every backend implement it;
// some return [errors.ErrUnsupported].
type Exporter interface {
	// Export is what the function [Export] calls.
	Export(ctx context.Context) (text string, err error)
}

// An Importer is a [Lock] that supports [Import]. The locks of every backend implement it;
// some return [errors.ErrUnsupported].
type Importer interface {
	// Import is what the function [Import] calls.
	Import(ctx context.Context, text string) (Handle, error)
}

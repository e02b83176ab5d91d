// Package driver is the seam between core and a backend: what a backend must
// implement, and the one implementation of the core interfaces over it.
// Application code has no use for it.
//
// A backend makes one attempt ([Claimer]), one release ([Claim]), and says what
// else it can do by optional interfaces: queue ([Queuer]), tell when another
// attempt is worth making ([Waker]), renew leases ([Renewer]), tell of a loss
// ([Watched]). Everything else exists once, in [Engine]: argument checks, the
// line of local waiters, the rules of contexts, the wait loop and its backstop,
// the state of a hold, the lease clock, release-once, the give-back of unknown
// outcomes, error wrapping and events.
//
// The package grows by addition only: a new optional interface, a new field.
package driver

import (
	"context"
	"time"
)

// A Claimer attempts to take one object in one mode: a lock, a permit, or one
// side of a reader-writer lock. It should implement [Queuer] or [Waker] too;
// without either, a wait polls.
type Claimer interface {
	// Claim makes one attempt. It must not wait for another holder, and must
	// not retry. If the object is held elsewhere the error must match
	// core.ErrNotAcquired; a *core.HeldError says by whom. Any other error
	// reaches the user: it should match one of core's sentinels, usually
	// core.ErrUnavailable. It ends the acquire, unless [MayPass] marks it as one
	// that waiting may cure, and the acquire waits.
	//
	// Claim must return promptly when ctx ends. If it returns an error while the
	// outcome is not known (the reply was lost, or did not come in time) it must
	// see to it that the object becomes free: by [Engine.GiveBack], or by expiry.
	Claim(ctx context.Context) (Claim, error)
}

// A Keyed claimer takes an object that its provider may also reach by other names or
// kinds.
type Keyed interface {
	Claimer

	// Key returns a key for the object: two claimers of the provider have the
	// same key if and only if they take the same object. By it core.AcquireAll
	// knows that two locks are one. ok is false if the kind and the name are the
	// key.
	Key() (key string, ok bool)
}

// A Gated claimer takes permits of a semaphore that has a gate; see core.Gated. By it
// core.AcquireAll takes several permits at once.
type Gated interface {
	Claimer

	// Gate returns a claimer of the gate: a lock that belongs to this semaphore alone,
	// in all processes. No user can reach it by any name, which a name that is not
	// valid UTF-8 sees to. Inspect and List do not tell of it, and Break of the
	// semaphore ends its hold too, which does not count.
	Gate() Claimer
}

// A Queuer is a Claimer whose backend can wait for the object, in order.
type Queuer interface {
	Claimer

	// Wait returns when it owns the object, or when ctx ends. It is the whole
	// acquire: Claim is not called before it, unless Config.NeverBlocks is set.
	// If it finds the object held elsewhere, or the backend out of reach, and
	// begins to wait for that to change, it must call busy with the error that
	// Claim would return. It may call busy again when it knows more.
	//
	// The rules of Claim for ctx and for unknown outcomes hold for Wait too:
	// when it returns an error, it must leave behind no place in a queue and no
	// late grant, except one that is already being given back. An error that
	// matches core.ErrUnavailable says that the wait ended because of the
	// backend and not because of a holder. If [MayPass] marks it, Wait is called
	// again after a pause; a backend that can keep its place in the queue through an
	// outage does better to go on by itself.
	Wait(ctx context.Context, busy func(error)) (Claim, error)
}

// A Waker is a Claimer that knows when another attempt is worth making.
type Waker interface {
	Claimer

	// Wake begins to listen. The channel receives a value, without blocking the
	// sender, after each change that happens once Wake has returned. Several
	// changes may arrive as one value, and some may be missed: the wait loop
	// polls as a backstop. An error means that this backend has no events and
	// the wait loop only polls. stop ends the listening without waiting for
	// anything.
	Wake() (wake <-chan struct{}, stop func(), err error)
}

// A Sleeper is a Waker that has a quicker way to wait for a change than to
// receive from a channel, which needs another goroutine to run first.
type Sleeper interface {
	Waker

	// Sleep waits until the channel of Wake would receive a value, takes that
	// value and returns true. It returns false when ctx ends or d has passed. It
	// is called by the goroutine that called Wake, after Wake and before stop.
	Sleep(ctx context.Context, d time.Duration) bool
}

// A Claim is one successful attempt to take an object.
type Claim interface {
	// Token returns the fencing token, or 0 if there is none.
	Token() uint64

	// Release gives the object up. It must never touch a later claim, so it may
	// be called again after it failed. An error that matches core.ErrLost means
	// that the claim had already ended. Any other error means that the outcome
	// is not known, and the engine calls Release again, in the background.
	//
	// Release must return promptly when ctx ends.
	Release(ctx context.Context) error
}

// A Leased claim ends on the server unless it is renewed in time. Its provider
// must have a [Renewer].
type Leased interface {
	Claim

	// Lease returns the term of the lease and a time from which the client may
	// count it: at or before the moment at which the server began to count. For a
	// claim that a reply has granted, that is the time before the request was
	// sent, so that a delay can only shorten the hold as the client sees it, and
	// never lengthen it. A lease with a shorter term than that of a renewal is
	// renewed at once.
	Lease() (from time.Time, term time.Duration)
}

// A Watched claim tells when it is lost.
type Watched interface {
	Claim

	// Watch is called once, when the hold begins. When the claim ends without
	// Release, the backend must call lost with the cause, and at once if the
	// claim had already ended. lost may be called more than once, from any
	// goroutine, and also late: after a release it does nothing. The backend must
	// not call lost while it holds a mutex that Release needs.
	Watch(lost func(cause error))
}

// A Checked claim can be asked whether it still stands.
type Checked interface {
	Claim

	// Check returns nil, or why the claim has ended without Release. Handle.Err
	// calls it, so it must be cheap. It may wait, for a bounded time, only when it
	// cannot know otherwise, as after a pause of the process. It may be called at any
	// time, also during and after a release. Handle.Release does not call it,
	// because Release itself tells whether the claim had ended.
	Check() error
}

// A Successive claim can be passed on within the process, for
// Config.LocalHandoff.
type Successive interface {
	Claim

	// Succeed returns a new claim with a greater token that replaces this one,
	// without a round trip. It returns false if it has no such token in
	// reserve. After true, only the new claim will be released.
	Succeed() (Claim, bool)
}

// A Renewer prolongs leases.
type Renewer interface {
	// Renew prolongs the claims, all of which came from this provider, by their lease
	// from now: the provider's, or that of the [Termed] claimer that they came from. All
	// have the same. It returns one error for each claim: nil; or
	// one that matches core.ErrLost if the claim has ended; or another one if
	// the outcome is not known, and then the engine tries again until the
	// deadline. Renew must never re-create a claim that has ended. It must
	// return when ctx ends, with what it knows by then. It may be called again
	// while earlier calls are still running: up to four calls at a time for each
	// server of [Placed] claims, and up to four more for claims whose term is at
	// most half of the lease; and as many for each other lease that is in use.
	Renew(ctx context.Context, claims []Claim) []error
}

// A Termed claimer can take its object for another lease than that of its provider.
type Termed interface {
	Claimer

	// WithLease returns a claimer of the same object, and of the same abilities, whose
	// claims last for lease unless they are renewed, and which [Renewer] prolongs by as
	// much. It is at least [MinLease]. If the backend does not allow it, WithLease returns
	// an error that matches core.ErrInvalid, which every acquire then reports.
	WithLease(lease time.Duration) (Claimer, error)
}

// A Placed claim is kept by one of several servers of its provider.
type Placed interface {
	Leased

	// Server tells which server has the claim now, as far as is known: any comparable
	// value that differs from those of the other servers. Claims of different servers
	// are renewed in different calls, so that a silent server delays no renewal on
	// another one. Server is called before each renewal, so a claim may move. It must
	// be cheap, and must neither wait nor call the engine.
	Server() any
}

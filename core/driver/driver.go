// Package driver is the interface between core and a backend: what a backend must implement,
// and the one implementation of the core interfaces on top of that. Applications do not need
// it.
//
// A backend implements one attempt ([Claimer]) and one release ([Claim]), and declares what
// else it can do by optional interfaces: queue waiters ([Queuer]), signal when a retry is
// worthwhile ([Waker]), renew leases ([Renewer]), report a loss ([Watched]). Everything else
// is implemented once, in [Engine]: argument checks, the local queue of waiters, the handling
// of contexts, the wait loop with its fallback polling, the state of a hold, lease deadlines,
// idempotent release, the background release after an unknown outcome, error wrapping and
// events.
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
	// Claim makes one attempt. It must not wait for another holder, and must not retry. If the
	// object is held elsewhere the error must match core.ErrNotAcquired; a *core.HeldError
	// names the holder. Any other error reaches the user and should match one of core's
	// sentinels, usually core.ErrUnavailable. Such an error ends the acquire, unless [MayPass]
	// marks it as transient and the acquire waits.
	//
	// Claim must return promptly when ctx ends. If it returns an error while the outcome is
	// unknown (the reply was lost or timed out), it must make sure that the object becomes
	// free: by [Engine.GiveBack], or by expiry.
	Claim(ctx context.Context) (Claim, error)
}

// A Keyed claimer takes an object that its provider may also reach by other names or
// kinds.
type Keyed interface {
	Claimer

	// Key returns a key for the object: two claimers of the provider have the same key if and
	// only if they take the same object. core.AcquireAll uses the key to recognize that two
	// locks are one. ok is false if the kind and the name are the key.
	Key() (key string, ok bool)
}

// A Gated claimer takes permits of a semaphore that has a gate; see core.Gated.
// core.AcquireAll needs the gate to acquire several permits at once.
type Gated interface {
	Claimer

	// Gate returns a claimer of the gate: a lock that belongs to this semaphore alone, in all
	// processes. No lock name of a user may reach it; a name that is not valid UTF-8 ensures
	// that. Inspect and List do not report the gate. Break of the semaphore ends the hold on
	// the gate too, without counting it.
	Gate() Claimer
}

// A Queuer is a Claimer whose backend can wait for the object, in order.
type Queuer interface {
	Claimer

	// Wait returns when it owns the object, or when ctx ends. Wait is the whole acquire: Claim
	// is not called first, unless Config.NeverBlocks is set. When Wait starts to wait, because
	// the object is held elsewhere or the backend is unreachable, it must call busy with the
	// error that Claim would return. It may call busy again when it knows more.
	//
	// The rules of Claim for ctx and for unknown outcomes apply to Wait too: after an error it
	// must leave behind no place in a queue and no late grant, except one that is already
	// being released. An error that matches core.ErrUnavailable means that the wait ended
	// because of the backend and not because of a holder. If [MayPass] marks the error, Wait
	// is called again after a delay. A backend that can keep its place in the queue through an
	// outage should retry by itself instead.
	Wait(ctx context.Context, busy func(error)) (Claim, error)
}

// A Waker is a Claimer that knows when another attempt is worth making.
type Waker interface {
	Claimer

	// Wake starts to listen. The channel receives a value, without blocking the sender, after
	// each change that happens once Wake has returned. Several changes may arrive as one
	// value, and some may be missed: the wait loop also polls. An error means that this
	// backend has no events, and the wait loop only polls. stop ends the listening without
	// blocking.
	Wake() (wake <-chan struct{}, stop func(), err error)
}

// A Sleeper is a Waker that has a faster way to wait for a change than to receive from a
// channel, which needs another goroutine to run first.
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

	// Release frees the object. It must never affect a later claim, because it may be called
	// again after it failed. An error that matches core.ErrLost means that the claim had
	// already ended. Any other error means that the outcome is unknown, and the engine retries
	// in the background.
	//
	// Release must return promptly when ctx ends.
	Release(ctx context.Context) error
}

// A Leased claim ends on the server unless it is renewed in time. Its provider
// must have a [Renewer].
type Leased interface {
	Claim

	// Lease returns the duration of the lease and the time from which the client may count it,
	// which is at or before the moment at which the server began to count. For a claim that a
	// reply has granted, that is the time before the request was sent, so that a delay can
	// only shorten the hold as the client sees it. A lease that is shorter than a renewed one
	// is renewed within a few milliseconds, unless the hold has ended by then.
	Lease() (from time.Time, term time.Duration)
}

// A Watched claim reports its loss.
type Watched interface {
	Claim

	// Watch is called once, when the hold begins. When the claim ends without
	// Release, the backend must call lost with the cause, and at once if the
	// claim had already ended. lost may be called more than once, from any
	// goroutine, and also late: after a release it does nothing. The backend must
	// not call lost while it holds a mutex that Release needs.
	Watch(lost func(cause error))
}

// A Lingering claim may stay at the server for a while after its loss, so that its holder has time to stop.
type Lingering interface {
	Watched

	// HolderStopped says that the program no longer works under a claim that is lost, or was reported as lost. Release
	// does not say that, because the engine calls it as soon as it knows of a loss. HolderStopped must not block.
	// It may be called more than once, or never if the program does not release its handle.
	HolderStopped()
}

// A Checked claim can be asked whether it is still held.
type Checked interface {
	Claim

	// Check returns nil, or why the claim has ended without Release. Handle.Err calls it, so
	// it must be cheap. Check may block, for a limited time, only when it cannot know
	// otherwise, as after a pause of the process. It may be called at any time, also during
	// and after a release. Handle.Release does not call it, because Release itself reports
	// whether the claim had ended.
	Check() error
}

// A Successive claim is a [Chained] one that needs no request, for Config.LocalHandoff.
type Successive interface {
	Claim

	// Succeed returns a new claim with a greater token that replaces this one,
	// without a round trip. It returns false if it has no such token in
	// reserve. After true, only the new claim will be released.
	Succeed() (Claim, bool)
}

// A Renewer extends leases.
type Renewer interface {
	// Renew extends the claims, which all came from this provider, by their lease duration
	// from now: the provider's, or that of the [Termed] claimer that made them. All claims of
	// one call have the same duration. Renew returns one error for each claim: nil; an error
	// that matches core.ErrLost if the claim has ended; or another error if the outcome is
	// unknown, and then the engine retries until the lease expires. Renew must never re-create
	// a claim that has ended. When ctx ends, Renew must return with the results that it has.
	//
	// Calls may overlap: up to four for each server of [Placed] claims, up to four more for
	// claims that were granted for at most half of the lease duration, and as many again for
	// each other lease duration in use.
	Renew(ctx context.Context, claims []Claim) []error
}

// A Termed claimer can take its object with another lease duration than its provider's.
type Termed interface {
	Claimer

	// WithLease returns a claimer of the same object, with the same optional interfaces, whose
	// claims last for lease and are extended by that much. lease is at least [MinLease]. If
	// the backend does not allow the duration, WithLease returns an error that matches
	// core.ErrInvalid, which every acquire then reports.
	WithLease(lease time.Duration) (Claimer, error)
}

// A Placed claim is kept by one of several servers of its provider.
type Placed interface {
	Leased

	// Server returns the server that has the claim now, as far as is known: any comparable
	// value that differs from those of the other servers. Claims on different servers are
	// renewed in different calls, so that an unresponsive server delays no renewal on another
	// server. Server is called before each renewal, so a claim may move. It must be cheap, and
	// must neither block nor call the engine.
	Server() any
}

// A PlaceKeeper is a [Queuer] that keeps a place at the server for the acquires of [Engine.LastQueued].
type PlaceKeeper interface {
	// GaveUp is called before an acquire that was in the local queue returns an error. That acquire may never have
	// called Wait. GaveUp must not wait for a reply.
	GaveUp()
}

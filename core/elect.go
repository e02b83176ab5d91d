package core

import "context"

// Elect runs fn while this process is the leader, that is, while it holds lock. Elect
// campaigns by waiting for the lock. If leadership is lost, Elect waits for fn to return and
// campaigns again.
//
// When leadership is lost, the context passed to fn is cancelled with a cause that matches
// [ErrLost], and fn must return. Elect does not campaign until then, so two calls of fn never
// overlap in this process. Use the fencing token, which [Leading] gives, to reject what fn
// writes after the loss.
//
// If fn returns while this process leads, Elect returns the error of fn or of the release. If
// leadership had been lost by then, the loss may be why fn returned, so Elect campaigns again,
// even if only the release detects the loss. If ctx ends while this process does not lead, the
// error matches ctx.Err(). If ctx ends while it leads, fn's context is cancelled, and fn
// decides what Elect returns.
//
// Elect also returns for an invalid name, a closed provider, and a mistake such as a wrong password
// before it has reached the backend. Once Elect has led or has found another leader, it waits a
// mistake out; see [IsMistake]. While the backend is unavailable for any other reason, Elect retries,
// with delays that grow from 0.1 to 5 seconds. Without an [Observer], Elect logs a mistake at once,
// an outage after a minute, and the recovery.
//
// Elect leaves the [Value] of the lock alone. An [Election] uses it to tell others who leads, and
// reports no leader while one that uses Elect leads.
func Elect(ctx context.Context, lock Lock, fn func(ctx context.Context) error) error {
	return (&Election{lock: lock, keepValue: true}).Run(ctx, fn)
}

type leadingKey struct{}

// Leading returns the leader's handle from the context that [Elect] passed to its function, or
// nil.
func Leading(ctx context.Context) Handle {
	h, _ := ctx.Value(leadingKey{}).(Handle)
	return h
}

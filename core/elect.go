package core

import "context"

// Elect runs fn while this process leads: while it holds lock. It campaigns by
// waiting for the lock; if leadership is lost it waits for fn to return and
// campaigns again.
//
// The context passed to fn is cancelled, with a cause that matches [ErrLost],
// when leadership is lost. fn must then return: until it does, Elect does not
// campaign, so two calls of fn never overlap in this process. What fn still
// writes after the loss must be refused by a fencing token; [Leading] gives it.
//
// Elect returns when fn returns while this process leads, with the error of fn or of
// the release. If leadership had been lost by then, fn may have returned because of
// that, and Elect campaigns again, also if only the release finds out. If ctx ends while
// this process does not lead, the error matches ctx.Err(); if it leads, fn is told by its
// context, and decides what Elect returns. And Elect returns when campaigning fails
// for a reason that waiting cannot cure: an invalid name, a closed provider, or an
// [ErrUnavailable] that somebody must fix first, such as a wrong password or a missing
// permission. While the backend is unavailable for any other reason Elect tries again,
// after pauses that grow from a tenth of a second to five seconds.
//
// An [Election] does the same, and can be asked who leads. Its leaders write a [Word] that
// begins with "2 ", and Elect clears such a value before it calls fn, because that leader is
// gone. A value of your own on this lock must begin differently.
func Elect(ctx context.Context, lock Lock, fn func(ctx context.Context) error) error {
	return NewElection(lock, "").Run(ctx, fn)
}

type leadingKey struct{}

// Leading returns the handle under which [Elect] runs the function that was
// given ctx, or nil.
func Leading(ctx context.Context) Handle {
	h, _ := ctx.Value(leadingKey{}).(Handle)
	return h
}

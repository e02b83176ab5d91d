package core

import "context"

// A Handle is one hold on a lock. It ends when it is released or, if the
// backend can no longer vouch for it, when it is lost.
//
// All methods may be called by several goroutines at once.
//
// If a program drops a handle without calling Release, the lock is released
// when the garbage collector finds the handle, and the observer is told
// ([EventAbandoned]). This limits the damage of a bug; it is not a way to
// release. It does not work inside a testing/synctest bubble, because the
// runtime calls cleanups outside of it.
type Handle interface {
	// Name returns the name of the lock that is held.
	Name() string

	// Token returns the fencing token of this hold. Tokens grow strictly, per
	// name and primitive, over all holders in all processes. It is 0 if the
	// backend can give none.
	Token() uint64

	// Done returns a channel that is closed when the hold ends. If the hold
	// rests on a lease, the channel is closed before another party can be
	// granted the lock.
	Done() <-chan struct{}

	// Err returns nil while the lock is held. Afterwards it says why the hold
	// ended: [ErrReleased], or an error that matches [ErrLost]. It looks at the
	// clock itself, so after a pause of the process it is right even before
	// Done has been closed. A backend with sessions may have to ask its server then.
	Err() error

	// Release ends the hold. Done is closed before the backend is asked.
	//
	// The release is carried out even if ctx ends. If ctx is done before the
	// call, Release takes as long as the backend needs, within the provider's
	// release timeout, so deferring h.Release(ctx) is always right. If ctx ends
	// during the call, Release returns an error that matches ctx.Err() and the
	// release goes on in the background.
	//
	// If the hold had been lost, the error matches [ErrLost]. Any other error
	// means that the backend did not confirm the release; the lock then becomes
	// free in the background, or when its lease or session ends. Later calls
	// return the result of the first one and never touch a later hold.
	Release(ctx context.Context) error
}

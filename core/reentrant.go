package core

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/distlock/distlock-go/core/internal/onend"
)

// Reentrant returns lock for code whose caller may already hold it. Reentrancy follows the context, and not the
// goroutine: goroutines that share a context with the hold do not exclude each other.
//
//	account := core.Reentrant(p.NewLock("account:7"))
//	err := core.Do(ctx, account, func(ctx context.Context) error {
//		return core.Do(ctx, account, addInterest) // This does not wait for itself.
//	})
//
// If the context of an acquire has a hold of lock, as [HandleOf] finds it, the acquire succeeds at once and without
// a request. Its handle has the same fencing token, and its release leaves the outer hold alone. The handle is lost
// when the outer hold ends, also by a release, so [Do] reports nested work that has outlived its caller. [Export] needs
// the outer handle.
//
// If the context's hold has been lost, the acquire fails with [ErrLost] and does not take the lock anew, because what
// the caller has read may be out of date. If that hold has been released, or there is none, the acquire is an ordinary one.
//
// A reader may nest in a writer. A writer that nests in a reader would wait for itself, and fails with [ErrDeadlock].
// A nested acquire of a semaphore shares the caller's permits, and is an ordinary one if it needs more than the caller has.
//
// The outer lock need not be reentrant itself, but must be of the same provider. After a plain Acquire, put the hold
// into a context by [WithHandle]. A nested [AcquireAll] cannot order the lock that the caller already has, so two such
// callers can deadlock; let the outer call take all locks.
func Reentrant(lock Lock) Lock { return reentrantLock{lock} }

type reentrantLock struct{ Lock }

func (r reentrantLock) Acquire(ctx context.Context) (Handle, error) {
	return r.acquire(ctx, r.Lock.Acquire)
}

func (r reentrantLock) TryAcquire(ctx context.Context) (Handle, error) {
	return r.acquire(ctx, r.Lock.TryAcquire)
}

// Unwrap returns the lock that is not reentrant.
func (r reentrantLock) Unwrap() Lock { return r.Lock }

// Identity implements [Identified].
func (r reentrantLock) Identity() Identity { return identityOf(r.Lock, "", r.Name()) }

// WithTerms implements [Termed]. The terms apply only if the acquire is not nested.
func (r reentrantLock) WithTerms(t Terms) Lock { return reentrantLock{WithTerms(r.Lock, t)} }

// acquire nests in the context's hold, or calls take if there is none. A nested handle is valid only while the outer
// one is, so it excludes whatever that excludes.
func (r reentrantLock) acquire(ctx context.Context, take func(context.Context) (Handle, error)) (Handle, error) {
	fail := func(err error) (Handle, error) { return nil, &Error{Op: "acquire", Name: r.Name(), Err: err} }
	identified, err := optional[Identified](r.Lock, "Identity")
	if err != nil {
		return fail(err)
	}
	outer := outermost(HandleOf(ctx, r.Lock))
	onlyReads := false
	if outer == nil || errors.Is(outer.Err(), ErrReleased) {
		outer = outermost(sharedHoldOf(ctx, identified.Identity()))
		onlyReads = outer != nil
	}
	if outer == nil {
		return take(ctx)
	}
	switch ended := outer.Err(); {
	case errors.Is(ended, ErrReleased):
		return take(ctx)
	case ended != nil: // Only the text of the cause is kept, so that nobody takes the loss for an outage and retries.
		return fail(fmt.Errorf("the caller's hold is %w (%s)", ErrLost, withoutName(ended).Error()))
	case onlyReads:
		return fail(fmt.Errorf("%w: the caller holds the lock for reading, and a reader cannot become a writer; acquire it for writing first", ErrDeadlock))
	case ctx.Err() != nil:
		return fail(ctx.Err())
	}
	return newNestedHandle(outer), nil
}

// outermost returns the hold in which h nests, or else h, which may be nil. Work may go on after the nested call that
// began it, as long as the lock is held.
func outermost(h Handle) Handle {
	if nested, ok := unwrapTo[*nestedHandle](h); ok {
		return nested.outer
	}
	return h
}

// sharedHoldOf returns the innermost hold that ctx has as a reader of an object, or nil.
func sharedHoldOf(ctx context.Context, id Identity) Handle {
	const mayShare = true
	for h := range innermostHold(ctx).AllHandles {
		if isHoldOf(h, id, mayShare) && !isHoldOf(h, id, !mayShare) {
			return h
		}
	}
	return nil
}

// A nestedHandle is a use of an outer hold.
type nestedHandle struct {
	outer   Handle
	name    string
	done    chan struct{}
	unwatch func() // stops watching the outer hold

	mu       sync.Mutex
	ended    error // why, or nil
	afterEnd onend.List
}

func newNestedHandle(outer Handle) *nestedHandle {
	n := &nestedHandle{outer: outer, name: outer.Name(), done: make(chan struct{})}
	// Nested work must be cancelled before the server hears of the outer release, and so can grant the lock to another.
	if notifier, ok := outer.(endNotifier); ok {
		n.unwatch = notifier.AfterEnd(n.endWithOuter)
		return n
	}
	watched, cancel := withHandle(context.Background(), outer)
	context.AfterFunc(watched, func() { _ = n.Err() })
	n.unwatch = cancel
	return n
}

// endWithOuter ends the handle because the outer hold has ended with cause. For nested work even a release is a loss.
func (n *nestedHandle) endWithOuter(cause error) {
	if errors.Is(cause, ErrReleased) {
		cause = &Error{Op: "hold", Name: n.name, Err: fmt.Errorf("%w: the outer hold was released during the nested one", ErrLost)}
	}
	n.end(cause)
}

// end ends the handle, unless it has ended already.
func (n *nestedHandle) end(cause error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ended == nil {
		n.ended = cause
		close(n.done)
		n.afterEnd.Run(cause)
	}
}

func (n *nestedHandle) Name() string          { return n.name }
func (n *nestedHandle) Token() uint64         { return n.outer.Token() }
func (n *nestedHandle) Done() <-chan struct{} { return n.done }

// Unwrap returns the outer handle, by which fences and [HandleOf] find the hold.
func (n *nestedHandle) Unwrap() Handle { return n.outer }

// AfterEnd implements endNotifier.
func (n *nestedHandle) AfterEnd(f func(error)) (stop func()) {
	return n.afterEnd.Add(&n.mu, &n.ended, f)
}

func (n *nestedHandle) Err() error {
	if err := n.outer.Err(); err != nil {
		n.endWithOuter(err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.ended
}

func (n *nestedHandle) Release(context.Context) error {
	_ = n.Err() // A loss that has not been noticed yet comes first.
	n.end(ErrReleased)
	n.unwatch()
	if err := n.Err(); errors.Is(err, ErrLost) {
		return err
	}
	return nil
}

// WriteWord implements [WordWriter].
func (n *nestedHandle) WriteWord(ctx context.Context, text string) error {
	if err := n.Err(); err != nil {
		return err
	}
	return WriteValue(ctx, n.outer, text)
}

// Export implements [Exporter]. It refuses, because the transfer would end the caller's hold.
func (n *nestedHandle) Export(context.Context) (string, error) {
	return "", &Error{Op: "export", Name: n.Name(), Err: fmt.Errorf("%w: the hold is nested; export the outer handle", errors.ErrUnsupported)}
}

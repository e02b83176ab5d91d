package waiting

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A sharedWait is this process's place in the server's queue for one object. It belongs to no
// single caller: when the first caller of the local queue gives up, the next one takes over the
// place. Only readers wait together.
type sharedWait struct {
	object *holds.Object
	ctx    context.Context // is cancelled, under mu, when the wait ends and takes no more callers
	end    func()
	gone   chan struct{} // closed when the wait has left nothing at the server

	// reported says that the first caller needs no notice from the server that the wait has begun.
	// The wait then counts as queued as soon as its statement is sent.
	reported bool

	sender sender

	mu      sync.Mutex
	callers []caller
	linger  *time.Timer   // ends the wait after its last caller has left; or nil
	queued  chan struct{} // closed while the wait is in the server's queue, or cannot get there
	lastErr error         // why the wait is not at the server at present
	changed chan struct{} // closed when lastErr is set or cleared; or nil
	since   time.Time     // when the wait got its session; zero if it has none or is giving it up
	yield   func()        // makes the wait give up its session
}

// A caller is one acquire.
type caller struct {
	result   chan result // receives once
	deadline time.Time   // or zero
}

func newCaller(ctx context.Context) caller {
	deadline, _ := ctx.Deadline()
	return caller{make(chan result, 1), deadline}
}

type result struct {
	claim driver.Claim
	err   error
}

// lingerTime is how long a wait without callers keeps its place at the server for the next caller of
// the local queue, which arrives within microseconds.
const lingerTime = 2 * time.Millisecond

func newSharedWait(o *holds.Object) *sharedWait {
	w := &sharedWait{object: o, gone: make(chan struct{}), queued: make(chan struct{})}
	w.ctx, w.end = context.WithCancel(context.Background())
	return w
}

// serves reports whether a caller for o could join the wait, which has the same key.
func (w *sharedWait) serves(o *holds.Object) bool {
	return w.object.Take == o.Take && w.object.Limit == o.Limit && w.ctx.Err() == nil
}

// join adds a caller, unless the wait has ended. The channel is closed when the wait is in the
// server's queue, or is known to be without a server.
func (w *sharedWait) join(c caller) (queued <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() != nil {
		return nil
	}
	w.callers = append(w.callers, c)
	return w.queued
}

// leave removes a caller, and reports whether it was still waiting. If no other acquire of this process needs
// the wait, it is withdrawn before leave returns.
func (w *sharedWait) leave(c caller) bool {
	w.sender.Lock()
	defer w.sender.Unlock()
	// Another acquire may be next in this process's local queue. That is read under the lock, so that if the other
	// acquire gives up too, it finds c gone and ends the wait; see Queue.GaveUp.
	_, hasSuccessor := w.object.LastQueued()
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.Index(w.callers, c)
	if i < 0 {
		return false
	}
	w.callers = slices.Delete(w.callers, i, i+1)
	if hasSuccessor {
		w.keepPlaceBriefly()
	} else {
		w.withdrawIfEmpty()
	}
	return true
}

// keepPlaceBriefly ends the wait after lingerTime, unless it has a caller by then. mu is held.
func (w *sharedWait) keepPlaceBriefly() {
	if w.linger == nil {
		w.linger = time.AfterFunc(lingerTime, func() { w.endIfEmpty() })
		return
	}
	w.linger.Reset(lingerTime)
}

// endIfEmpty ends the wait if it has no callers, and reports whether it has ended.
func (w *sharedWait) endIfEmpty() bool {
	w.sender.Lock()
	defer w.sender.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.withdrawIfEmpty()
	return w.ctx.Err() != nil
}

// withdrawIfEmpty is endIfEmpty for a caller that holds both locks.
func (w *sharedWait) withdrawIfEmpty() {
	if len(w.callers) == 0 {
		w.sender.withdraw()
		w.end()
	}
}

// neededFor returns the time until the last deadline of the callers, but at most limit. The local queue counts
// too: in a busy process the first caller is always about to time out, and the wait would keep losing its place.
func (w *sharedWait) neededFor(limit time.Duration) (needed time.Duration) {
	include := func(deadline time.Time) {
		if deadline.IsZero() { // This caller has no deadline.
			needed = limit
		} else {
			needed = max(needed, min(limit, time.Until(deadline)))
		}
	}
	if deadline, ok := w.object.LastQueued(); ok {
		include(deadline)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.callers {
		include(c.deadline)
	}
	return needed
}

// limitPause is driver.LimitPause for all callers.
func (w *sharedWait) limitPause(pause time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.callers {
		pause = driver.LimitPause(pause, c.deadline, 0)
	}
	return pause
}

func (w *sharedWait) callerCount() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.callers)
}

// fail returns an error to all callers, and ends the wait.
func (w *sharedWait) fail(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.end()
	for _, c := range w.callers {
		c.result <- result{err: err}
	}
	w.callers = nil
}

// deliver gives a claim to the first caller, and reports whether there was one.
func (w *sharedWait) deliver(claim driver.Claim) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.callers) == 0 {
		return false
	}
	w.resetQueued()
	w.callers[0].result <- result{claim: claim}
	w.callers = w.callers[1:]
	return true
}

// markQueued records that the wait is in the server's queue.
func (w *sharedWait) markQueued() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.signalQueued()
}

// signalQueued tells present and later callers that they count as waiting. mu is held.
func (w *sharedWait) signalQueued() {
	if !w.isQueued() {
		close(w.queued)
	}
}

// resetQueued records that the wait has lost its place in the server's queue, by a grant or with its session.
// Callers that join later must wait for the next place. mu is held.
func (w *sharedWait) resetQueued() {
	if w.isQueued() {
		w.queued = make(chan struct{})
	}
}

func (w *sharedWait) isQueued() bool {
	select {
	case <-w.queued:
		return true
	default:
		return false
	}
}

// setError records why the wait is not at the server.
func (w *sharedWait) setError(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.setLastErr(err)
	w.signalQueued()
}

// setLastErr stores err, and wakes the callers if an outage has begun, ended or changed its cause. mu is held.
func (w *sharedWait) setLastErr(err error) {
	if w.changed != nil && !driver.SameReason(w.lastErr, err) {
		close(w.changed)
		w.changed = nil
	}
	w.lastErr = err
}

// outageChanged returns a channel that is closed when setLastErr next wakes the callers.
func (w *sharedWait) outageChanged() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.changed == nil {
		w.changed = make(chan struct{})
	}
	return w.changed
}

// outageOr returns why the wait is not at the server, or else err.
func (w *sharedWait) outageOr(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lastErr != nil {
		return session.Unavailable(w.lastErr)
	}
	return err
}

// gotSession records that the wait has got a session, which ends any outage. yield makes it give that session up.
func (w *sharedWait) gotSession(yield func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.yield = yield
	w.resetQueued()
	w.since = time.Now()
	w.setLastErr(nil)
}

// leftSession records that the wait has no session.
func (w *sharedWait) leftSession() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = time.Time{}
	w.yield = nil
	w.resetQueued()
}

// sessionAge returns how long the wait has had its session, or 0 if it has none to give up.
func (w *sharedWait) sessionAge() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.since.IsZero() {
		return 0
	}
	return max(1, time.Since(w.since))
}

// yieldSession makes the wait give up its session. Its callers go on by polling.
func (w *sharedWait) yieldSession() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = time.Time{}
	if w.yield != nil {
		w.yield()
	}
}

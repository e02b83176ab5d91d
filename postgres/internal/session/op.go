package session

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
)

// An Op is one operation of one caller on a session. Simple ops have an opcode, and all that are
// pending are sent as one statement. The others have a statement of their own.
type Op struct {
	Code      Opcode
	Reply     int32 // part of the result
	Key       Key
	SecondKey int64           // the key of the turnstile, or of the notify flag
	*request                  // nil for a simple op
	Handler   Handler         // or nil
	Ctx       context.Context // the caller's, for the tracer, until the op has finished; or nil

	alone   bool // it must not share a transaction, because it blocks or may fail
	isUndo  bool // it undoes another op, and is batched only with other undos
	Lazy    bool // it may be delayed, to share a round trip with others
	Relock  bool // of an OpUnlock: try to lock the key again; cleared if it shares its statement
	Sent    bool // guarded by the session's lock
	Retried bool // it was undone and sent again
	NoRetry bool // if it fails it must not be sent again; set by Handler.Undo

	// When the op has its result, finished is set, and then Done is closed.
	finished atomic.Bool
	Done     chan struct{}

	Token uint64 // part of the result
	Err   error  // part of the result
}

// A request is the statement of an op that is not simple, and what the statement returns.
type request struct {
	stmt      statement
	args      [][]byte      // as text
	prelude   string        // a DO block that runs before stmt, or instead of it
	setter    statement     // runs before the prelude, and passes it the settings
	settings  [][]byte      // the arguments of the setter, as text
	permits   int           // how many stmtPermits asks for
	extraTime time.Duration // how long the op may take beyond the ping timeout
	Queued    chan struct{} // of an op that may wait: receives when the server begins to wait
	Numbers   []int64       // the result of a statement that returns an array
	Value     core.Value    // the result of ReadValue
}

// A Handler keeps the state of the layer above in step with an op.
type Handler interface {
	// Undo returns the ops that make sure that o has left nothing behind, after an error that
	// does not say how far o got. If no ops can do that, ok is false and the session ends.
	Undo(o *Op) (ops []*Op, ok bool)

	// Record is called with the session's lock held, as soon as o has its result.
	Record(o *Op)

	// Finish is called next, without the lock, before the callers that wait for o are woken.
	Finish(o *Op)
}

// Hooks is a Handler made of functions, each of which may be nil.
type Hooks struct {
	OnUndo   func() (ops []*Op, ok bool)
	OnFinish func()
}

// Undo implements Handler.
func (h Hooks) Undo(*Op) ([]*Op, bool) {
	if h.OnUndo == nil {
		return nil, true
	}
	return h.OnUndo()
}

// Record implements Handler.
func (h Hooks) Record(*Op) {}

// Finish implements Handler.
func (h Hooks) Finish(*Op) {
	if h.OnFinish != nil {
		h.OnFinish()
	}
}

// Simple returns a simple op.
func Simple(code Opcode, key Key) *Op {
	o := &Op{Done: make(chan struct{})}
	o.set(code, key, 0)
	return o
}

// Init makes o a simple op whose caller will wait with ctx. o is new, or it has finished and
// nobody needs its result any more.
func (o *Op) Init(ctx context.Context, code Opcode, key Key, secondKey int64, h Handler) {
	o.set(code, key, secondKey)
	o.alone = false
	o.Lazy = false
	o.Relock = false
	o.Sent = false
	o.Retried = false
	o.NoRetry = false
	o.Handler = h
	o.Ctx = ctx
	o.Reply = 0
	o.Token = 0
	o.Err = nil
	o.finished.Store(false)
	o.Done = make(chan struct{})
}

func (o *Op) set(code Opcode, key Key, secondKey int64) {
	if key.Pair {
		code += opPair
	}
	o.Code = code
	o.Key = key
	o.SecondKey = secondKey
}

// OnUndo returns o with a function that returns its undo; see [Handler]. Like the next three
// methods, it is for an op whose handler is nil or a Hooks.
func (o *Op) OnUndo(undo func() ([]*Op, bool)) *Op {
	h, _ := o.Handler.(Hooks)
	h.OnUndo = undo
	o.Handler = h
	return o
}

// Must returns o, whose failure now ends the session.
func (o *Op) Must() *Op { return o.OnUndo(func() ([]*Op, bool) { return nil, false }) }

// DropOnUndo returns o, which takes its key shared, with an undo that unlocks only that key. The
// session may hold anything else by the time of the undo.
func (o *Op) DropOnUndo() *Op {
	return o.OnUndo(func() ([]*Op, bool) { return []*Op{Drop(o.Key, Shared)}, true })
}

// Then returns o, and has next called when o has its result, before its callers are woken.
func (o *Op) Then(next func()) *Op {
	before, _ := o.Handler.(Hooks)
	o.Handler = Hooks{OnUndo: before.OnUndo, OnFinish: func() { before.Finish(o); next() }}
	return o
}

// isolated returns o, which must not share a transaction.
func (o *Op) isolated() *Op {
	o.alone = true
	return o
}

// prepareRetry makes o, whose batch has failed and was undone, ready to be sent again in a batch of its own. It
// clears the first reply, because the second may not overwrite all of it.
func (o *Op) prepareRetry() {
	if o.Releases() {
		// The undo has already unlocked the key, but the NOTIFY for waiters was rolled back, so send only that.
		// The new opcode keeps the offset that marks a key as a pair of int4.
		pairOffset := o.Code - o.action()
		o.Code = opNotify + pairOffset
	}
	o.alone = true
	o.Relock = false
	o.Sent = false
	o.Retried = true
	o.Reply = replyBusy
	o.Token = 0
	if !o.isSimple() {
		o.Numbers = nil
	}
}

func (o *Op) isSimple() bool { return o.request == nil }

// action returns the opcode without the offset for keys that are pairs.
func (o *Op) action() Opcode { return o.Code % opPair }

// uses reports whether o has that statement of its own.
func (o *Op) uses(stmt statement) bool { return !o.isSimple() && o.stmt == stmt }

// Releases reports whether o releases a lock that is held.
func (o *Op) Releases() bool {
	code := o.action()
	return code == OpUnlock || code == OpUnlockRead || code == opNotify
}

// PassesTurnstile reports whether o is an attempt at a reader-writer lock.
func (o *Op) PassesTurnstile() bool { return o.action() == OpRead || o.action() == OpWrite }

// acquires reports whether o is an attempt at a lock or a permit.
func (o *Op) acquires() bool {
	switch o.action() {
	case OpLock, OpShare, OpRead, OpWrite:
		return true
	default:
		return o.uses(stmtPermits)
	}
}

// signalQueued tells the caller of an op that the server has begun to wait for its lock.
func (o *Op) signalQueued() {
	if o.isSimple() {
		return
	}
	select {
	case o.Queued <- struct{}{}:
	default:
	}
}

// Finished reports whether o has its result.
func (o *Op) Finished() bool { return o.finished.Load() }

// Granted reports whether o, which has its result, has taken its lock.
func (o *Op) Granted() bool { return o.Err == nil && o.Reply == ReplyTaken }

// Wait waits until o has finished, or returns ctx.Err() or ErrInterrupted.
func (o *Op) Wait(ctx context.Context, interrupt <-chan struct{}) error {
	select {
	case <-o.Done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-interrupt:
		return ErrInterrupted
	}
}

// record is the first half of finishing ops: it stores their result. The session's lock is held.
func record(err error, ops []*Op) {
	for _, o := range ops {
		o.Err = err
		o.Ctx = nil //nolint:fatcontext // This drops a context, and derives none.
		if o.Handler != nil {
			o.Handler.Record(o)
		}
	}
}

// deliver is the second half: it wakes the callers. The session's lock is not held.
func deliver(ops []*Op) {
	for _, o := range ops {
		if o.Handler != nil {
			o.Handler.Finish(o)
		}
		done := o.Done // Once finished is set, a caller may see it and reuse o.
		o.finished.Store(true)
		close(done)
	}
}

package waiting

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A waitState is the state of a sessionWait.
//
//	lock:                atLock -> granted, or after a slice -> checkingQueue -> atLock or queueFull
//	reader-writer lock:  atGate -> behindTurnstile -> granted
//	semaphore:           atGate -> behindGate -> granted, or -> atGate of its own limit
//
// Each step that waits may also repeat, begin again, or end in stopped or sessionLost.
type waitState int

const (
	checkingQueue   waitState = iota // counts the waiters of a plain lock; see Options.MaxQueue
	atLock                           // waits for a plain lock
	atGate                           // waits for the turnstile or the gate
	behindTurnstile                  // holds the turnstile, and waits for the reader-writer lock
	behindGate                       // holds the gate, and polls for a slot

	granted     // the session holds the lock, or sessionWait.permit is set
	queueFull   // enough other processes wait; the session holds nothing
	stopped     // the wait has ended, and any callers have an error; the session holds nothing
	sessionLost // the session has ended or is stale, and the wait needs another
)

// ErrNoSession is the result of a wait that cannot get a session.
var ErrNoSession = errors.New("all connections to wait on are in use")

// errYielded is ErrNoSession for a wait that has given up its session to another one.
var errYielded = fmt.Errorf("%w: others wait there in turn", ErrNoSession)

// A sessionWait is the part of a sharedWait that runs on one session.
type sessionWait struct {
	*holds.Object
	wait     *sharedWait
	session  *holds.LockSession
	ctx      context.Context // ends with the wait, or when the wait must give up the session
	maxQueue int
	holder   int64 // the server process that last held the lock, or 0; see checkQueue

	expires   time.Time // when the slice of the last statement ends
	shortened bool      // a deadline has shortened that slice
	outlived  bool      // the statement has timed out at one caller's deadline while other callers were still waiting

	gateLimit int         // whose gate the wait uses; 0 is the main gate
	key       session.Key // that was granted
	token     uint64
	permit    *holds.Claim // that was granted on another session, in place of key and token; or nil
}

// firstState returns the state of a session that holds nothing.
func (w *sessionWait) firstState() waitState {
	if w.Take == session.OpLock {
		return atLock
	}
	return atGate
}

// run steps from a state to a final one.
func (w *sessionWait) run(state waitState) waitState {
	k, reads := w.Keys, w.Take == session.OpRead
	for state < granted {
		switch {
		case w.ctx.Err() != nil:
			state = w.stop(errYielded) // If the wait has ended, it has no callers.
		case state == checkingQueue:
			state = w.checkQueue()
		case state == atLock:
			state = w.block(session.WaitLock(k.Data, w.slice(), !w.wait.reported).OnUndo(undoEverything), granted, checkingQueue)
		case state == atGate && w.Take == 0:
			state = w.block(session.WaitGate(k.LimitGate(w.gateLimit), false, w.slice()).OnUndo(undoEverything), behindGate, atGate)
		case state == atGate:
			state = w.block(session.WaitGate(session.Int64Key(k.Gate), reads, w.slice()).OnUndo(undoEverything), behindTurnstile, atGate)
		case state == behindTurnstile:
			state = w.waitBehindTurnstile(reads)
		case state == behindGate:
			state = w.pollForSlot()
		}
	}
	return state
}

// slice returns how long the next statement waits. It varies, so that waits do not all end together. It ends
// with the callers' deadline, so the server grants nothing later even if this process is frozen by then.
//
// The end of a statement costs the place in the server's queue. A process whose callers keep arriving would never
// reach the front if their timeouts are shorter than the queue. So it loses its place to a deadline only once, and
// then relies on the withdrawal; see sender.
func (w *sessionWait) slice() time.Duration {
	d := w.Pool.WaitSlice
	whole := max(time.Millisecond, d-d/8+rand.N(d/4+1))
	needed := w.wait.neededFor(whole)
	if w.shortened && time.Now().After(w.expires) && needed > lingerTime {
		w.outlived = true
	}
	w.shortened = needed < whole && !w.outlived
	if !w.shortened {
		w.expires = time.Now().Add(whole)
		return whole
	}
	w.expires = time.Now().Add(needed)
	return needed + time.Millisecond // The server takes whole milliseconds, and 0 would be no limit.
}

func (w *sessionWait) send(ops ...*session.Op) { w.wait.sender.send(w.session, ops...) }

// cancel ends an op that waits at the server. An op that is timing out anyway gets a moment for that, because a
// cancel request costs a connection, and is an error in the server's log if it arrives just after the slice.
func (w *sessionWait) cancel(o *session.Op) {
	const moment = 100 * time.Millisecond
	if time.Until(w.expires) < lingerTime {
		select {
		case <-o.Done:
		case <-time.After(moment):
		}
	}
	w.session.Cancel(o)
}

// block runs an op that waits at the server, and cancels it when w.ctx ends. It returns onGrant,
// onTimeout at the end of the slice, or the state after an error.
func (w *sessionWait) block(o *session.Op, onGrant, onTimeout waitState) waitState {
	w.send(o)
	if w.wait.reported || onTimeout == behindTurnstile { // The turnstile already keeps later waiters out.
		w.wait.markQueued()
	}
	for !o.Finished() {
		select {
		case <-o.Done:
		case <-o.Queued:
			w.wait.markQueued()
		case <-w.ctx.Done():
			w.cancel(o)
		}
	}
	switch {
	case o.Granted():
		w.key, w.token = w.Keys.Data, o.Token
		return onGrant
	case o.Err != nil && (session.SQLState(o.Err) != session.CodeLockTimeout || !w.session.Alive()):
		return w.afterError(o.Err)
	case o.Reply == session.ReplySilent: // A grant was undone, so the turnstile may be unlocked too.
		return w.unlockAll(w.firstState())
	}
	return onTimeout
}

// afterError returns the state after an op has failed.
func (w *sessionWait) afterError(err error) waitState {
	switch state := session.SQLState(err); {
	case !w.session.Alive():
		w.wait.setError(err)
		return sessionLost
	case state == session.CodeCancelled, state == session.CodeLockTimeout:
		return w.unlockAll(w.firstState()) // If this process has cancelled the op, run stops next.
	case w.session.Stale():
		return w.unlockAll(sessionLost) // Another session has tokens, or knows that there are none.
	}
	return w.stop(session.Unavailable(err))
}

// unlockAll unlocks whatever the session may hold, and returns next unless that fails.
func (w *sessionWait) unlockAll(next waitState) waitState {
	w.gateLimit = 0
	if w.do(session.UnlockAll().Must()).Err != nil {
		return sessionLost
	}
	return next
}

// stop clears the session, and fails the callers.
func (w *sessionWait) stop(err error) waitState {
	state := w.unlockAll(stopped)
	if state == stopped {
		w.wait.fail(err)
	}
	return state
}

// do runs an op that does not wait at the server.
func (w *sessionWait) do(o *session.Op) *session.Op {
	w.send(o)
	<-o.Done
	return o
}

// undoEverything is the undo of an op on a session that holds nothing that it should keep. A late
// request to cancel the wait may hit the undo, which is then repeated once.
func undoEverything() ([]*session.Op, bool) {
	again := func() ([]*session.Op, bool) { return []*session.Op{session.UnlockAll().Must()}, true }
	return []*session.Op{session.UnlockAll().OnUndo(again)}, true
}

// checkQueue finds out whether the queue of a lock is full and does not move, which means that
// the lock has the same holder as at the last check. The session is not in the queue.
//
// A process that waits to become the leader needs its connection for nothing else, and of fifty
// such processes one leads. So if Options.MaxQueue limits the queue of a lock, the others leave it
// once one holder has kept the lock for a slice.
func (w *sessionWait) checkQueue() waitState {
	if w.maxQueue == 0 || w.shortened { // A shortened slice does not show that the queue stands still.
		return atLock
	}
	if o := w.do(session.QueueLength(w.Keys.Data)); o.Err == nil && len(o.Numbers) == 2 {
		unchanged := w.holder != 0 && w.holder == o.Numbers[0]
		if w.holder = o.Numbers[0]; unchanged && o.Numbers[1] >= int64(w.maxQueue) {
			return queueFull
		}
	}
	return atLock
}

// waitBehindTurnstile waits for a reader-writer lock. At the end of the slice the session keeps
// the turnstile, so that later waiters do not overtake it. If the statement fails, the reply of
// its undo says whether the lock had been granted, in place of the statement's own reply.
func (w *sessionWait) waitBehindTurnstile(reads bool) waitState {
	o := session.WaitBehindTurnstile(w.Keys.Gate, w.Keys.Data, reads, w.slice())
	return w.block(o.OnUndo(func() ([]*session.Op, bool) {
		undo := session.Drop(w.Keys.Data, reads)
		return []*session.Op{undo.Then(func() { o.Reply = undo.Reply })}, true
	}), granted, behindTurnstile)
}

// pollForSlot waits for a slot of a semaphore, as the only waiter behind the gate. If it gets none
// within some milliseconds, it listens for releases. It begins to listen before it polls once
// more, and a holder tests the notify flag after it has released its slot, so no release is missed.
// A slot that is freed by the end of its holder's session is found by polling.
//
// Gates only order the waiters: the slots are what is held, and each is taken by itself. So no
// holder is harmed if two processes wait behind the gate, as they do while a limit is being raised.
// A waiter moves to the gate of its own limit once it has found that no slot below that limit is
// free, and that somebody uses a larger one. There it goes on polling after each release. Nobody
// holds both gates, so they cannot deadlock.
func (w *sessionWait) pollForSlot() waitState {
	// Where permits are held only briefly, most waits end within maxQuickPoll. A notification costs
	// more than a few polls, and not only here: the server commits all transactions that notify one
	// after the other, including those of the application.
	const maxQuickPoll, minPoll, maxPoll = 8 * time.Millisecond, 50 * time.Millisecond, time.Second
	k := w.Keys
	w.send(session.Simple(session.OpShare, k.LimitKey(w.Limit)).DropOnUndo())
	var flags []int64 // that are set; the statement that gets a slot clears them with the gate
	var released <-chan struct{}
	quick, interval, countLimits := time.Millisecond, minPoll, false
	for {
		state, largerLimit := w.trySlot(flags, countLimits && w.gateLimit == 0)
		if state != behindGate {
			return state
		}
		if largerLimit {
			state = w.unlockAll(atGate)
			w.gateLimit = w.Limit
			return state
		}
		w.wait.markQueued()
		delay := w.wait.limitPause(interval/2 + rand.N(interval))
		if flags == nil {
			if delay, quick = quick, 2*quick; delay > maxQuickPoll {
				l := w.Pool.Listen(w.session, k.Flag)
				defer l.Close() //nolint:gocritic // This runs only once.
				flags, released, countLimits = []int64{w.Pool.Dialer.CommonFlag, k.Flag}, l.C, true
				setFlag := func(f int64) *session.Op { return session.Simple(session.OpSetFlag, session.Int64Key(f)).DropOnUndo() }
				w.send(setFlag(flags[0]))
				w.do(setFlag(flags[1])) // The next attempt may use another session, and must come after this.
				continue
			}
		}
		select {
		case <-w.ctx.Done():
			return w.stop(errYielded)
		case <-w.session.Done():
			return sessionLost
		case <-released:
			interval, countLimits = minPoll, false
		case <-time.After(delay):
			if flags != nil {
				interval, countLimits = min(2*interval, maxPoll), true
			}
		}
	}
}

// trySlot makes one attempt behind the gate. A grant also unlocks the gate and the notify flags. With countLimits, a
// refused attempt reports whether somebody uses a larger limit.
func (w *sessionWait) trySlot(flags []int64, countLimits bool) (_ waitState, largerLimit bool) {
	var tried bool
	if w.permit, tried = w.TryBehindGate(w.session); w.permit != nil {
		w.unlockAll(granted) // If that fails the session has ended, which frees the gate too.
		return granted, false
	} else if tried {
		return behindGate, countLimits && w.largerLimitInUse()
	}
	k := w.Keys
	var limits *int32
	if countLimits {
		limits = &k.Limits
	}
	o := w.do(session.TakeSlot(k.Data, w.Limit, rand.N(w.Limit), k.LimitGate(w.gateLimit), flags, limits).OnUndo(undoEverything))
	if o.Err != nil {
		return w.afterError(o.Err), false
	}
	if len(o.Numbers) != 1 || o.Numbers[0] < 0 {
		return behindGate, o.Reply > 0
	}
	w.key = k.Slot(o.Numbers[0])
	w.token = o.Token
	return granted, false
}

// largerLimitInUse reports whether a session advertises a larger limit for the semaphore.
func (w *sessionWait) largerLimitInUse() bool {
	o := w.do(session.Limits(w.Keys.Limits, w.Limit))
	return o.Err == nil && slices.ContainsFunc(o.Numbers, func(limit int64) bool { return limit > int64(w.Limit) })
}

// tokens returns a token for each hold after a grant. Waiting readers are admitted together, in one
// statement: the server grants further shares at once to a session that reads, even if a writer
// waits elsewhere, and these readers came before that writer.
func (w *sessionWait) tokens() []uint64 {
	tokens := []uint64{w.token}
	if w.Take != session.OpRead {
		return tokens
	}
	var ops []*session.Op
	for range w.wait.callerCount() - 1 {
		ops = append(ops, session.Simple(session.OpShare, w.key).Must())
	}
	w.send(ops...)
	for _, o := range ops {
		if <-o.Done; o.Granted() {
			tokens = append(tokens, o.Token)
		}
	}
	return tokens
}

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
	behindGate                       // holds the gate, and polls for a permit

	granted     // the session holds the lock, or sessionWait.permit is set
	queueFull   // enough other processes wait; the session holds nothing
	stopped     // the wait has ended, and any callers have an error; the session holds nothing
	sessionLost // the session has ended or is stale, and the wait needs another
)

// isFinal reports whether the wait on the session is over.
func (s waitState) isFinal() bool {
	switch s {
	case granted, queueFull, stopped, sessionLost:
		return true
	default:
		return false
	}
}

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
	lostPlace bool      // the statement has timed out at one caller's deadline while other callers were still waiting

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
	for !state.isFinal() {
		if w.ctx.Err() != nil {
			// Either another wait needs the session, or this wait has ended and has no callers to get the error.
			return w.stop(errYielded)
		}
		switch state {
		case checkingQueue:
			state = w.checkQueue()
		case atLock:
			state = w.waitAtLock()
		case atGate:
			state = w.waitAtGate()
		case behindTurnstile:
			state = w.waitBehindTurnstile()
		case behindGate:
			state = w.pollForPermit()
		}
	}
	return state
}

// waitAtLock waits for a plain lock, for one slice.
func (w *sessionWait) waitAtLock() waitState {
	needsNotice := !w.wait.reported
	o := session.WaitLock(w.Keys.Data, w.beginSlice(), needsNotice)
	return w.block(o.OnUndo(undoEverything), granted, checkingQueue)
}

// waitAtGate waits for the gate of a semaphore or the turnstile of a reader-writer lock, for one slice.
func (w *sessionWait) waitAtGate() waitState {
	if w.TakesPermits() {
		o := session.WaitGate(w.Keys.LimitGate(w.gateLimit), session.Exclusive, w.beginSlice())
		return w.block(o.OnUndo(undoEverything), behindGate, atGate)
	}
	shared := w.Take == session.OpRead
	o := session.WaitGate(session.Int64Key(w.Keys.Gate), shared, w.beginSlice())
	return w.block(o.OnUndo(undoEverything), behindTurnstile, atGate)
}

// beginSlice returns the timeout of the next statement that waits at the server (a slice of the wait), and
// records when it expires. That is normally Options.WaitSlice, with jitter so that waits do not all end
// together. If all callers have earlier deadlines, the slice is shortened to the last of them, so that the
// server grants nothing later even if this process is frozen by then.
func (w *sessionWait) beginSlice() time.Duration {
	nominal := w.Pool.WaitSlice
	jitter := rand.N(nominal/4+1) - nominal/8 // up to an eighth more or less
	whole := max(time.Millisecond, nominal+jitter)
	needed := w.wait.neededFor(whole)

	// A statement that times out loses its place in the server's queue. If callers with short deadlines keep
	// arriving, shortened slices would never reach the front. So after one such loss all slices are whole, and
	// the last caller to leave withdraws the wait instead; see sender.
	endedAtDeadline := w.shortened && time.Now().After(w.expires)
	callersRemain := needed > lingerTime // Some caller has more than an instant left.
	if endedAtDeadline && callersRemain {
		w.lostPlace = true
	}
	w.shortened = needed < whole && !w.lostPlace
	if !w.shortened {
		w.expires = time.Now().Add(whole)
		return whole
	}
	w.expires = time.Now().Add(needed)
	return needed + time.Millisecond // Round up: the server takes whole milliseconds, and 0 means no limit.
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

// block sends an op that waits for a lock at the server, and cancels it when w.ctx ends. It returns the next
// state: onGrant if the op is granted, onTimeout if it times out, and otherwise one that depends on the error.
func (w *sessionWait) block(o *session.Op, onGrant, onTimeout waitState) waitState {
	w.send(o)
	// Callers are normally reported as waiting once the server's notice (o.Queued) shows that they have a place
	// in its queue. There is no need to wait for it if they were reported before, or if the session holds the
	// turnstile of a reader-writer lock, which later waiters cannot pass.
	holdsTurnstile := onTimeout == behindTurnstile
	if w.wait.reported || holdsTurnstile {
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
		w.key = w.Keys.Data
		w.token = o.Token
		return onGrant
	case o.Err != nil && !w.isTimeout(o.Err):
		return w.afterError(o.Err)
	case o.Reply == session.ReplySilent:
		// This reply comes from the op's undo: the lock was granted just as the statement failed, and has been
		// unlocked again. The turnstile may be unlocked too, so start over.
		return w.unlockAll(w.firstState())
	}
	return onTimeout
}

// isTimeout reports whether an op has only run into its lock_timeout, on a session that goes on.
func (w *sessionWait) isTimeout(err error) bool {
	return session.SQLState(err) == session.CodeLockTimeout && w.session.Alive()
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

// checkQueue decides, between two wait statements, whether to rejoin the server's queue for a lock. It returns
// queueFull if Options.MaxQueue others wait there and the lock has the same holder as at the last check, and
// otherwise atLock.
//
// This saves connections when a lock is held for long. Of fifty candidates in an election one leads, and each
// of the others would occupy a connection only to wait.
func (w *sessionWait) checkQueue() waitState {
	// Zero means no limit. And a statement that a caller's deadline has shortened was too brief to show that
	// the queue stands still.
	if w.maxQueue == 0 || w.shortened {
		return atLock
	}
	o := w.do(session.QueueLength(w.Keys.Data))
	if o.Err != nil || len(o.Numbers) != 2 { // The state of the queue is unknown, so go on waiting.
		return atLock
	}
	holder := o.Numbers[0] // the ID of its server process
	waiters := o.Numbers[1]
	sameHolder := w.holder != 0 && w.holder == holder
	w.holder = holder
	if sameHolder && waiters >= int64(w.maxQueue) {
		return queueFull
	}
	return atLock
}

// waitBehindTurnstile waits for a reader-writer lock. At the end of the slice the session keeps
// the turnstile, so that later waiters do not overtake it. If the statement fails, the reply of
// its undo says whether the lock had been granted, in place of the statement's own reply.
func (w *sessionWait) waitBehindTurnstile() waitState {
	shared := w.Take == session.OpRead
	o := session.WaitBehindTurnstile(w.Keys.Gate, w.Keys.Data, shared, w.beginSlice())
	o.OnUndo(func() ([]*session.Op, bool) {
		undo := session.Drop(w.Keys.Data, shared)
		undo.Then(func() { o.Reply = undo.Reply })
		return []*session.Op{undo}, true
	})
	return w.block(o, granted, behindTurnstile)
}

// pollForPermit waits for a free permit of a semaphore, as the first waiter: the session holds the gate, at which the
// others queue. It polls quickly for some milliseconds, and then listens for releases. A permit that is freed by the
// end of its holder's session causes no notification, so slow polling goes on.
func (w *sessionWait) pollForPermit() waitState {
	// Processes may use the semaphore with different limits. A shared lock shows this one to the others.
	advertiseLimit := session.Simple(session.OpShare, w.Keys.LimitKey(w.Limit))
	w.send(advertiseLimit.DropOnUndo())
	poll := permitPoll{quickPause: time.Millisecond, interval: minPollInterval}
	defer poll.stopListening()
	for {
		atMainGate := w.gateLimit == 0
		state, largerLimit := w.tryPermit(poll.flags, poll.checkLimits && atMainGate)
		if state != behindGate { // The attempt was granted, or has failed.
			return state
		}
		if largerLimit {
			// A waiter with a larger limit can use permits that this one cannot, and must not be stuck behind it.
			return w.moveToGateOfOwnLimit()
		}
		w.wait.markQueued()

		pause := w.wait.limitPause(poll.jitteredInterval())
		if !poll.isListening() {
			if poll.quickPause > maxQuickPause {
				w.listenForReleases(&poll)
				continue // Try again at once: a release before the LISTEN was not announced.
			}
			pause = poll.quickPause
		}
		select {
		case <-w.ctx.Done():
			return w.stop(errYielded)
		case <-w.session.Done():
			return sessionLost
		case <-poll.released():
			poll.resetBackoff()
		case <-time.After(pause):
			poll.backOff()
		}
	}
}

// listenForReleases listens on the session, and sets the notify flags. The caller then polls once more, and a
// holder tests the flags after it has released its permit, so no release is missed.
func (w *sessionWait) listenForReleases(poll *permitPoll) {
	setFlag := func(flag int64) *session.Op {
		return session.Simple(session.OpSetFlag, session.Int64Key(flag)).DropOnUndo()
	}
	poll.listener = w.Pool.Listen(w.session, w.Keys.Flag)
	poll.flags = []int64{w.Pool.Dialer.CommonFlag, w.Keys.Flag}
	poll.checkLimits = true
	w.send(setFlag(w.Pool.Dialer.CommonFlag))
	w.do(setFlag(w.Keys.Flag)) // The next attempt may use another session, and must come after this.
}

// moveToGateOfOwnLimit is for a waiter that has found that no permit below its limit is free, and that somebody uses
// a larger limit. The waiter leaves the main gate and queues at the gate of its own limit. There it goes on polling
// after each release. Nobody holds both gates, so they cannot deadlock.
//
// Gates only order the waiters: the permits are what is held, and each is taken by itself. So no
// holder is harmed if two processes wait behind the gates, as they do while a limit is being raised.
func (w *sessionWait) moveToGateOfOwnLimit() waitState {
	state := w.unlockAll(atGate)
	w.gateLimit = w.Limit
	return state
}

// tryPermit makes one attempt at a permit, for a session that holds the semaphore's gate. It prefers a session that
// has other holds, which saves a connection. A grant also unlocks the gate and the notify flags. After a refusal
// the state stays behindGate, and with checkLimits the result says whether somebody uses a larger limit.
func (w *sessionWait) tryPermit(flags []int64, checkLimits bool) (_ waitState, largerLimit bool) {
	permit, tried := w.TryBehindGate(w.session)
	w.permit = permit
	if !tried {
		return w.tryPermitOnOwnSession(flags, checkLimits)
	}
	if permit == nil {
		return behindGate, checkLimits && w.largerLimitInUse()
	}
	w.unlockAll(granted) // If that fails the session has ended, which frees the gate too.
	return granted, false
}

// tryPermitOnOwnSession sends one statement that takes a free permit of the semaphore, and then unlocks the gate and
// the notify flags. If no permit is free the state stays behindGate, and with checkLimits the result says whether
// somebody uses a larger limit.
func (w *sessionWait) tryPermitOnOwnSession(flags []int64, checkLimits bool) (_ waitState, largerLimit bool) {
	var limitKeys *int32
	if checkLimits {
		limitKeys = &w.Keys.Limits
	}
	startPermit := rand.N(w.Limit)
	o := session.TakePermitBehindGate(w.Keys.Data, w.Limit, startPermit, w.Keys.LimitGate(w.gateLimit), flags, limitKeys)
	w.do(o.OnUndo(undoEverything))
	if o.Err != nil {
		return w.afterError(o.Err), false
	}
	gotPermit := len(o.Numbers) == 1 && o.Numbers[0] >= 0
	if !gotPermit {
		return behindGate, o.Reply > 0 // The reply counts the sessions with a larger limit.
	}
	w.key = w.Keys.Permit(o.Numbers[0])
	w.token = o.Token
	return granted, false
}

// largerLimitInUse reports whether a session advertises a larger limit for the semaphore.
func (w *sessionWait) largerLimitInUse() bool {
	o := w.do(session.Limits(w.Keys.Limits, w.Limit))
	return o.Err == nil && slices.ContainsFunc(o.Numbers, func(limit int64) bool { return limit > int64(w.Limit) })
}

// admitCallers is called after a grant, and returns one fencing token for each caller that can now hold the
// lock. That is one caller, unless several readers have waited together: then it takes the shared lock once
// more for each further reader, in one statement.
//
// The server grants those at once to a session that already holds the lock shared, even if a writer waits. That
// is fair, because these readers came before that writer.
func (w *sessionWait) admitCallers() []uint64 {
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
		<-o.Done
		if o.Granted() {
			tokens = append(tokens, o.Token)
		}
	}
	return tokens
}

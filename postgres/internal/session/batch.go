package session

import (
	"context"
	"errors"
	"slices"
	"time"
)

// A batch is the statements up to one Sync: one implicit transaction, and one round trip.
type batch struct {
	ops       []*Op
	firstOp   [1]*Op // the memory of ops, unless there are several
	steps     []step
	firstStep [1]step // the memory of steps, unless there are several
	sent      time.Time
	extraTime time.Duration // the longest of its ops
	current   int           // the step whose reply is being read
	err       error         // of the server

	traced func() []context.Context // reports the statements to the tracer, once, and returns their contexts
}

// waitsAtServer reports whether the batch may block, waiting for a lock.
func (b *batch) waitsAtServer() bool { return b.extraTime > 0 }

// isMonitorPing reports whether the batch is a Sync that the monitor has sent.
func (b *batch) isMonitorPing() bool { return len(b.ops) == 0 }

// A step is one statement of a batch.
type step struct {
	stmt      statement
	sql       string
	args      [][]byte // as text; nil for simple ops
	ops       []*Op
	preparing bool // the step prepares its statement, and the server has not confirmed that yet
}

// tokens returns how many tokens the step may use.
func (s *step) tokens() int {
	if s.stmt == stmtPermits {
		return s.ops[0].permits
	}
	return len(s.ops)
}

// takeBatch splits the next batch off the pending ops. rest reuses the memory of pending.
func takeBatch(pending []*Op) (b *batch, rest []*Op) {
	n := batchSize(pending)
	b = new(batch)
	b.ops = append(b.firstOp[:0], pending[:n]...)
	b.steps = b.firstStep[:0]
	b.addOwnStatements()
	b.prependSharedStatement()
	return b, slices.Delete(pending, 0, n)
}

// batchSize returns how many of the pending ops go into the next batch. An op that must be alone has its own
// batch. Up to MaxBatchOps others go together, but undos go only with undos.
func batchSize(pending []*Op) int {
	first := pending[0]
	if first.alone {
		return 1
	}
	most := min(len(pending), MaxBatchOps)
	n := 1
	for n < most && !pending[n].alone && pending[n].isUndo == first.isUndo {
		n++
	}
	return n
}

// addOwnStatements adds the steps of the ops that have their own SQL: a prelude with its setter, a prepared statement, or both.
func (b *batch) addOwnStatements() {
	for _, o := range b.ops {
		if o.isSimple() {
			continue
		}
		own := []*Op{o}
		if o.prelude != "" {
			b.steps = append(b.steps, step{stmt: o.setter, args: o.settings, ops: own}, step{stmt: unprepared, ops: own})
		}
		if o.stmt != unprepared {
			b.steps = append(b.steps, step{stmt: o.stmt, args: o.args, ops: own})
		}
		b.extraTime = max(b.extraTime, o.extraTime)
	}
}

// prependSharedStatement makes one statement for all simple ops the first step.
func (b *batch) prependSharedStatement() {
	simple := simpleOps(b.ops)
	if len(simple) == 0 {
		return
	}
	stmt := cheapestStatement(simple)
	for _, o := range simple {
		// A release takes its lock again only if it has the statement to itself. Sharing a statement saves more.
		o.Relock = stmt == stmtRelock
	}
	b.steps = slices.Insert(b.steps, 0, step{stmt: stmt, ops: simple})
}

// simpleOps returns the simple ones of ops. The result may be ops itself.
func simpleOps(ops []*Op) []*Op {
	hasStatement := func(o *Op) bool { return !o.isSimple() }
	if !slices.ContainsFunc(ops, hasStatement) {
		return ops
	}
	return slices.DeleteFunc(slices.Clone(ops), hasStatement)
}

// cheapestStatement returns the statement for simple ops that costs the server least.
func cheapestStatement(ops []*Op) statement {
	switch {
	case ops[0].isUndo:
		return stmtUndo
	case slices.ContainsFunc(ops, func(o *Op) bool { return o.Code != OpLock && o.Code != OpUnlock }):
		return stmtBatch // Only this general statement knows the other opcodes.
	case len(ops) > 1:
		return stmtLocks // for any number of plain locks and unlocks
	case ops[0].Code == OpLock:
		return stmtLock
	case ops[0].Relock:
		return stmtRelock
	}
	return stmtUnlock
}

// undoOps returns the ops that undo a failed batch. ok is false if an op cannot be undone.
func (b *batch) undoOps() (undo []*Op, ok bool) {
	for _, o := range b.ops {
		if o.Handler == nil {
			continue
		}
		more, ok := o.Handler.Undo(o)
		if !ok {
			return nil, false
		}
		undo = append(undo, more...)
	}
	for _, o := range undo {
		o.isUndo = true
	}
	return undo, true
}

// splitRetries divides the ops of a failed batch into those that have failed for good, and those that it has
// prepared to be sent again, each alone.
func (b *batch) splitRetries() (retry, failed []*Op) {
	state := SQLState(b.err)
	if len(b.ops) == 1 && !retriesOnlyOp(b.ops[0], state) {
		return nil, b.ops
	}
	// If the token sequence is locked or has changed, each op that generates a token would fail again, or block
	// again and delay the releases.
	tokensUnavailable := state == CodeLockTimeout || errors.Is(b.err, errTokenSource)
	for _, o := range b.ops {
		wouldFailAgain := tokensUnavailable && o.acquires()
		if o.NoRetry || wouldFailAgain {
			failed = append(failed, o)
		} else {
			o.prepareRetry()
			retry = append(retry, o)
		}
	}
	return retry, failed
}

// retriesOnlyOp reports whether the only op of a batch that has failed with that SQLSTATE is sent again.
//
// Such an op is normally the cause of the error. It is sent again, once, if the batch
// before it failed before preparing its statement, or if it was hit by a request to cancel an
// earlier wait on the session. An op that must be alone is not: it follows no such batch, and
// may need what its undo unlocks.
func retriesOnlyOp(o *Op, state string) bool {
	if o.Relock {
		return true // The cause may be the token for the next holder. The release is completed without one.
	}
	if o.alone {
		return false
	}
	return state == codeNoStatement || state == CodeCancelled
}

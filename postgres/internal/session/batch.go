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

	traced func() []context.Context // see traceStart
}

// A step is one statement of a batch.
type step struct {
	stmt      statement
	sql       string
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

// takeBatch splits the next batch off the pending ops. An op that must be alone has its own
// batch. Up to MaxBatchOps others go together, with the simple ones as the first statement.
// Undos go only with undos. rest reuses the memory of pending.
func takeBatch(pending []*Op) (b *batch, rest []*Op) {
	first, n := pending[0], 1
	for !first.alone && n < min(len(pending), MaxBatchOps) && !pending[n].alone && pending[n].isUndo == first.isUndo {
		n++
	}
	b = new(batch)
	b.ops = append(b.firstOp[:0], pending[:n]...)
	b.steps = b.firstStep[:0]
	for _, o := range b.ops {
		if o.isSimple() {
			continue
		}
		if o.prelude != "" {
			b.steps = append(b.steps, step{ops: []*Op{o}})
		}
		if o.stmt != unprepared {
			b.steps = append(b.steps, step{stmt: o.stmt, ops: []*Op{o}})
		}
		b.extraTime = max(b.extraTime, o.extraTime)
	}
	if simple := simpleOps(b.ops); len(simple) > 0 {
		stmt := cheapestStatement(simple)
		for _, o := range simple {
			o.Relock = stmt == stmtRelock // Ops that share a statement gain more by that.
		}
		b.steps = slices.Insert(b.steps, 0, step{stmt: stmt, ops: simple})
	}
	return b, slices.Delete(pending, 0, n)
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
		return stmtBatch
	case len(ops) > 1:
		return stmtLocks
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

// splitRetries returns which ops of a failed batch are sent again, and which have failed.
//
// The only op of a batch is normally the cause of the error. It is sent again, once, if the batch
// before it failed before preparing its statement, or if it was hit by a request to cancel an
// earlier wait on the session. An op that must be alone is not: it follows no such batch, and
// may need what its undo unlocks. After a relock the cause may be its token, and the release
// is completed without one.
func (b *batch) splitRetries() (retry, failed []*Op) {
	state := SQLState(b.err)
	if len(b.ops) == 1 && !b.ops[0].Relock && (b.ops[0].alone || state != codeNoStatement && state != CodeCancelled) {
		return nil, b.ops
	}
	// Each op that generates a token would fail again, or block again and delay the releases.
	noTokens := state == CodeLockTimeout || errors.Is(b.err, errTokenSource)
	for _, o := range b.ops {
		if o.NoRetry || noTokens && o.acquires() {
			failed = append(failed, o)
		} else {
			o.prepareRetry()
			retry = append(retry, o)
		}
	}
	return retry, failed
}

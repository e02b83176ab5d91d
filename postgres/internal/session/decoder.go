package session

import (
	"errors"
	"fmt"
	"slices"

	"github.com/distlock/distlock-go/core"
)

// A decoder reads the rows that the statements of a session return. Guarded by the session's lock.
type decoder struct {
	facts    *Facts
	lastBase int64 // the last number from the sequence or the clock
	used     int   // how many tokens were made from it
}

// The columns that the statements of a session return.
const (
	resultColumn = iota // depends on the statement
	tokenColumn         // the number from which the statement's fencing tokens count
	pidColumn           // the process ID of the server
	extraColumn         // a second result, of some statements
)

// row reads the one row that each statement returns, and gives each op of the statement its result. st is nil if
// no statement expects a row.
func (d *decoder) row(st *step, row [][]byte) error {
	r := columnReader{row: row}
	tokenBase := r.int(tokenColumn)
	pid := r.int(pidColumn)
	if st == nil || r.err != nil {
		return errReply
	}
	if uint32(pid) != d.facts.PID {
		return detailed(ErrPooler, "the server process changed from %d to %d", d.facts.PID, pid)
	}
	if st.stmt == stmtRelock && tokenBase == replyNotHeld { // That statement reports a failed unlock in place of a token.
		st.ops[0].Reply = replyNotHeld
		return nil
	}
	tokenBase, err := d.checkBase(tokenBase, st.tokens())
	if err != nil {
		return err
	}
	switch st.stmt {
	case stmtBatch, stmtUndo:
		if err := readReplyArray(&r, st.ops); err != nil {
			return err
		}
	case stmtLocks:
		readFailedKeys(&r, st.ops)
	default:
		readSingleResult(&r, st.stmt, st.ops[0])
	}
	d.assignTokens(st.ops, tokenBase)
	return r.err
}

// readReplyArray reads a row that has one reply for each op.
func readReplyArray(r *columnReader, ops []*Op) error {
	replies := r.array(resultColumn)
	if len(replies) != len(ops) || slices.Contains(replies, replyUnknownOp) {
		return errReply
	}
	for i, o := range ops {
		o.Reply = int32(replies[i])
	}
	return nil
}

// readFailedKeys reads a row that lists only the keys that could not be locked or unlocked.
func readFailedKeys(r *columnReader, ops []*Op) {
	refused := r.array(resultColumn)
	notHeld := r.array(extraColumn)
	for _, o := range ops {
		failedKeys := notHeld
		if o.Code == OpLock {
			failedKeys = refused
		}
		o.Reply = lockReply(o, slices.Contains(failedKeys, o.Key.Value))
	}
}

// readSingleResult reads the row of a statement that serves only the op o. Some statements have no result.
func readSingleResult(r *columnReader, stmt statement, o *Op) {
	switch stmt {
	case stmtLock:
		refused := r.row[tokenColumn] == nil
		o.Reply = lockReply(o, refused)
	case stmtFlagIsFree:
		if r.row[tokenColumn] != nil {
			o.Reply = ReplyTaken
		}
	case stmtUnlock:
		notHeld := r.row[resultColumn] == nil
		o.Reply = lockReply(o, notHeld)
	case stmtRelock:
		o.Reply = ReplyReleased
		if r.row[tokenColumn] != nil { // The lock was taken again.
			o.Reply = ReplyTaken
		}
	case stmtWaitLock, stmtWaitGate, stmtWaitRead, stmtWaitWrite:
		o.Reply = int32(r.int(resultColumn))
	case stmtPermitBehindGate:
		if len(r.row) > extraColumn {
			o.Reply = int32(r.int(extraColumn)) // how many sessions use the semaphore with a larger limit
		}
		o.Numbers = r.array(resultColumn)
	case stmtPermits, stmtLimits, stmtQueueLength:
		o.Numbers = r.array(resultColumn)
	case stmtReadValue, stmtValuesHidden:
		o.Value = core.Value{Text: string(r.row[resultColumn]), Token: uint64(r.int(extraColumn))}
	}
}

// assignTokens gives consecutive fencing tokens to the ops of a statement, if that has generated any. An op with its
// own statement always gets the token, because such a statement generates one only for a grant.
func (d *decoder) assignTokens(ops []*Op, base int64) {
	if d.facts.Sequence == "" || base <= 0 {
		return
	}
	for i, o := range ops {
		if o.Reply == ReplyTaken || !o.isSimple() {
			o.Token = d.facts.Timeline<<timelineShift + uint64(base) + uint64(i)
		}
	}
}

// lockReply returns the reply to an OpLock or an OpUnlock.
func lockReply(o *Op, failed bool) int32 {
	switch {
	case o.Code == OpLock && failed:
		return replyBusy
	case o.Code == OpLock:
		return ReplyTaken
	case failed:
		return replyNotHeld
	}
	return ReplyReleased
}

// errTokenSource is the error of a batch whose tokens must not be used.
var errTokenSource = errors.New("the source of fencing tokens has changed")

// checkBase validates and records base, the number that a statement has drawn from the sequence or the clock
// for its n fencing tokens. It returns the number from which those tokens count.
//
// It returns errTokenSource if the statement reports that the database has another source of tokens now, or if
// somebody has set the sequence back. A lock with such a token must not be used, so the batch is then undone
// like one that failed, and the session becomes stale; see Session.Stale. The next session finds the source and
// advances it.
func (d *decoder) checkBase(base int64, n int) (int64, error) {
	if base == sourceChanged {
		return 0, errTokenSource
	}
	drewNoTokens := base < tokensPerStep // Neither the sequence nor the clock has such small values.
	sessionLacksTokens := d.facts.Sequence == ""
	if drewNoTokens || sessionLacksTokens {
		return base, nil
	}
	// The previous statement has used d.used tokens from d.lastBase on: after 3 from 1000, base must reach
	// 1003.
	aboveLastToken := base > d.lastBase && base >= d.lastBase+int64(d.used)
	if !aboveLastToken {
		if !d.facts.Clock {
			return 0, fmt.Errorf("%w: %s has gone back from %d to %d", errTokenSource, d.facts.Sequence, d.lastBase, base)
		}
		// A clock may be set back a little at any time, so that is no error. Continue above the previous
		// statement, which has used at most tokensPerStep tokens.
		base = d.lastBase + tokensPerStep
	}
	d.lastBase = base
	d.used = n
	return base, nil
}

// lostTokenSource reports whether the error of a batch means that the token sequence is gone or
// has gone back, or that the role may no longer use it or pg_sleep.
func (d *decoder) lostTokenSource(b *batch) bool {
	if Forbidden(b.err, d.facts.sequenceName) {
		return false
	}
	switch SQLState(b.err) {
	case CodeNoSuchTable, CodeNoSuchSchema, codeNoSuchObject, CodeNoPrivilege, codeWrongObject, codeInternal:
		// In a statement on the table of values, these errors concern that table.
		isAboutLocks := len(b.steps) > 0 && !b.steps[0].stmt.isAboutValues()
		return d.facts.Sequence != "" && isAboutLocks
	}
	return errors.Is(b.err, errTokenSource)
}

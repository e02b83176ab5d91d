package session

import (
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/distlock/distlock-go/core"
)

// A decoder reads the rows that a session's statements return. Guarded by Session.mu.
type decoder struct {
	facts *Facts
	drawn int64 // the last value that a token was made of
}

// row reads the one row that each statement returns. The second column is the
// drawn value, the third the process id of the server. mu is held.
func (d *decoder) row(st *step, m *pgproto3.DataRow) error {
	if st == nil || len(m.Values) < 3 {
		return errReply
	}
	pid, err := readInt(m.Values[2])
	if err != nil {
		return err
	}
	if uint32(pid) != d.facts.PID {
		return fmt.Errorf("%w: the server process changed from %d to %d", ErrPooler, d.facts.PID, pid)
	}
	drawn, err := readInt(m.Values[1])
	if err != nil {
		return err
	}
	if drawn, err = d.draws(drawn); err != nil {
		return err
	}
	return d.outcome(st, m.Values, drawn)
}

// errTokenSource is the error of a batch whose tokens must not be used.
var errTokenSource = errors.New("the source of fencing tokens has changed")

// draws refuses a draw from what is not the database's source of tokens any more, and a value
// that is not greater than the last one: somebody has set the sequence back. A lock that was
// granted with such a token must not be used, so the batch is undone as one that failed. The
// session keeps what it holds and takes nothing more; see Session.Stale. The next one finds
// the source, and advances it. mu is held.
//
// A clock may be set back a little at any time. That ends nothing, but the tokens of this
// session go on growing.
func (d *decoder) draws(drawn int64) (int64, error) {
	switch {
	case drawn == sourceChanged:
		return 0, errTokenSource
	case drawn < tokensPerDraw || d.facts.Sequence == "":
		return drawn, nil // It is not a drawn value.
	case drawn > d.drawn:
	case d.facts.Clock:
		drawn = d.drawn + tokensPerDraw
	default:
		return 0, fmt.Errorf("%w: %s has gone back from %d to %d", errTokenSource, d.facts.Sequence, d.drawn, drawn)
	}
	d.drawn = drawn
	return drawn, nil
}

// cannotDraw reports whether the error of a batch says that the sequence of tokens is gone or
// has gone back, or that the role may not draw from it any more.
func (d *decoder) cannotDraw(b *batch) bool {
	if errors.Is(b.err, errTokenSource) {
		return true
	}
	if len(b.steps) == 0 || d.facts.Sequence == "" {
		return false
	}
	if first := &b.steps[0]; first.stmt == stmtReadWord || first.stmt == stmtWriteWord {
		return false
	}
	switch SQLState(b.err) {
	case CodeNoSuchTable, CodeNoSuchSchema, codeNoSuchObject, CodeNoPrivilege, codeWrongObject, codeInternal:
		return true
	}
	return false
}

// outcome gives each op of a step its part of the row.
func (d *decoder) outcome(st *step, row [][]byte, drawn int64) error {
	first := st.ops[0]
	switch st.stmt {
	case stmtBatch, stmtUndo:
		return d.replies(st.ops, row[0], drawn)
	case stmtLocks:
		return d.exceptions(st.ops, row, drawn)
	case stmtLock:
		first.Reply = replyBusy
		if row[1] != nil {
			first.Reply, first.Token = ReplyTaken, d.token(drawn, 0)
		}
	case stmtUnlock:
		first.Reply = ReplyGiven
		if row[0] == nil {
			first.Reply = replyNotHeld
		}
	case stmtWaitQueue:
		if len(row) > 3 {
			larger, err := readInt(row[3])
			if err != nil {
				return err
			}
			first.Reply = int32(larger)
		}
		fallthrough
	case stmtPermits, stmtLimits, stmtCrowd:
		first.Token = d.token(drawn, 0)
		slots, err := readArray(row[0])
		first.Slots = slots
		return err
	case stmtWaitLock, stmtWaitGate, stmtWaitRead, stmtWaitWrite:
		reply, err := readInt(row[0])
		first.Reply, first.Token = int32(reply), d.token(drawn, 0)
		return err
	case stmtReadWord:
		return readWord(first, row)
	default:
		first.Token = d.token(drawn, 0)
	}
	return nil
}

func readWord(o *Op, row [][]byte) error {
	if len(row) < 4 {
		return errReply
	}
	token, err := readInt(row[3])
	o.Word = core.Word{Text: string(row[0]), Token: uint64(token)}
	return err
}

// replies takes in an array with a reply to each op.
func (d *decoder) replies(ops []*Op, array []byte, drawn int64) error {
	replies, err := readArray(array)
	if err != nil || len(replies) != len(ops) {
		return errReply
	}
	for i, o := range ops {
		o.Reply = int32(replies[i])
		if o.Reply == ReplyTaken {
			o.Token = d.token(drawn, i)
		}
		if o.Reply == replyNotAnOp {
			return errReply
		}
	}
	return nil
}

// exceptions reads the arrays of the keys that could not be taken and of those
// that were not held. All other ops have succeeded.
func (d *decoder) exceptions(ops []*Op, row [][]byte, drawn int64) error {
	if len(row) < 4 {
		return errReply
	}
	refused, err := readArray(row[0])
	if err != nil {
		return err
	}
	missing, err := readArray(row[3])
	if err != nil {
		return err
	}
	for i, o := range ops {
		switch {
		case o.Code == OpUnlock && !slices.Contains(missing, o.Key.Value):
			o.Reply = ReplyGiven
		case o.Code == OpUnlock:
			o.Reply = replyNotHeld
		case !slices.Contains(refused, o.Key.Value):
			o.Reply, o.Token = ReplyTaken, d.token(drawn, i)
		default:
			o.Reply = replyBusy
		}
	}
	return nil
}

// token makes the fencing token of the i-th grant of a statement that drew a
// value, or 0 if there are no tokens.
func (d *decoder) token(drawn int64, i int) uint64 {
	if d.facts.Sequence == "" || drawn <= 0 {
		return 0
	}
	return d.facts.Timeline<<timelineShift + uint64(drawn) + uint64(i)
}

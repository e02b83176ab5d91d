package session

import (
	"encoding/binary"
	"strconv"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/distlock/distlock-go/core"
)

// An encoder turns batches into protocol messages. Guarded by the session's lock.
type encoder struct {
	facts      *Facts
	commonFlag int64
	prepared   [statementCount]string // the text of each statement that the session has prepared
	names      [statementCount]string // under which it has prepared them last
	renamed    int                    // how often it has prepared a statement again
	kind       core.Kind              // of all objects that the session has asked for; see statementLabel
	out        []byte                 // the messages of the last batch
	err        error                  // the first error in encoding them
}

// encode writes a batch to e.out. A statement that is not prepared yet is prepared in the same
// round trip. The only possible error is a message that is too long, which none of these can be.
func (e *encoder) encode(b *batch) error {
	for _, o := range b.ops {
		e.recordKind(kindOf(o))
	}
	e.out = e.out[:0]
	e.err = nil
	for i := range b.steps {
		s := &b.steps[i]
		if s.stmt == unprepared {
			e.addPrelude(s)
		} else {
			e.addStatement(s)
		}
		e.add(&pgproto3.Execute{})
	}
	e.add(&pgproto3.Sync{})
	return e.err
}

// recordKind tracks which kinds of objects the session has asked for. Each statement names that in an SQL comment.
func (e *encoder) recordKind(kind core.Kind) {
	if kind == "" || kind == e.kind || e.kind == mixedKinds {
		return
	}
	if e.kind == "" {
		e.kind = kind
		return
	}
	e.kind = mixedKinds
	e.prepared = [statementCount]string{} // Their comments name the first kind, so they must be prepared again.
}

// add appends a message to e.out, unless an earlier one has failed.
func (e *encoder) add(m pgproto3.FrontendMessage) {
	if e.err == nil {
		e.out, e.err = m.Encode(e.out)
	}
}

// addPrelude appends the Parse and Bind messages of a statement that has no parameters, and is not reused.
func (e *encoder) addPrelude(s *step) {
	s.sql = statementLabel(e.kind, s.stmt) + s.ops[0].prelude
	e.add(&pgproto3.Parse{Query: s.sql})
	e.add(&pgproto3.Bind{})
}

// addStatement appends the Bind message of a step, after a Parse message if the server lacks the statement.
func (e *encoder) addStatement(s *step) {
	isUnnamed := statements[s.stmt].name == "" // The server does not keep such a statement.
	if e.prepared[s.stmt] == "" || isUnnamed {
		e.prepared[s.stmt] = statementLabel(e.kind, s.stmt) + s.stmt.sql(e.facts)
		s.preparing = true
		e.add(&pgproto3.Parse{Name: e.newName(s.stmt), Query: e.prepared[s.stmt]})
	}
	s.sql = e.prepared[s.stmt]
	if e.err == nil {
		e.out, e.err = e.bind(e.names[s.stmt], s)
	}
}

// forgetUnprepared forgets the statements that a failed batch should have prepared, and that the server has not confirmed.
func (e *encoder) forgetUnprepared(b *batch) {
	for _, st := range b.steps {
		if st.preparing {
			e.prepared[st.stmt] = ""
		}
	}
}

// newName returns the name under which a statement is prepared now. A name is never closed and reused, because
// Pgpool-II confuses the two statements, and ends the session. The server is left with at most one unused copy,
// which has the old label; otherwise a statement is prepared again only if that has failed.
func (e *encoder) newName(stmt statement) string {
	name := statements[stmt].name
	if e.names[stmt] != "" {
		e.renamed++
		name += "." + strconv.Itoa(e.renamed)
	}
	e.names[stmt] = name
	return name
}

// bind appends the Bind message of a step to e.out. Results, and the parameters of simple ops, are binary.
// The message stays on the stack, because each acquire and each release needs one.
func (e *encoder) bind(name string, s *step) ([]byte, error) {
	m := pgproto3.Bind{PreparedStatement: name, ResultFormatCodes: []int16{pgproto3.BinaryFormat}}
	first := s.ops[0]
	if !first.isSimple() {
		m.Parameters = s.args // An op with its own statement has them ready, as text.
		return m.Encode(e.out)
	}
	firstKey := encodeInt8(first.Key.Value)
	secondKeyOfFirst := encodeInt8(first.SecondKey)
	commonFlag := encodeInt8(e.commonFlag)
	code := func(o *Op) int64 { return int64(o.Code) }
	key := func(o *Op) int64 { return o.Key.Value }
	secondKey := func(o *Op) int64 { return o.SecondKey } // of an unlock: the notify flag
	m.ParameterFormatCodes = m.ResultFormatCodes
	switch s.stmt {
	case stmtLock:
		m.Parameters = [][]byte{firstKey[:]}
	case stmtUnlock, stmtRelock:
		m.Parameters = [][]byte{firstKey[:], secondKeyOfFirst[:], commonFlag[:]}
	case stmtLocks:
		keysToLock := encodeArray(oidInt8, s.ops, OpLock, key)
		keysToUnlock := encodeArray(oidInt8, s.ops, OpUnlock, key)
		notifyFlags := encodeArray(oidInt8, s.ops, OpUnlock, secondKey)
		m.Parameters = [][]byte{keysToLock, keysToUnlock, notifyFlags, commonFlag[:]}
	default: // The general statements take parallel arrays.
		codes := encodeArray(oidInt4, s.ops, anyOpcode, code)
		keys := encodeArray(oidInt8, s.ops, anyOpcode, key)
		secondKeys := encodeArray(oidInt8, s.ops, anyOpcode, secondKey)
		m.Parameters = [][]byte{codes, keys, secondKeys, commonFlag[:]}
	}
	return m.Encode(e.out)
}

func encodeInt8(v int64) (b [8]byte) {
	binary.BigEndian.PutUint64(b[:], uint64(v))
	return b
}

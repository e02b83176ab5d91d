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
}

// encode writes a batch to e.out. A statement that is not prepared yet is prepared in the same
// round trip. The only possible error is a message that is too long, which none of these can be.
func (e *encoder) encode(b *batch) (err error) {
	for _, o := range b.ops {
		switch kind := kindOf(o); {
		case kind == "" || kind == e.kind || e.kind == mixedKinds:
		case e.kind == "":
			e.kind = kind
		default: // The labels of the prepared statements are no longer true.
			e.kind, e.prepared = mixedKinds, [statementCount]string{}
		}
	}
	e.out = e.out[:0]
	add := func(m pgproto3.FrontendMessage) {
		if err == nil {
			e.out, err = m.Encode(e.out)
		}
	}
	for i := range b.steps {
		s := &b.steps[i]
		switch {
		case s.stmt == unprepared:
			s.sql = statementLabel(e.kind, s.stmt) + s.ops[0].prelude
			add(&pgproto3.Parse{Query: s.sql})
			add(&pgproto3.Bind{})
		case e.prepared[s.stmt] == "" || statements[s.stmt].name == "":
			e.prepared[s.stmt], s.preparing = statementLabel(e.kind, s.stmt)+s.stmt.sql(e.facts), true
			add(&pgproto3.Parse{Name: e.newName(s.stmt), Query: e.prepared[s.stmt]})
			fallthrough
		default:
			s.sql = e.prepared[s.stmt]
			if err == nil {
				e.out, err = e.bind(e.names[s.stmt], s)
			}
		}
		add(&pgproto3.Execute{})
	}
	add(&pgproto3.Sync{})
	return err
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
		m.Parameters = first.args
		return m.Encode(e.out)
	}
	firstKey := encodeInt8(first.Key.Value)
	firstGate := encodeInt8(first.Gate)
	commonFlag := encodeInt8(e.commonFlag)
	code := func(o *Op) int64 { return int64(o.Code) }
	key := func(o *Op) int64 { return o.Key.Value }
	gate := func(o *Op) int64 { return o.Gate }
	m.ParameterFormatCodes = m.ResultFormatCodes
	switch s.stmt {
	case stmtLock:
		m.Parameters = [][]byte{firstKey[:]}
	case stmtUnlock, stmtRelock:
		m.Parameters = [][]byte{firstKey[:], firstGate[:], commonFlag[:]}
	case stmtLocks:
		m.Parameters = [][]byte{encodeArray(oidInt8, s.ops, OpLock, key), encodeArray(oidInt8, s.ops, OpUnlock, key),
			encodeArray(oidInt8, s.ops, OpUnlock, gate), commonFlag[:]}
	default:
		m.Parameters = [][]byte{encodeArray(oidInt4, s.ops, 0, code), encodeArray(oidInt8, s.ops, 0, key),
			encodeArray(oidInt8, s.ops, 0, gate), commonFlag[:]}
	}
	return m.Encode(e.out)
}

func encodeInt8(v int64) (b [8]byte) {
	binary.BigEndian.PutUint64(b[:], uint64(v))
	return b
}

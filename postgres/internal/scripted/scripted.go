// Package scripted is the server's end of a session in a test. It replies as the test directs,
// also in ways that are rare with a real server.
package scripted

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
)

// PID is the process id of the server.
const PID = 42

// A Server is the one end of a connection.
type Server struct {
	testing.TB
	Conn    net.Conn
	Backend *pgproto3.Backend

	Asked []string // the statements of the last batch
	Ops   int      // in the last one, if it is that of simple ops

	Cancels atomic.Int32 // how many cancel requests the client has tried to send; all fail
}

// New returns a server, and the connection of its client, which has room for what is written.
func New(t testing.TB) (*Server, *pgconn.PgConn) {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	server, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return Between(t, client, server)
}

// Between is New for the two ends of a connection.
func Between(t testing.TB, client, server net.Conn) (*Server, *pgconn.PgConn) {
	t.Helper()
	config, err := pgconn.ParseConfig("postgres://localhost/")
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{TB: t, Conn: server, Backend: pgproto3.NewBackend(server, server)}
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		s.Cancels.Add(1)
		return nil, errors.New("the scripted server accepts no cancel request")
	}
	conn, err := pgconn.Construct(&pgconn.HijackedConn{Conn: client, PID: PID, SecretKey: anySecretKey(pgconn.HijackedConn{}.SecretKey), Config: config})
	if err != nil {
		t.Fatal(err)
	}
	return s, conn
}

// Batch receives a batch, and returns the names of its statements.
func (s *Server) Batch() (names []string) {
	s.Helper()
	defer func() { s.Asked = names }()
	if err := s.Conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		s.Fatal(err)
	}
	for {
		m, err := s.Backend.Receive()
		if err != nil {
			s.Fatalf("no batch comes: %v", err)
		}
		switch m := m.(type) {
		case *pgproto3.Bind:
			name, _, _ := strings.Cut(m.PreparedStatement, ".") // A statement that is prepared again gets a number.
			names = append(names, name)
			if name == "distlock_batch" || name == "distlock_undo" {
				const length = 12 // of an array, where its binary format has it
				s.Ops = int(binary.BigEndian.Uint32(m.Parameters[0][length:]))
			}
		case *pgproto3.Close:
			s.Errorf("the statement %q is closed, which Pgpool-II does not survive", m.Name)
		case *pgproto3.Sync:
			return names
		}
	}
}

// Expect receives a batch, which must consist of these statements.
func (s *Server) Expect(names ...string) {
	s.Helper()
	if got := s.Batch(); !slices.Equal(got, names) {
		s.Fatalf("the server gets %q, want %q", got, names)
	}
}

// Reply receives a batch of one statement for simple ops, and replies to it; without replies,
// with an error.
func (s *Server) Reply(statement string, replies ...int32) {
	s.Helper()
	s.Expect(statement)
	if len(replies) == 0 {
		s.Fail()
	} else {
		s.Row(Replies(replies...), Number(0))
	}
	s.Ready()
	if len(replies) > 0 && s.Ops != len(replies) {
		s.Errorf("%d ops are in the statement, want %d", s.Ops, len(replies))
	}
}

// Ping receives a Sync that is alone, all but its last byte.
func (s *Server) Ping() {
	s.Helper()
	b := make([]byte, 4)
	if _, err := io.ReadFull(s.Conn, b); err != nil || b[0] != 'S' {
		s.Fatalf("no ping comes: %q, %v", b, err)
	}
}

// Row replies to a statement: the columns, without the process id of the server.
func (s *Server) Row(first, token []byte) {
	s.Backend.Send(&pgproto3.BindComplete{})
	s.Backend.Send(&pgproto3.DataRow{Values: [][]byte{first, token, binary.BigEndian.AppendUint32(nil, PID)}})
	s.Backend.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 1")})
}

// PreludeDone replies to the DO block of an op, and to the statement that passes its settings. Neither returns a row.
func (s *Server) PreludeDone() {
	s.Backend.Send(&pgproto3.CommandComplete{CommandTag: []byte("SELECT 0")})
	s.Backend.Send(&pgproto3.CommandComplete{CommandTag: []byte("DO")})
}

// Fail replies with an error: the lock table is full.
func (s *Server) Fail() { s.FailWith("53200") }

// FailWith replies with an error of this code.
func (s *Server) FailWith(code string) {
	s.Backend.Send(&pgproto3.ErrorResponse{Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: code, Message: "as the test says"})
}

// SendInfo sends a message as RAISE INFO does.
func (s *Server) SendInfo(message string) {
	s.Helper()
	s.Backend.Send(&pgproto3.NoticeResponse{Severity: "INFO", SeverityUnlocalized: "INFO", Code: "00000", Message: message})
	s.flush()
}

// Notify sends a notification.
func (s *Server) Notify(channel string) {
	s.Helper()
	s.Backend.Send(&pgproto3.NotificationResponse{PID: 1, Channel: channel})
	s.flush()
}

// Ready ends the reply to a batch.
func (s *Server) Ready() {
	s.Helper()
	s.Backend.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	s.flush()
}

func (s *Server) flush() {
	s.Helper()
	if err := s.Backend.Flush(); err != nil {
		s.Fatal(err)
	}
}

// Number is an int8 of a row.
func Number(v int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(v)) }

// Replies is what the statements for simple ops return.
func Replies(values ...int32) []byte { return array(pgtype.Int4OID, values) }

// Permits is what the statement for permits returns.
func Permits(values ...int64) []byte { return array(pgtype.Int8OID, values) }

// array returns the binary format of an array whose elements have that type.
func array[T int32 | int64](oid uint32, values []T) (b []byte) {
	for _, v := range []uint32{1, 0, oid, uint32(len(values)), 1} {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	for _, v := range values {
		b = binary.BigEndian.AppendUint32(b, uint32(binary.Size(v)))
		b, _ = binary.Append(b, binary.BigEndian, v) // It fails only for a type without a fixed size.
	}
	return b
}

// anySecretKey returns a key for cancel requests, without which pgx sends none. Its type depends on the version of pgx.
func anySecretKey[K uint32 | []byte](zero K) K {
	if key, ok := any([]byte("four")).(K); ok {
		return key
	}
	return zero
}

package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io/fs"
	"slices"
	"testing"

	"github.com/distlock/distlock-go/core/record"
)

// A connectFunc is a driver.Connector.
type connectFunc func() (driver.Conn, error)

func (f connectFunc) Connect(context.Context) (driver.Conn, error) { return f() }
func (connectFunc) Driver() driver.Driver                          { return nil }

// A breakingConn loses each reply, and reports that as lib/pq does.
type breakingConn struct{ driver.Conn }

func (breakingConn) Close() error { return nil }

func (breakingConn) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return nil, driver.ErrBadConn
}

type wrongPasswordError struct{}

func (wrongPasswordError) Error() string    { return "password authentication failed" }
func (wrongPasswordError) SQLState() string { return "28P01" }

// A permanent error would tell the provider that nothing was stored, and so that nothing needs a release.
func TestARefusedLoginDoesNotHideALostReply(t *testing.T) {
	logins := 0
	db := sql.OpenDB(connectFunc(func() (driver.Conn, error) {
		if logins++; logins > 1 {
			return nil, wrongPasswordError{}
		}
		return breakingConn{}, nil
	}))
	defer db.Close()
	s, err := NewStore(db, PostgreSQL, &Options{Table: "public.locks"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.key.last.Store(&keyCheck{inInsert: true}) // The swap is not the first request.
	for _, want := range []error{errNoReply, fs.ErrPermission} {
		_, _, err := s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
		if !errors.Is(err, want) {
			t.Errorf("the swap returns %v, want %v", err, want)
		}
	}
}

// MySQL refuses a statement that exceeds max_allowed_packet, which would fail every renewal in it.
func TestLargeRecordsGetShorterStatements(t *testing.T) {
	for name, c := range map[string]struct {
		records, bytesEach int
		want               []int // the records of each statement
	}{
		"small":             {300, 100, []int{256, 44}},
		"large":             {20, 64 << 10, []int{8, 8, 4}},
		"each over a limit": {2, 1 << 20, []int{1, 1}},
	} {
		swap := record.Exchange{Next: record.Record{Value: make([]byte, c.bytesEach)}}
		var got []int
		for _, batch := range batches(slices.Repeat([]record.Exchange{swap}, c.records)) {
			got = append(got, len(batch))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the statements have %v records, want %v", name, got, c.want)
		}
	}
}

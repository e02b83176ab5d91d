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

// A replyLosingConn loses each reply, and reports that as lib/pq does.
type replyLosingConn struct{ driver.Conn }

func (replyLosingConn) Close() error { return nil }

func (replyLosingConn) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return nil, driver.ErrBadConn
}

type wrongPasswordError struct{}

func (wrongPasswordError) Error() string    { return "password authentication failed" }
func (wrongPasswordError) SQLState() string { return "28P01" }

// A write loses its reply, and the login for its second try is refused because the password has just changed. The write may have
// been stored, so it must report the lost reply. A refused login would tell the provider that nothing needs a release.
func TestARefusedLoginDoesNotHideALostReply(t *testing.T) {
	logins := 0
	db := sql.OpenDB(connectFunc(func() (driver.Conn, error) {
		logins++
		if logins == 1 {
			return replyLosingConn{}, nil
		}
		return nil, wrongPasswordError{}
	}))
	defer db.Close()
	s, err := NewStore(db, PostgreSQL, &Options{Table: "public.locks"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.key.last.Store(&keyCheck{inInsert: true}) // The table counts as checked, so the write is the first request.
	write := func() error {
		_, _, err := s.Swap(t.Context(), "a", record.Record{}, record.Record{Version: 1})
		return err
	}

	if err := write(); !errors.Is(err, errNoReply) {
		t.Errorf("the first write returns %v, want the lost reply", err)
	}

	// The next write sends nothing, so it does report the refused login. Such an error matches fs.ErrPermission.
	if err := write(); !errors.Is(err, fs.ErrPermission) {
		t.Errorf("the second write returns %v, want the refused login", err)
	}
}

// Many records are renewed by one statement. MySQL refuses a statement that exceeds max_allowed_packet, so a statement
// ends after batchSize (256) records, or once it has 512 KiB.
func TestLargeRecordsGetShorterStatements(t *testing.T) {
	const maxBytes = 512 << 10
	for name, c := range map[string]struct {
		records   int
		bytesEach int
		want      []int // the records of each statement
	}{
		"small":               {records: batchSize + 44, bytesEach: 100, want: []int{batchSize, 44}},
		"large":               {records: 8 + 8 + 4, bytesEach: maxBytes / 8, want: []int{8, 8, 4}},
		"each over the limit": {records: 2, bytesEach: 2 * maxBytes, want: []int{1, 1}},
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

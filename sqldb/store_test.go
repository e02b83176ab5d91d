package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io/fs"
	"testing"

	"github.com/distlock/distlock-go/core/record"
)

// A breakingConn loses each reply, and reports that as lib/pq does.
type breakingConn struct{ closableConn }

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

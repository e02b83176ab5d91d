package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
)

// A busyFile is a driver for an SQLite file without a write-ahead log or a busy_timeout. Its one row has one
// writer, but the writers of other rows keep the file locked.
type busyFile struct {
	driver.Conn // The store needs none of the other methods.

	freeMillis atomic.Int64                        // for how many milliseconds of each second the file is not locked
	row        atomic.Pointer[[]driver.NamedValue] // version and value
}

type busyError struct{}

func (busyError) Error() string { return "database is locked" }
func (busyError) Code() int     { return 5 }

func (f *busyFile) Driver() driver.Driver { return nil }
func (f *busyFile) Close() error          { return nil }
func (f *busyFile) locked() bool          { return time.Now().UnixMilli()%1000 >= f.freeMillis.Load() }

func (f *busyFile) Connect(context.Context) (driver.Conn, error) { return f, nil }

func (f *busyFile) ExecContext(_ context.Context, _ string, args []driver.NamedValue) (driver.Result, error) {
	if f.locked() {
		return nil, busyError{}
	}
	if len(args) >= 3 { // an insert or an update
		f.row.Store(&args)
	}
	return driver.RowsAffected(1), nil
}

func (f *busyFile) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	if f.locked() {
		return nil, busyError{}
	}
	if row := f.row.Load(); row != nil {
		return &oneRow{int64(0), (*row)[0].Value, (*row)[1].Value}, nil
	}
	return &oneRow{int64(0), nil, nil}, nil
}

type oneRow []driver.Value

func (r *oneRow) Columns() []string { return []string{"clock", "version", "value"} }
func (r *oneRow) Close() error      { return nil }

func (r *oneRow) Next(into []driver.Value) error {
	if copy(into, *r) == 0 {
		return io.EOF
	}
	*r = nil
	return nil
}

// busyFileLease is the lease of the locks in a busyFile.
const busyFileLease = 2 * time.Second

// onBusyFile runs a test in virtual time, with a file that is locked all the time. With fromURL the provider behaves like
// one that a URL has opened, which waits longer for the file.
func onBusyFile(t *testing.T, fromURL bool, test func(*testing.T, *busyFile, core.Lock)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		file := new(busyFile)
		db := sql.OpenDB(file)
		db.SetMaxOpenConns(2)
		p, err := New(db, SQLite, &Options{Lease: busyFileLease, CloseDB: true})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		if fromURL {
			p.store.url = new(lockurl.URL)
		}
		test(t, file, p.NewLock("a"))
	})
}

// Other processes keep the file of SQLite locked for 99 % of the time. A renewal tries so often that it finds the gaps, and so
// the hold lasts for many leases. Release would report a loss.
func TestRenewalsFindTheGapsInABusyFile(t *testing.T) {
	const (
		always     = 1000 // milliseconds of each second in which the file is free
		onePercent = always / 100
	)
	for _, fromURL := range []bool{false, true} { // A provider that a URL has opened waits longer for the file.
		onBusyFile(t, fromURL, func(t *testing.T, file *busyFile, l core.Lock) {
			file.freeMillis.Store(always)
			h, err := l.Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}

			file.freeMillis.Store(onePercent)
			time.Sleep(15 * busyFileLease)

			file.freeMillis.Store(always)
			if err := h.Release(t.Context()); err != nil {
				t.Errorf("Release: %v", err)
			}
		})
	}
}

// Another process keeps the file of SQLite locked for good. TryAcquire must report an unavailable backend, and not a deadline that
// the caller never set.
func TestAFileThatStaysLockedIsAnOutage(t *testing.T) {
	const fromURL = true // Such a provider waits for the file until the library's own timeout for the request ends.
	onBusyFile(t, fromURL, func(t *testing.T, file *busyFile, l core.Lock) {
		file.freeMillis.Store(0) // The file is free for no part of each second.
		if _, err := l.TryAcquire(t.Context()); !errors.Is(err, core.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("TryAcquire returns %v, want ErrUnavailable without DeadlineExceeded", err)
		}
	})
}

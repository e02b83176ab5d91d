package sqldb

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

// A Store keeps records in a table. It is for package record, and implements all of its interfaces.
type Store struct {
	*executor
	hosts []host // of a URL of PostgreSQL that names several; otherwise nil
}

var (
	_ record.SharedPool = (*Store)(nil)
	_ record.Forgetful  = (*Store)(nil)
	_ record.Addressed  = (*Store)(nil)
	_ record.Scanner    = (*Store)(nil)
	_ record.Diagnoser  = (*Store)(nil)
)

// NewStore returns a store that uses only these of the options: Table, NoCreate and Args. Most
// programs call [New] instead. [Store.Close] frees it.
func NewStore(db *sql.DB, d Dialect, opts *Options) (*Store, error) {
	e, err := newExecutor(db, d, cmp.Or(opts, new(Options)))
	if err != nil {
		return nil, err
	}
	return &Store{executor: e}, nil
}

// Close frees the store's prepared statements, gives its connections back, and ends its logins. The database stays open.
func (s *Store) Close() error { return s.close() }

// MaxConns implements [record.Pool].
func (s *Store) MaxConns() int { return s.pool.maxConns() }

// Reserve implements [record.Pool]. It returns an error if the *sql.DB has only one connection.
func (s *Store) Reserve() error {
	s.pool.reserve()
	return s.checkPoolSize()
}

// Unreserve implements [record.Pool].
func (s *Store) Unreserve() { s.pool.unreserve() }

// Exhausted implements [record.SharedPool].
func (s *Store) Exhausted() error { return s.pool.exhausted() }

// Forgets implements [record.Forgetful]. It reports whether the first request has found
// innodb_flush_log_at_trx_commit=0.
func (s *Store) Forgets() bool {
	found := s.resolved.Load()
	return found != nil && found.forgets
}

// Uptime implements [record.Forgetful], on MySQL and MariaDB.
func (s *Store) Uptime(ctx context.Context) (time.Duration, error) {
	var seconds uint64 // It wraps around if the server's clock is set back to before the start.
	err := s.read(ctx, func(c session) error { return c.row(ctx, mysqlUptime, new(string), &seconds) })
	// The server subtracts two times in whole seconds, which may give almost a second too much.
	return time.Duration(max(int64(seconds)-1, 0)) * time.Second, err
}

// value returns the value as an argument, which must not be NULL.
func value(r record.Record) []byte {
	if r.Value == nil {
		return []byte{}
	}
	return r.Value
}

var (
	errConflict = errors.New("other transactions keep the table locked")
	errNoReply  = errors.New("the connection broke before the reply to a write arrived")
)

// Read implements [record.Store].
func (s *Store) Read(ctx context.Context, key string) (r record.Record, err error) {
	err = s.read(ctx, func(c session) error {
		defer s.noteRoundTrip(time.Now())
		r, err = c.readRow(ctx, key)
		return err
	})
	return r, err
}

func (s session) readRow(ctx context.Context, key string) (r record.Record, err error) {
	err = s.query(ctx, func(rows *sql.Rows) error { return s.scan(rows, &r) }, s.sql.read, []byte(key))
	return r, err
}

// Swap implements [record.Store].
func (s *Store) Swap(ctx context.Context, key string, old, next record.Record) (r record.Record, done bool, err error) {
	return s.writeOne(ctx, old, func(c session) (record.Record, bool, error) { return c.swap(ctx, key, old, next) })
}

// writeOne runs swap, which replaces the record old, and reports whether it has written the row. Its result counts only if the statement has completed.
//
// A driver returns ErrBadConn to say that nothing was sent, and s.do then sends the swap again. But lib/pq also
// returns that error if only the reply was lost. So unless the second swap succeeds, the first may have been
// applied, and writeOne returns errNoReply. That also holds if the second one ends in a refused login.
func (s *Store) writeOne(ctx context.Context, old record.Record, swap func(session) (record.Record, bool, error)) (r record.Record, done bool, err error) {
	inserts := old.Version == 0
	if err := s.requireKey(ctx, inserts); err != nil {
		return r, false, err
	}
	resent := false
	_, err = s.do(ctx, writing, func(c session) (err error) {
		r, done, err = swap(c)
		if err != nil {
			r = record.Record{}
			done = false
		}
		if errors.Is(err, sqldriver.ErrBadConn) {
			resent = true
		}
		return err
	})
	if resent && !done {
		return r, false, errNoReply
	}
	return r, done, err
}

// swap inserts or updates a row.
func (s session) swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if old.Version == 0 {
		return s.write(ctx, s.insertSQL(), int64(next.Version), value(next), []byte(key))
	}
	return s.write(ctx, s.sql.update, int64(next.Version), value(next), []byte(key), int64(old.Version))
}

// write runs an INSERT or UPDATE of one row. Of r it sets only Now, the time of the write, and on MySQL not even
// that.
//
// done is true only if the statement has changed a row, and has completed. PostgreSQL sends the returned row
// before it commits, and under SERIALIZABLE the commit may fail.
func (s session) write(ctx context.Context, text string, args ...any) (r record.Record, done bool, err error) {
	if s.dialect != PostgreSQL {
		n, err := s.exec(ctx, text, args...)
		if s.dialect == SQLite {
			r.Now = s.time(0) // the local clock
		}
		return r, n == 1 && err == nil, err
	}
	err = s.query(ctx, func(rows *sql.Rows) error {
		var now int64
		err := rows.Scan(&now, new(any)) // The second column is there only to turn synchronous_commit on.
		r.Now = s.time(now)
		done = true
		return err
	}, text, args...)
	return r, done && err == nil, err
}

// batchSize is the maximum number of records in one statement. Each further statement of a renewal costs a slow
// server a round trip, but MySQL's time for one grows with the square of its size.
const batchSize = 256

// batches splits swaps into statements. Large records get shorter ones, which stay far below MySQL's max_allowed_packet.
func batches(swaps []record.Exchange) (all [][]record.Exchange) {
	const maxBytes = 512 << 10
	for len(swaps) > 0 {
		n := 0
		for size := 0; n < min(len(swaps), batchSize) && size < maxBytes; n++ {
			size += len(swaps[n].Next.Value)
		}
		all = append(all, swaps[:n])
		swaps = swaps[n:]
	}
	return all
}

// ReadAll implements [record.Batcher].
func (s *Store) ReadAll(ctx context.Context, keys []string) (all []record.Record, err error) {
	for some := range slices.Chunk(keys, batchSize) {
		var args []any
		for _, key := range padded(s.dialect, some) {
			args = append(args, []byte(key))
		}
		found, now, err := s.records(ctx, func(q *statements) string { return q.readMany(len(args)) }, args...)
		if err != nil {
			return nil, err
		}
		for _, key := range some {
			all = append(all, record.Record{Version: found[key].Version, Value: found[key].Value, Now: now})
		}
	}
	return all, nil
}

// SwapAll implements [record.Batcher]. It reports false for a locked row, and does not wait for it.
func (s *Store) SwapAll(ctx context.Context, swaps []record.Exchange) (done []bool, now time.Time, err error) {
	swapped := make(map[string]bool, len(swaps))
	for _, some := range batches(swaps) {
		if s.dialect != MySQL {
			now, err = s.swapReturning(ctx, some, swapped)
		} else {
			err = s.swapCounting(ctx, some, swapped)
		}
		if err != nil {
			return nil, now, err
		}
	}
	for _, x := range swaps {
		done = append(done, swapped[x.Key])
	}
	return done, now, nil
}

// swapReturning executes swaps by one UPDATE ... RETURNING, on PostgreSQL or SQLite. It adds the keys of the
// updated rows to swapped, and returns the database's time.
func (s *Store) swapReturning(ctx context.Context, swaps []record.Exchange, swapped map[string]bool) (now time.Time, err error) {
	_, err = s.do(ctx, writing, func(c session) error {
		keys := make(map[string]bool)
		text, args := c.sql.updateMany(s.dialect, swaps, c.skipsLocked())
		err := c.query(ctx, func(rows *sql.Rows) error {
			var key []byte
			var clock int64
			err := rows.Scan(&key, &clock, new(any)) // The last column only turns on PostgreSQL's synchronous_commit.
			keys[string(key)] = true
			now = s.time(clock)
			return err
		}, text, args...)
		if err == nil { // The commit can fail after the rows were sent.
			maps.Copy(swapped, keys)
		}
		// A server that lacks SKIP LOCKED is no error: the swaps only count as not done.
		return c.unlessCannotSkip(err)
	})
	return now, err
}

// swapCounting executes swaps by one UPDATE on MySQL, and records in swapped which of them have succeeded.
//
// MySQL returns only the number of updated rows. So if just some swaps have succeeded, the rows are read back.
// A row must then be exactly what was sent: another process could have chosen the same version.
func (s *Store) swapCounting(ctx context.Context, swaps []record.Exchange, swapped map[string]bool) error {
	sent, updated, err := s.updateUnlocked(ctx, swaps)
	if err != nil || updated == 0 {
		return err
	}
	keys := make([]string, len(sent))
	for i, swap := range sent {
		keys[i] = swap.Key
		swapped[swap.Key] = true
	}
	if updated == len(sent) {
		return nil
	}
	found, err := s.ReadAll(ctx, keys)
	for i, row := range found {
		want := sent[i].Next
		swapped[keys[i]] = row.Version == want.Version && string(row.Value) == string(want.Value)
	}
	return err
}

// updateUnlocked sends MySQL one UPDATE for those swaps whose rows no other transaction has locked. It returns
// these swaps, and the number of updated rows.
func (s *Store) updateUnlocked(ctx context.Context, swaps []record.Exchange) (sent []record.Exchange, updated int, err error) {
	_, err = s.do(ctx, writing, func(c session) error {
		hint, err := c.indexHint(ctx)
		if err != nil {
			return err
		}
		swaps, err = c.withoutLocked(ctx, hint, swaps)
		if err != nil || len(swaps) == 0 {
			return err
		}
		text, args := c.sql.updateCases(hint, swaps)
		updated, err = c.exec(ctx, text, args...)
		return err
	})
	return swaps, updated, err
}

// List implements [record.Lister].
func (s *Store) List(ctx context.Context, prefix string) (map[string]record.Record, error) {
	between := func(first, end []byte) (map[string]record.Record, error) {
		all, _, err := s.records(ctx, func(q *statements) string { return q.list }, first, end)
		return all, err
	}
	if !strings.HasPrefix(record.InternalKeys, prefix) { //nolint:gocritic // The question is whether prefix covers those keys.
		return between([]byte(prefix), prefixEnd(prefix))
	}
	// The internal keys have the prefix too, and must be left out. So read the ranges before and after them.
	before, err := between([]byte(prefix), []byte(record.InternalKeys))
	if err != nil {
		return nil, err
	}
	all, err := between(prefixEnd(record.InternalKeys), prefixEnd(prefix))
	if err == nil {
		maps.Copy(all, before)
	}
	return all, err
}

// Scan implements [record.Scanner].
func (s *Store) Scan(ctx context.Context, after string, below uint64) (map[string]record.Record, error) {
	page, _, err := s.records(ctx, func(q *statements) string { return q.scan }, []byte(after+"\x00"), int64(below))
	return page, err
}

// records returns the rows of a query by their keys, and the clock of the last row. text returns the query, because the
// statements are known only once a request has located the table.
func (s *Store) records(ctx context.Context, text func(*statements) string, args ...any) (all map[string]record.Record, now time.Time, err error) {
	err = s.read(ctx, func(c session) error {
		all = make(map[string]record.Record)
		return c.query(ctx, func(rows *sql.Rows) error {
			var key []byte
			var r record.Record
			err := s.scan(rows, &r, &key)
			all[string(key)] = r
			now = r.Now
			return err
		}, text(c.sql), args...)
	})
	return all, now, err
}

// prefixEnd returns the first key after all keys that begin with prefix, which has a byte that is not 255.
func prefixEnd(prefix string) []byte {
	b := []byte(prefix)
	for b[len(b)-1] == 0xff {
		b = b[:len(b)-1]
	}
	b[len(b)-1]++
	return b
}

// Sweep implements [record.Sweeper]. It deletes the empty rows whose version is less than below, a page at a
// time, until none is left or another transaction is in the way.
func (s *Store) Sweep(ctx context.Context, below uint64) (total int, _ error) {
	sweepPage := session.sweepRange
	if s.dialect == MySQL {
		sweepPage = session.sweepKeys
	}
	after := []byte{} // the last key of the previous page
	for {
		var last []byte // of this page, or nil if no page follows
		conflicted, err := s.do(ctx, writing, func(c session) (err error) {
			var deleted int
			deleted, last, err = sweepPage(c, ctx, after, below)
			total += deleted
			return err
		})
		if err != nil || conflicted || last == nil {
			return total, err
		}
		after = last
	}
}

// sweepRange sweeps the next range of keys on PostgreSQL and SQLite. A DELETE that searches for a page of unused
// rows would begin at the start of the table each time. The DELETE tests its rows itself, so it deletes no new hold.
func (s session) sweepRange(ctx context.Context, after []byte, below uint64) (deleted int, last []byte, err error) {
	err = s.query(ctx, func(rows *sql.Rows) error { return rows.Scan(&last, new(any)) }, s.sql.endOfRange, after)
	if err != nil {
		return 0, nil, err
	}
	// A column of text returns its keys in another form, so the ranges would not advance.
	if last == nil || bytes.Equal(last, after) {
		deleted, err = s.exec(ctx, s.sql.sweep, int64(below), after)
		return deleted, nil, err
	}
	deleted, err = s.exec(ctx, s.sql.sweepRange, int64(below), after, last)
	return deleted, last, err
}

// sweepKeys sweeps the next page of unused rows on MySQL. There, a DELETE that searches the table locks each row that it passes,
// and keeps them all while it waits for a locked one. The DELETE of the keys tests each row again, so it deletes no new hold.
func (s session) sweepKeys(ctx context.Context, after []byte, below uint64) (deleted int, last []byte, err error) {
	var unused []record.Exchange // Only the keys are set.
	err = s.query(ctx, func(rows *sql.Rows) error {
		err := rows.Scan(&last)
		unused = append(unused, record.Exchange{Key: string(last)})
		return err
	}, s.sql.unused, after, int64(below))
	if err != nil || last == nil {
		return 0, nil, err
	}
	deleted, err = s.deleteUnlocked(ctx, unused, below)
	return deleted, last, err
}

// Change implements [record.Locker], by a transaction that locks the row. It reports false if others keep
// the row locked for about a second.
func (s *Store) Change(
	ctx context.Context, key string, f func(record.Record) (record.Record, bool),
) (r record.Record, done bool, err error) {
	const inserts = false // A missing row stays missing.
	if err := s.requireKey(ctx, inserts); err != nil {
		return r, false, err
	}
	conflicted, err := s.do(ctx, transaction, func(c session) (err error) {
		r, done, err = c.changeRow(ctx, key, f)
		return err
	})
	if conflicted || err != nil {
		return record.Record{}, false, err
	}
	return r, done, nil
}

// Address implements [record.Addressed].
func (s *Store) Address() (driver.Follower, *driver.Failover) {
	if s.address == nil {
		return nil, nil
	}
	return s.address, s.address.failover
}

// Examine implements [record.Examiner]. The facts are the "database", its "version", the "table", and what a "failover" would do.
// It warns of a replica, of two primaries among the "hosts" of a URL, of a server that may lose commits, of a second table of the
// same name, of a column of names that is not bytea on PostgreSQL, of a shared pool of one connection, and of a driver that prepares
// statements behind a pooler. If the database has the table of [Fence], the fact "fence" says whether its tokens are ahead.
// A table of locks without its unique key is an error.
func (s *Store) Examine(ctx context.Context) (*core.Report, error) {
	if err := s.checkKey(ctx); err != nil {
		return nil, err
	}
	var check healthCheck
	err := s.read(ctx, func(c session) error {
		facts := map[string]string{"database": s.dialect.String(), "table": c.sql.table}
		check = healthCheck{session: c, store: s, Report: &core.Report{Facts: facts}} // A retry starts afresh.
		return check.run(ctx)
	})
	if err != nil {
		return nil, err
	}
	check.Facts["version"] = check.version
	describeHosts(ctx, s.database, s.hosts, check.Report)
	return check.Report, nil
}

// Diagnose implements [record.Diagnoser]. It finds out whether other code of the program has all
// connections, and whether the table is locked.
func (s *Store) Diagnose(ctx context.Context) error {
	if err := s.pool.exhausted(); err != nil {
		return err
	}
	const remedy = "run mysqldump with --single-transaction, leave the table of locks out of what is locked, or keep the locks in another database"
	switch {
	case s.dialect == SQLite: // SQLite cannot be asked, and a file has no other reason to be slow.
		return errors.New("the database file is locked or slow: keep other transactions and queries on it shorter than the lease, or keep the locks in another file")
	case full(s.pool.db.Stats()) && s.pool.idleConns() == 0:
		return errors.New("no reply, and no free connection to ask the server why; if the table is locked by another session, " + remedy)
	}
	state := s.tableLockWait(ctx)
	if state == "" {
		return nil
	}
	return fmt.Errorf("the table is locked by another session (%s), as by LOCK TABLES, a dump or a long transaction: %s", state, remedy)
}

// tableLockWait returns how the server describes a statement that waits for a database lock on the table. It
// returns "" if no statement waits, or if the server cannot be asked.
func (s *Store) tableLockWait(ctx context.Context) (state string) {
	query := postgresBlocked
	if s.dialect == MySQL {
		query = mysqlBlocked
	}
	withoutSchema := s.name[strings.IndexByte(s.name, '.')+1:]
	_ = s.retry(ctx, locating, func(c session) error {
		return c.row(ctx, fmt.Sprintf(query, withoutSchema), &state)
	})
	return state
}

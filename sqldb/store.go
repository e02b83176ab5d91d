package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

// A Store keeps records in a table. It is for package record, and implements all of its interfaces.
type Store struct {
	db      *sql.DB
	dialect Dialect
	sql     statements
	create  bool
	args    []any // before those of each statement

	pool querier // for what is no transaction
}

// NewStore returns a store that uses only these of the options: Table, NoCreate and Args. Most
// programs call [New] instead. [Store.Close] frees it.
func NewStore(db *sql.DB, d Dialect, opts *Options) (*Store, error) {
	if opts == nil {
		opts = &Options{}
	}
	name := opts.Table
	if name == "" {
		name = DefaultTable
	}
	table, ok := d.quote(name)
	switch {
	case db == nil:
		return nil, fmt.Errorf("%w: there is no database", core.ErrInvalid)
	case d < PostgreSQL || d > SQLite:
		return nil, fmt.Errorf("%w: there is no %v; use PostgreSQL, MySQL or SQLite", core.ErrInvalid, d)
	case !ok:
		return nil, fmt.Errorf("%w: Table is %q; it must be a name, or schema.name, of letters, digits, _, - and $", core.ErrInvalid, name)
	}
	s := &Store{db: db, dialect: d, sql: d.statements(table), create: !opts.NoCreate, args: slices.Clone(opts.Args), pool: db}
	if d == SQLite {
		s.pool = &preparer{db: db}
	}
	return s, nil
}

// Close frees the statements that the store has prepared. The database stays open.
func (s *Store) Close() error {
	if p, ok := s.pool.(*preparer); ok {
		return p.Close()
	}
	return nil
}

// A querier is a *sql.DB, one connection of it, or a preparer.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// query has scan read each row of the answer.
func (s *Store) query(ctx context.Context, q querier, scan func(*sql.Rows) error, text string, args ...any) error {
	text, args = s.dialect.prepare(text, args)
	rows, err := q.QueryContext(ctx, text, slices.Concat(s.args, args)...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// exec returns how many rows a statement has changed.
func (s *Store) exec(ctx context.Context, q querier, text string, args ...any) (int, error) {
	text, args = s.dialect.prepare(text, args)
	result, err := q.ExecContext(ctx, text, slices.Concat(s.args, args)...)
	if err != nil {
		return 0, err
	}
	n, err := result.RowsAffected()
	return int(n), err
}

// do calls f. If the table is missing, do creates it and calls f again. It explains the error, and
// reports a conflict, after which nothing was done.
func (s *Store) do(ctx context.Context, f func() error) (conflicted bool, err error) {
	err = f()
	if s.create && diagnose(s.dialect, err) == noTable {
		// Another process may create it at the same time, which some databases report as an
		// error. So what counts is whether it is there afterwards.
		_, failed := s.exec(ctx, s.pool, s.sql.create)
		err = f()
		if failed != nil && diagnose(s.dialect, err) == noTable {
			err = fmt.Errorf("%w; it could not be created: %w", err, failed)
		}
	}
	if diagnose(s.dialect, err) == conflict {
		return true, nil
	}
	return false, s.explain(err)
}

func (s *Store) explain(err error) error { return explain(s.dialect, s.sql, err) }

// time returns the time that a clock shows, which the database has told. That of SQLite, which is part of
// the program, is the clock of the machine.
func (s *Store) time(clock int64) time.Time {
	if s.dialect == SQLite {
		clock = time.Now().UnixMicro()
	}
	return time.UnixMicro(clock)
}

// scan reads a clock, a version and a value, after what comes first.
func (s *Store) scan(rows *sql.Rows, r *record.Record, first ...any) error {
	var now int64
	var version sql.NullInt64
	err := rows.Scan(append(first, &now, &version, &r.Value)...)
	r.Version, r.Now = uint64(version.Int64), s.time(now)
	return err
}

// value returns the value as an argument, which must not be NULL.
func value(r record.Record) []byte {
	if r.Value == nil {
		return []byte{}
	}
	return r.Value
}

var errConflict = errors.New("other transactions are in the way")

// Read implements [record.Store].
func (s *Store) Read(ctx context.Context, key string) (r record.Record, err error) {
	conflicted, err := s.do(ctx, func() error {
		return s.query(ctx, s.pool, func(rows *sql.Rows) error { return s.scan(rows, &r) }, s.sql.read, []byte(key))
	})
	if conflicted {
		err = errConflict
	}
	return r, err
}

// Swap implements [record.Store].
func (s *Store) Swap(ctx context.Context, key string, old, next record.Record) (r record.Record, done bool, err error) {
	_, err = s.do(ctx, func() error {
		r, done, err = s.swap(ctx, s.pool, key, old, next)
		done = done && err == nil
		return err
	})
	return r, done, err
}

func (s *Store) swap(ctx context.Context, q querier, key string, old, next record.Record) (r record.Record, done bool, err error) {
	text, args := s.sql.insert, []any{int64(next.Version), value(next), []byte(key)}
	if old.Version != 0 {
		text, args = s.sql.update, append(args, int64(old.Version))
	}
	if s.dialect != PostgreSQL {
		n, err := s.exec(ctx, q, text, args...)
		if s.dialect == SQLite {
			r.Now = s.time(0)
		}
		return r, n == 1, err
	}
	err = s.query(ctx, q, func(rows *sql.Rows) error {
		var now int64
		done = true
		err := rows.Scan(&now)
		r.Now = s.time(now)
		return err
	}, text, args...)
	return r, done, err
}

// Change implements [record.Locker], by a transaction that locks the row.
func (s *Store) Change(ctx context.Context, key string, f func(record.Record) (record.Record, bool)) (r record.Record, done bool, err error) {
	conn, err := s.db.Conn(ctx)
	if err != nil {
		return r, false, s.explain(err)
	}
	defer conn.Close()
	r, done, err = s.change(ctx, conn, key, f)
	if err != nil {
		// The connection may be within the transaction. Without it the server rolls that back.
		_ = conn.Raw(func(any) error { return driver.ErrBadConn })
		if diagnose(s.dialect, err) == conflict {
			return record.Record{}, false, nil
		}
		return record.Record{}, false, s.explain(err)
	}
	return r, done, nil
}

func (s *Store) change(ctx context.Context, conn *sql.Conn, key string, f func(record.Record) (record.Record, bool)) (r record.Record, done bool, err error) {
	for _, text := range s.sql.begin {
		if _, err := s.exec(ctx, conn, text); err != nil {
			return r, false, err
		}
	}
	found := false
	var old record.Record
	err = s.query(ctx, conn, func(rows *sql.Rows) error {
		found = true
		return s.scan(rows, &old)
	}, s.sql.lock, []byte(key))
	if err != nil {
		return r, false, err
	}
	if found {
		if next, write := f(old); write {
			if r, done, err = s.swap(ctx, conn, key, old, next); err != nil {
				return r, false, err
			}
		}
	}
	for _, text := range s.sql.end {
		if _, err := s.exec(ctx, conn, text); err != nil {
			return r, false, err
		}
	}
	return r, done, nil
}

// batch is how many records one statement is about.
const batch = 64

// pad returns how many rows a statement for n has, so that there are few different ones.
func pad(n int) int {
	for _, size := range []int{4, 16} {
		if n <= size {
			return size
		}
	}
	return batch
}

// ReadAll implements [record.Batcher].
func (s *Store) ReadAll(ctx context.Context, keys []string) ([]record.Record, error) {
	all := make([]record.Record, 0, len(keys))
	for some := range slices.Chunk(keys, batch) {
		found := make([]record.Record, pad(len(some)))
		args := make([]any, len(found))
		for i := range args {
			args[i] = []byte(some[min(i, len(some)-1)])
		}
		conflicted, err := s.do(ctx, func() error {
			return s.query(ctx, s.pool, func(rows *sql.Rows) error {
				var i int
				var r record.Record
				err := s.scan(rows, &r, &i)
				found[i] = r
				return err
			}, s.sql.readMany(s.dialect, len(found)), args...)
		})
		if conflicted {
			err = errConflict
		}
		if err != nil {
			return nil, err
		}
		all = append(all, found[:len(some)]...)
	}
	return all, nil
}

// SwapAll implements [record.Batcher].
func (s *Store) SwapAll(ctx context.Context, swaps []record.Exchange) (done []bool, now time.Time, err error) {
	done = make([]bool, len(swaps))
	for start := 0; start < len(swaps); start += batch {
		some := swaps[start:min(start+batch, len(swaps))]
		if now, err = s.swapSome(ctx, some, done[start:]); err != nil {
			return nil, now, err
		}
	}
	return done, now, nil
}

func (s *Store) swapSome(ctx context.Context, some []record.Exchange, done []bool) (now time.Time, err error) {
	places := make(map[string]int, len(some))
	for i, x := range some {
		places[x.Key] = i
	}
	text, args := s.sql.updateMany(s.dialect, some)
	if s.dialect.returns() {
		_, err = s.do(ctx, func() error {
			err := s.query(ctx, s.pool, func(rows *sql.Rows) error {
				var key []byte
				var clock int64
				err := rows.Scan(&key, &clock)
				done[places[string(key)]], now = true, s.time(clock)
				return err
			}, text, args...)
			if err != nil { // The commit can fail after the rows were sent.
				clear(done[:len(some)])
			}
			return err
		})
		return now, err
	}
	n := 0
	if _, err = s.do(ctx, func() error {
		n, err = s.exec(ctx, s.pool, text, args...)
		return err
	}); err != nil || n == 0 {
		return now, err
	}
	if n == len(some) {
		for i := range some {
			done[i] = true
		}
		return now, nil
	}
	// Which ones were done is known by what is there: it must be exactly what was sent. Another
	// process could by chance take the same version.
	keys := make([]string, len(some))
	for i, x := range some {
		keys[i] = x.Key
	}
	found, err := s.ReadAll(ctx, keys)
	for i, r := range found {
		done[i] = r.Version == some[i].Next.Version && string(r.Value) == string(some[i].Next.Value)
	}
	return now, err
}

// List implements [record.Lister].
func (s *Store) List(ctx context.Context, prefix string) (map[string]record.Record, error) {
	all := make(map[string]record.Record)
	conflicted, err := s.do(ctx, func() error {
		return s.query(ctx, s.pool, func(rows *sql.Rows) error {
			var key []byte
			var r record.Record
			err := s.scan(rows, &r, &key)
			all[string(key)] = r
			return err
		}, s.sql.list, []byte(prefix), after(prefix))
	})
	if conflicted {
		err = errConflict
	}
	return all, err
}

// after returns the first key behind all that begin with prefix, which has a byte that is not 255.
func after(prefix string) []byte {
	b := []byte(prefix)
	for b[len(b)-1] == 0xff {
		b = b[:len(b)-1]
	}
	b[len(b)-1]++
	return b
}

// Sweep implements [record.Sweeper].
func (s *Store) Sweep(ctx context.Context, below uint64) (total int, err error) {
	for {
		n := 0
		conflicted, err := s.do(ctx, func() error {
			n, err = s.exec(ctx, s.pool, s.sql.sweep, slices.Repeat([]any{int64(below)}, strings.Count(s.sql.sweep, "?"))...)
			return err
		})
		total += n
		if err != nil || conflicted || n == 0 {
			return total, err
		}
	}
}

// Examine implements [record.Examiner]. The facts are the "database" and its "version". It warns of
// a replica, of a server that may lose what it has committed, and of a driver that prepares
// statements behind a pooler.
func (s *Store) Examine(ctx context.Context) (*core.Report, error) {
	x := examination{s, &core.Report{Facts: map[string]string{"database": s.dialect.String()}}}
	if err := x.run(ctx); err != nil {
		return nil, s.explain(err)
	}
	return x.report, nil
}

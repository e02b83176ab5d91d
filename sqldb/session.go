package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

// A session runs the statements of one request, on one connection.
type session struct {
	*Store
	conn querier
	sql  *statements // nil while the table is being located
}

// A querier is a connection, a transaction, or a stmtCache.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// A requestKind says what a request needs of its connection.
type requestKind int

const (
	reading     requestKind = iota
	writing                 // one statement, which commits by itself
	transaction             // several statements; after an error the connection is closed, which rolls them back
	locating                // anything that does not need the table
	creating                // the table, perhaps in a transaction
)

// do runs a request. If the table is missing, do creates it and runs the request again. It adds the
// remedy to an error, and reports a conflict with another transaction, after which nothing was done.
func (s *Store) do(ctx context.Context, kind requestKind, f func(session) error) (conflicted bool, err error) {
	err = s.retry(ctx, kind, f)
	if classify(s.dialect, err) == noTable {
		s.keyCheck.Store(nil)
		// Another process may create it at the same time, which some databases report as an
		// error. So what counts is whether the table exists afterwards.
		failed := s.restoreTable(ctx)
		if errors.Is(failed, core.ErrUnavailable) { // The store has refused, and the error has its remedy.
			return false, failed
		}
		err = s.retry(ctx, kind, f)
		if failed != nil && classify(s.dialect, err) == noTable {
			class := classify(s.dialect, failed)
			noReply := class == transient && codeOf(failed) == ""
			if noReply || class == readOnly || class == outOfCluster || class == conflict {
				err = failed // That is transient, unlike a missing privilege.
			} else {
				err = fmt.Errorf("%w; it could not be created: %w", err, failed)
			}
		}
	}
	switch classify(s.dialect, err) {
	case conflict:
		return true, nil
	case noKey:
		s.keyCheck.Store(nil)
		return false, s.dialect.missingKey(s.resolved.Load().key())
	}
	return false, s.explain(err)
}

// retry runs a request, and again on another connection for as long as it meets dead or read-only ones.
// After a restart of the server all idle connections are dead; after a failover behind one address they
// lead to the former primary. Each of them is closed, so the last attempt has a new connection.
func (s *Store) retry(ctx context.Context, kind requestKind, f func(session) error) error {
	run := func() error { return s.runOnce(ctx, kind, f) }
	var err error
	if kind <= writing {
		err = s.whileBusy(ctx, run) // The connection is free for a renewal during each pause.
	} else {
		err = run()
	}
	if !s.needsNewConn(err) {
		return err
	}
	for tries := s.pool.db.Stats().Idle + 2; tries > 0 && s.needsNewConn(err); tries-- {
		err = run()
	}
	return err
}

// needsNewConn reports whether an error means that its connection is unusable, but a new one may work. A balancer
// may send that to another server, and only a new session sees what an administrator has corrected.
func (s *Store) needsNewConn(err error) bool {
	switch classify(s.dialect, err) {
	case readOnly, outOfCluster, badLogFormat:
		return true
	case noPermission:
		return codeOf(err) == "1820" // The session has begun with an expired password.
	}
	return errors.Is(err, driver.ErrBadConn)
}

// runOnce runs a request once.
func (s *Store) runOnce(ctx context.Context, kind requestKind, f func(session) error) (err error) {
	conn, err := s.primaryConn(ctx)
	if err != nil {
		return err
	}
	c := session{Store: s, conn: conn, sql: s.resolved.Load()}
	if s.usesCache(ctx, kind) {
		// A prepared statement finds a connection by itself, and there is none to reserve.
		conn.Close()
		defer s.pool.put(conn, false)
		c.conn = s.stmts
		return f(c)
	}
	discard := false
	defer func() {
		discard = discard || s.address.needsRoom()
		if discard = discard || s.needsNewConn(err) || err != nil && (kind == transaction || kind == creating); discard {
			discardConn(conn)
		}
		s.pool.put(conn, !discard && (err == nil || codeOf(err) != ""))
	}()
	if c.sql == nil && kind < locating {
		if c.sql, err = c.resolve(ctx); err != nil {
			return err
		}
	}
	if s.dialect != MySQL || kind == locating || kind <= writing && !s.adapt.Load() {
		return f(c)
	}
	restore, err := c.adaptMySQL(ctx, kind)
	if err == nil {
		err = f(c)
	}
	// The program must not get its connection back with other settings.
	discard = restore != "" && c.execAll(ctx, restore) != nil
	return err
}

// usesCache reports whether a request should give its connection back, and use prepared statements. Those queue for
// the connection again, among the program's queries and in random order. A renewal has no time for that, and other
// requests do so only if no other code uses the *sql.DB.
func (s *Store) usesCache(ctx context.Context, kind requestKind) bool {
	if s.stmts == nil || kind > writing {
		return false
	}
	limit := s.MaxConns()
	mayQueueAgain := limit == 1 && s.ownsDB && !record.IsRenewal(ctx)
	return limit == 0 || mayQueueAgain
}

// discardConn makes database/sql close a connection instead of reusing it.
func discardConn(conn *sql.Conn) { _ = conn.Raw(func(any) error { return driver.ErrBadConn }) }

// query calls scan for each row of the result. The rows count only if query returns nil.
func (s session) query(ctx context.Context, scan func(*sql.Rows) error, text string, args ...any) error {
	text, args = s.dialect.prepare(text, args)
	rows, err := s.conn.QueryContext(ctx, text, slices.Concat(s.args, args)...)
	if codeOf(err) == "1205" && strings.HasPrefix(text, galeraSelect) { // No conflict: such a read locks no row.
		return fmt.Errorf("%w: %w", errBehind, err)
	}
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

// row scans the only row of a result, if there is one.
func (s session) row(ctx context.Context, text string, into ...any) error {
	return s.query(ctx, func(rows *sql.Rows) error { return rows.Scan(into...) }, text)
}

// exec returns how many rows a statement has changed.
func (s session) exec(ctx context.Context, text string, args ...any) (int, error) {
	text, args = s.dialect.prepare(text, args)
	result, err := s.conn.ExecContext(ctx, text, slices.Concat(s.args, args)...)
	if err != nil {
		return 0, err
	}
	n, err := result.RowsAffected()
	return int(n), err
}

// execAll runs statements that have no arguments, until one fails.
func (s session) execAll(ctx context.Context, texts ...string) error {
	for _, text := range texts {
		err := s.whileBusy(ctx, func() error {
			_, err := s.conn.ExecContext(ctx, text, s.args...)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

// This file has the transaction that locks a row, and what keeps a locked row from delaying other rows.

// transactionLimit returns how long a transaction may wait for its row, and how long its client may be silent.
// The result is in whole seconds, as MySQL needs it.
//
// If a machine dies, all of its transactions have therefore got the row or given up after one limit, and have ended
// after another, however many they are. A transaction that the server ends has changed nothing.
func transactionLimit(roundTrip time.Duration) time.Duration {
	return min((4*roundTrip).Truncate(time.Second)+time.Second, 5*time.Second)
}

// changeRow runs the transaction of [Store.Change]: it locks and reads the row, writes what change returns, and
// commits. After an error the caller must close the connection, which rolls the transaction back.
func (s session) changeRow(
	ctx context.Context, key string, change func(record.Record) (record.Record, bool),
) (r record.Record, done bool, err error) {
	combines, err := s.begin(ctx)
	if err != nil {
		return r, false, err
	}
	var old record.Record
	err = s.query(ctx, func(rows *sql.Rows) error { return s.scan(rows, &old) }, s.sql.lock, []byte(key))
	if classify(s.dialect, err) == conflict {
		return r, false, s.execAll(ctx, rollback) // An error would make the caller close a healthy connection.
	}
	if err != nil {
		return r, false, err
	}
	var next record.Record
	write := false
	if exists := old.Version != 0; exists {
		next, write = change(old)
	}
	switch {
	case write && combines:
		done, err = s.swapAndCommit(ctx, key, old, next)
		return r, done, err
	case write:
		r, done, err = s.swap(ctx, key, old, next)
		if err != nil {
			return r, false, err
		}
	}
	return r, done, s.commit(ctx, commit)
}

// begin begins a transaction within transactionLimit. On MySQL, adaptMySQL has set that limit. combines says that
// the connection takes several statements in one request, which saves PostgreSQL two of five round trips.
func (s session) begin(ctx context.Context) (combines bool, err error) {
	if s.dialect != PostgreSQL {
		return false, s.execAll(ctx, s.sql.begin...)
	}
	limits := postgresLimits(transactionLimit(time.Duration(s.roundTrip.Load())))
	statements := append(slices.Clone(s.sql.begin), limits)
	if !s.sql.cannotCombine.Load() {
		defer s.noteRoundTrip(time.Now())
		err := s.execAll(ctx, strings.Join(statements, "; "))
		// A driver, or a wrapper of one, may prepare every request. The server then refuses this one before it runs any part.
		cannotPrepare := []string{"42601", "42P14", "0A000"}
		if !slices.Contains(cannotPrepare, codeOf(err)) {
			return true, err
		}
		s.sql.cannotCombine.Store(true)
	}
	return false, s.execAll(ctx, statements...)
}

// swapAndCommit updates the row that the transaction has locked on PostgreSQL, and commits, in one round trip.
//
// It reports true only if the server has confirmed both. The update compares the version like any swap, so a late or
// repeated request changes nothing. If the update or the commit fails, or if the server has ended the transaction,
// nothing was stored. If the reply is lost, the outcome is unknown, and the result is an error.
func (s session) swapAndCommit(ctx context.Context, key string, old, next record.Record) (done bool, err error) {
	err = s.commit(ctx, s.sql.updateAndCommit(key, old, next))
	switch codeOf(err) {
	case "22012": // The update has changed no row, as when a trigger suppresses it.
		return false, s.execAll(ctx, rollback)
	case "42883": // A user's table has names of text, and only the driver knows how it writes those.
		s.sql.cannotCombine.Store(true)
		return false, s.execAll(ctx, rollback)
	}
	return err == nil, err
}

// commit sends a request that ends with COMMIT.
func (s session) commit(ctx context.Context, text string) error {
	err := s.execAll(ctx, text)
	if errors.Is(err, driver.ErrBadConn) {
		return errNoReply // The commit may have succeeded, so the transaction must not be repeated.
	}
	return err
}

// skipsLocked reports whether a statement about many rows can leave out the locked ones.
func (s session) skipsLocked() bool { return s.dialect != SQLite && !s.sql.cannotSkip.Load() }

// unlessCannotSkip returns the error of a statement that may have SKIP LOCKED. If the server does not know that
// clause, as MySQL before 8.0 and MariaDB before 10.6, it returns nil, and later statements do without.
func (s session) unlessCannotSkip(err error) error {
	unknownSyntax := []string{"1064", "1105", "1235", "0A000", "42601"}
	if s.skipsLocked() && slices.Contains(unknownSyntax, codeOf(err)) {
		s.sql.cannotSkip.Store(true)
		return nil
	}
	return err
}

// indexHint returns the FORCE INDEX clause for a statement about many rows on MySQL, and caches it. Without the
// hint, a statement that names most rows scans, and so locks, the whole table.
//
// The hint is "" if a user has created the table with another primary key, or if the server refuses SHOW INDEX.
func (s session) indexHint(ctx context.Context) (string, error) {
	if s.sql.indexHint.Load() == nil {
		if _, err := s.keysWith(ctx, s.sql.key()); err != nil && !isServerError(err) {
			return "", err
		}
	}
	return *cmp.Or(s.sql.indexHint.Load(), new("")), nil
}

// withoutLocked returns the swaps whose rows are not locked now, or all of them if it cannot tell. An update of MySQL
// cannot skip a row, and would keep the others locked while it waits.
func (s session) withoutLocked(ctx context.Context, hint string, swaps []record.Exchange) ([]record.Exchange, error) {
	if !s.skipsLocked() {
		return swaps, nil
	}
	keys := make([]any, len(swaps))
	for i, x := range swaps {
		keys[i] = []byte(x.Key)
	}
	rows, _, err := s.texts(ctx, s.sql.unlockedKeys(hint, len(keys)), keys...)
	if err != nil {
		return swaps, s.unlessCannotSkip(err)
	}
	unlocked := slices.Concat(rows...)
	return slices.DeleteFunc(slices.Clone(swaps), func(x record.Exchange) bool { return !slices.Contains(unlocked, x.Key) }), nil
}

// deleteUnlocked deletes those of the rows that are still unused and not locked, and returns their number.
func (s session) deleteUnlocked(ctx context.Context, rows []record.Exchange, below uint64) (int, error) {
	hint, err := s.indexHint(ctx)
	if err != nil {
		return 0, err
	}
	rows, err = s.withoutLocked(ctx, hint, rows)
	if err != nil || len(rows) == 0 {
		return 0, err
	}
	var args []any
	for _, row := range rows {
		args = append(args, []byte(row.Key))
	}
	args = append(args, int64(below))
	n, err := s.exec(ctx, s.sql.deleteUnused(hint, len(rows)), args...)
	if codeOf(err) == "1175" { // With sql_safe_updates, MariaDB refuses the form that takes a hint.
		return s.exec(ctx, s.sql.deleteUnused("", len(rows)), args...)
	}
	return n, err
}

package sqldb

import (
	"context"
	"database/sql"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// PruneFences deletes the rows of distlock_fence that no [Fence] has used for olderThan, at least an hour, and
// returns their number. Call it regularly, as in a daily job with an age of a week. A row's age counts from the first
// call after its last use, so the very first call deletes nothing.
//
// PruneFences is safe while programs run, and never makes Fence refuse a current holder. A former holder whose row
// is gone is refused by its own [core.Handle.Err]. So olderThan must exceed the time for which a machine may be frozen
// together with its clocks, any pause of a process whose release of distlock lacks PruneFences, and the longest
// fenced transaction, whose snapshot could otherwise miss the writes of the previous holder.
//
// It reads the whole table, commits each row by itself, and may wait for an open fenced transaction. It needs SELECT, UPDATE and DELETE.
func PruneFences(ctx context.Context, db *sql.DB, d Dialect, olderThan time.Duration) (removed int, err error) {
	query := d.fenceStatements().page
	switch {
	case db == nil:
		return 0, driver.OpError("prune fences", "", errclass.Invalid("the database is nil"))
	case query == "":
		return 0, driver.OpError("prune fences", "", errclass.Invalid("%v is no dialect; use PostgreSQL, MySQL or SQLite", d))
	}
	page := func(after string) ([]driver.FenceUse, error) {
		uses, err := readFenceUses(ctx, db, query, after)
		return uses, explainFence(ctx, d, err)
	}
	exec := func(statement string) (int64, error) {
		n, err := execAndCommit(ctx, db, statement)
		// A conflict means that the row is in use, so it stays. But a busy SQLite says nothing about the row.
		if d != SQLite && classify(d, err) == conflict {
			return 0, nil
		}
		return n, explainFence(ctx, d, err)
	}
	return driver.PruneFences(driver.FenceTable{Page: page, Exec: exec}, olderThan)
}

// readFenceUses returns the page of distlock_fence that follows the ID after.
func readFenceUses(ctx context.Context, db *sql.DB, query, after string) (uses []driver.FenceUse, _ error) {
	rows, err := db.QueryContext(ctx, query, after)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var use driver.FenceUse
		if err := rows.Scan(&use.ID, &use.Commits, &use.Now); err != nil {
			return nil, err
		}
		uses = append(uses, use)
	}
	return uses, rows.Err()
}

// execAndCommit returns the number of a statement's rows. It uses a transaction, because MySQL's autocommit may be off.
func execAndCommit(ctx context.Context, db *sql.DB, statement string) (int64, error) {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer func() { _ = tx.Rollback() }()
	result, err := tx.ExecContext(ctx, statement)
	if err != nil {
		return 0, err
	}
	if err := tx.Commit(); err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

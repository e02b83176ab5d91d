package sqldb

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// fenceStatements has the SQL of [Fence] in one dialect.
type fenceStatements struct {
	create string
	raise  string // takes the fields of a driver.FenceRow; returns the stored token, unless read is set
	read   string // returns the stored token of an ID
}

func (d Dialect) fenceStatements() fenceStatements {
	const insert = `INSERT INTO distlock_fence (id, resource, lock_name, token, commits) VALUES (?, ?, ?, ?, 1) `
	switch d {
	case PostgreSQL:
		return fenceStatements{create: driver.PostgresFenceTable, raise: driver.PostgresFenceRaise}
	case MySQL:
		return fenceStatements{
			create: `CREATE TABLE IF NOT EXISTS distlock_fence (id varchar(64) PRIMARY KEY, resource varchar(255) NOT NULL, ` +
				`lock_name varchar(255) NOT NULL, token varchar(20) NOT NULL, commits bigint NOT NULL) ENGINE=InnoDB CHARSET=ascii COLLATE=ascii_bin`,
			raise: insert + `ON DUPLICATE KEY UPDATE token = GREATEST(token, VALUES(token)), commits = commits + 1`,
			// A plain read would take the transaction's snapshot, before the wait for the next row.
			read: `SELECT token FROM distlock_fence WHERE id = ? FOR UPDATE`,
		}
	case SQLite:
		return fenceStatements{
			create: `CREATE TABLE IF NOT EXISTS distlock_fence (id TEXT PRIMARY KEY, resource TEXT NOT NULL, ` +
				`lock_name TEXT NOT NULL, token TEXT NOT NULL, commits INTEGER NOT NULL) WITHOUT ROWID`,
			raise: insert + `ON CONFLICT (id) DO UPDATE SET token = max(token, excluded.token), commits = commits + 1 RETURNING token`,
		}
	}
	return fenceStatements{}
}

// FenceSQL returns the statement that creates distlock_fence, the table of [Fence], or "" if d is not
// valid. Run it in a migration: Fence creates no table, because on MySQL that would commit the
// transaction. Fence names no schema, and needs SELECT, INSERT and UPDATE on the table.
//
// The table keeps a row for each lock and resource. Delete a row only when no former holder can still write.
// The columns resource and lock_name are escaped as by [strconv.QuoteToASCII], and cut to 255 bytes.
func FenceSQL(d Dialect) string { return d.fenceStatements().create }

// Fence keeps a former holder of a lock from writing. Call it first in a transaction. It fails with
// [core.ErrLost] if h is lost, or if a later holder of the lock has committed a transaction that
// fenced the same resource. Otherwise tx sees what the earlier fenced transactions wrote, and
// ends before the next one passes. After any error, tx has been rolled back.
//
// h may be of any backend. Inside [core.Do], a job or an election, pass [core.HandleFromContext].
// A handle of [core.AcquireAll] is fenced for each of its locks. For readers, permits and holds
// without a token the error matches [core.ErrInvalid], and after a release [core.ErrReleased].
//
// resource is any name for what tx writes. Locks that have the same name in different namespaces
// or backends need different resources. So do a lock and a reader-writer lock of one name, unless a key
// scheme of PostgreSQL makes them one object.
//
// A wrapper of a handle may change its Token, and needs an Unwrap method. A wrapper of a [core.Composite]
// must instead have a Handles method that wraps each member.
//
// Fence waits for an open transaction that has fenced the same lock and resource, even one of the
// same holder, until ctx ends or the database gives up. So a holder that is paused inside its
// transaction delays the next, unless the server ends idle transactions. A wait may end in a serialization
// failure, a deadlock or SQLITE_BUSY: the error wraps the driver's, and the transaction can be repeated.
//
// The protection ends with the transaction on the server, although tx may still accept statements, which
// then commit at once. MySQL ends it at a statement such as TRUNCATE or CREATE TABLE, and at a deadlock;
// SQLite when a write is cancelled, and after some other errors. So roll back when any statement fails.
//
// Fence works behind a pooler. It needs the table of [FenceSQL], which it shares with
// postgres.Fence, its equivalent for pgx.
func Fence(ctx context.Context, tx *sql.Tx, d Dialect, h core.Handle, resource string) error {
	if tx == nil {
		return driver.OpError("fence", "", errclass.Invalid("the transaction is nil"))
	}
	raise := func(row driver.FenceRow) (string, error) {
		stored, err := raiseFence(ctx, tx, d, row)
		return stored, explainFence(ctx, d, err)
	}
	rollback := func() { _ = tx.Rollback() } // tx is closed even if this fails.
	return driver.Fence(driver.FenceTx{Raise: raise, Rollback: rollback}, h, resource)
}

func raiseFence(ctx context.Context, tx *sql.Tx, d Dialect, row driver.FenceRow) (stored string, err error) {
	s := d.fenceStatements()
	if s.raise == "" {
		return "", errclass.Invalid("%v is no dialect; use PostgreSQL, MySQL or SQLite", d)
	}
	args := []any{row.ID, row.Resource, row.LockName, row.Token}
	if s.read == "" {
		err = tx.QueryRowContext(ctx, s.raise, args...).Scan(&stored)
		return stored, err
	}
	if _, err := tx.ExecContext(ctx, s.raise, args...); err != nil {
		return "", err
	}
	err = tx.QueryRowContext(ctx, s.read, row.ID).Scan(&stored)
	return stored, err
}

// explainFence adds the fix to the errors that an operator must act on, and the error of ctx to that of a
// statement that the server has cancelled.
func explainFence(ctx context.Context, d Dialect, err error) error {
	switch class := classify(d, err); {
	case class == noTable:
		return errclass.New(core.Misconfigured, err, "run this in a migration:\n%s", FenceSQL(d))
	case class == noPermission && d != SQLite:
		return errclass.New(core.Denied, err, "grant SELECT, INSERT and UPDATE on distlock_fence")
	}
	if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return err
}

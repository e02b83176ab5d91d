package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/pgschema"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// fenceRollbackTimeout bounds the rollback after a failed [Fence]. After that time pgx closes the
// connection, which also ends the transaction.
const fenceRollbackTimeout = 2 * time.Second

// FenceSQL returns the statement that creates distlock_fence, the table of [Fence]. Run it in a
// migration. Fence finds the table by search_path, and needs SELECT, INSERT and UPDATE on it.
//
// The statement is a DO block, which leaves an existing table as it is. It closes a new one to the callers of
// PostgREST, and gives it to the owner of the schema or of the database; see [pgschema.Object].
// On a server without DO, such as CockroachDB, run [driver.PostgresFenceTable].
//
// The table keeps a row for each lock and resource, until [PruneFences] deletes it.
// The columns resource and lock_name are escaped as by [strconv.QuoteToASCII], and cut to 255 bytes.
func FenceSQL() string { return driver.PostgresFenceObject().SQL() }

// Fence keeps a former holder of a lock from writing. Call it first in a transaction. It fails with
// [core.ErrLost] if h is lost, or if a later holder of the lock has committed a transaction that
// fenced the same resource. Otherwise tx sees what the earlier fenced transactions wrote, and
// ends before the next one passes. After any error, tx has been rolled back.
//
// h may be of any backend. Inside [core.Do], a job or an election, pass [core.HandleOf].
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
// Fence waits, until ctx ends, for an open transaction that has fenced the same lock and resource,
// even one of the same holder. At REPEATABLE READ and SERIALIZABLE such a wait ends in a serialization
// failure: the error wraps that of pgx, and the transaction can be repeated.
//
// So a holder that is paused inside its transaction delays the next. The server's
// idle_in_transaction_session_timeout limits that between statements, and its tcp_user_timeout during a
// large result. Neither ends a paused COPY FROM; use pg_terminate_backend.
//
// Pass the outermost transaction, because a nested one protects only its own statements. Fence takes
// one statement for each lock and works behind a pooler. It needs the table of [FenceSQL], which
// it shares with sqldb.Fence, its equivalent for database/sql.
func Fence(ctx context.Context, tx pgx.Tx, h core.Handle, resource string) error {
	if tx == nil {
		return driver.OpError("fence", "", errclass.Invalid("the transaction is nil"))
	}
	raise := func(row driver.FenceRow) (stored string, err error) {
		err = tx.QueryRow(ctx, driver.PostgresFenceRaise, row.ID, row.Resource, row.LockName, row.Token).Scan(&stored)
		return stored, explainFence(ctx, err)
	}
	rollback := func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), fenceRollbackTimeout)
		defer cancel()
		_ = tx.Rollback(ctx) // tx is closed even if this fails.
	}
	return driver.Fence(driver.FenceTx{Raise: raise, Rollback: rollback}, h, resource)
}

// A Querier runs statements, as a transaction, a connection or a pool of pgx does. The DBTX that sqlc generates is one.
type Querier interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// FenceOn is [Fence] for code that has its transaction as another interface, such as the DBTX of sqlc. If tx
// is no [pgx.Tx], the error matches [core.ErrInvalid]. For GORM and sqlx, see sqldb.FenceOn.
func FenceOn(ctx context.Context, tx Querier, h core.Handle, resource string) error {
	transaction, ok := tx.(pgx.Tx)
	if !ok && tx != nil {
		return driver.OpError("fence", "", errclass.Invalid("a %T is no transaction; pass what Begin returns, and with sqlc call WithTx first", tx))
	}
	return Fence(ctx, transaction, h, resource)
}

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
// db is a pool or a connection; for a transaction, the error matches [core.ErrInvalid].
func PruneFences(ctx context.Context, db Querier, olderThan time.Duration) (removed int, err error) {
	if _, isTx := db.(pgx.Tx); isTx || db == nil {
		return 0, driver.OpError("prune fences", "", errclass.Invalid("pass a pool or a connection; a transaction would keep all rows locked"))
	}
	page := func(after string) ([]driver.FenceUse, error) {
		rows, err := db.Query(ctx, driver.PostgresFencePage, after)
		if err != nil {
			return nil, explainFence(ctx, err)
		}
		uses, err := pgx.CollectRows(rows, pgx.RowToStructByPos[driver.FenceUse])
		return uses, explainFence(ctx, err)
	}
	exec := func(statement string) (int64, error) {
		tag, err := db.Exec(ctx, statement)
		if state := session.SQLState(err); state == "40001" || state == "40P01" { // serialization_failure, deadlock_detected
			return 0, nil // Another transaction is using the row, so it stays as it is.
		}
		return tag.RowsAffected(), explainFence(ctx, err)
	}
	return driver.PruneFences(driver.FenceTable{Page: page, Exec: exec}, olderThan)
}

// explainFence adds the fix to the errors that an operator must act on, and the error of ctx to that of a
// statement that the server has cancelled.
func explainFence(ctx context.Context, err error) error {
	switch session.SQLState(err) {
	case "42P01": // undefined_table
		return errclass.New(core.Misconfigured, err, "run this in a migration:\n%s", FenceSQL())
	case driver.PostgresNoKey:
		return driver.FenceKey().MissingOnPostgres()
	case session.CodeNoPrivilege:
		if pgschema.IsRowSecurityError(err) {
			return errclass.New(core.Denied, err, "%s", driver.PostgresFenceObject().RowSecurityFix())
		}
		return errclass.New(core.Denied, err, "grant SELECT, INSERT and UPDATE on distlock_fence, and DELETE for PruneFences")
	}
	if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return err
}

package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A Tx is an open transaction of the caller: a [pgx.Tx], or a *sql.Tx wrapped by [SQLTx].
type Tx interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// SQLTx adapts a database/sql transaction to Tx. Its driver must accept several statements in one
// Exec without arguments, as pgx and lib/pq do.
func SQLTx(tx *sql.Tx) Tx { return sqlTx{tx} }

type sqlTx struct{ tx *sql.Tx }

func (t sqlTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	result, err := t.tx.ExecContext(ctx, sql, args...)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	if n, _ := result.RowsAffected(); n > 0 {
		return pgconn.NewCommandTag("SELECT " + strconv.FormatInt(n, 10)), nil
	}
	return pgconn.CommandTag{}, nil // Not every driver counts the rows of a query.
}

func (t sqlTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return t.tx.QueryRowContext(ctx, sql, args...)
}

// AcquireTx takes the lock of that name for the rest of a transaction, in one
// round trip. The lock is released when the transaction ends, or by a rollback to
// a savepoint that is older than the call. It excludes the holders of
// Provider.NewLock(name), and it works behind a pooler of any kind.
//
// It waits until ctx is done. If the deadline of ctx passes, the error matches
// context.DeadlineExceeded and core.ErrNotAcquired, and the transaction can be used as
// before. If ctx is cancelled in another way, the driver ends the connection, and the
// transaction with it. The lock_timeout and the statement_timeout of the transaction do
// not bound the wait, and have their old values afterwards.
//
// The transaction must see what earlier holders wrote. At the isolation level REPEATABLE READ it
// does not, because its snapshot is older than the wait: the error matches [ErrSnapshot]. At
// SERIALIZABLE it does not either, but the server refuses the commit if that matters and the
// other transactions are SERIALIZABLE too. On a standby the error matches [ErrStandby].
//
// CREATE INDEX CONCURRENTLY waits for a transaction that is waiting for a lock. If the holder of
// the lock has sent that statement, neither would ever finish. So a transaction that blocks
// another statement, and has waited for one slice (Options.WaitSlice), fails with
// core.ErrDeadlock and must be rolled back.
//
// Any other error matches core.ErrUnavailable. It also matches [ErrNoTx] if tx is a pool or a
// connection outside a transaction, [ErrTxFailed] if the transaction was already aborted,
// core.ErrDeadlock if the server found a cycle of transactions, or core.ErrInvalid if the name is
// not valid.
//
// There is no fencing token: generating one would give the transaction an id, and
// hold back VACUUM for as long as the lock is held. The transaction needs no
// token, since it cannot commit once its session is lost.
//
// A transaction that has the lock already is granted it again: PostgreSQL's locks
// are reentrant. But inside [core.Do] of the same lock, AcquireTx waits for its own caller, which is logged
// after a second and named in the error of a timeout. AcquireTx uses the default namespace and key scheme; the methods
// of [Provider] and [KeyScheme] use their own.
func AcquireTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, defaultOptions, tx, core.KindLock, name, session.TxLock)
}

// TryAcquireTx is like [AcquireTx], but does not wait. If the lock is held elsewhere, the error
// matches core.ErrNotAcquired, and the transaction remains usable.
func TryAcquireTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, defaultOptions, tx, core.KindLock, name, session.TxTryLock)
}

// AcquireReadTx is like [AcquireTx], but takes the reader-writer lock of that name in shared
// mode. It queues behind a waiting writer, unless the transaction already has the lock.
func AcquireReadTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, defaultOptions, tx, core.KindRWLock, name, session.TxRead)
}

// TryAcquireReadTx is like [AcquireReadTx], but does not wait.
func TryAcquireReadTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, defaultOptions, tx, core.KindRWLock, name, session.TxTryRead)
}

// AcquireWriteTx is like [AcquireTx], but takes the reader-writer lock of that name in exclusive
// mode. Later readers are blocked until the end of a slice (Options.WaitSlice). Each slice is
// twice as long as the previous one, so readers cannot starve the writer.
func AcquireWriteTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, defaultOptions, tx, core.KindRWLock, name, session.TxWrite)
}

// TryAcquireWriteTx is like [AcquireWriteTx], but does not wait.
func TryAcquireWriteTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, defaultOptions, tx, core.KindRWLock, name, session.TxTryWrite)
}

var defaultOptions = &Options{Namespace: defaultNamespace, WaitSlice: defaultWaitSlice}

// acquireTx takes a lock for the rest of a transaction by the statement lockSQL, and waits until ctx ends.
func acquireTx(ctx context.Context, o *Options, tx Tx, kind core.Kind, name, lockSQL string) (err error) {
	defer func() { err = driver.OpError("acquire", name, err) }()
	keys, err := txKeys(o, kind, name)
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	// Inside core.Do of the same lock, the caller waits for itself. That is logged, and named in the error.
	isSameLock := func(held driver.Claimer) bool {
		c, ok := held.(*claimer)
		return ok && c.object.Keys.Data == keys.Data
	}
	finishWatch := driver.WatchSelfWait(ctx, isSameLock)
	defer func() { err = finishWatch(err) }()
	return waitInSlices(ctx, tx, lockSQL, keys, o.WaitSlice)
}

// waitInSlices runs the statement lockSQL with a lock_timeout of one slice, until the lock is granted or the deadline
// of ctx has passed. Between two slices it looks for a deadlock that the server cannot see.
func waitInSlices(ctx context.Context, tx Tx, lockSQL string, keys holds.Keys, slice time.Duration) error {
	queryCtx, cancel := txContext(ctx)
	defer cancel()
	for {
		wait := slice
		deadline, hasDeadline := ctx.Deadline()
		isLastSlice := hasDeadline && time.Until(deadline) <= slice
		if isLastSlice {
			wait = max(time.Millisecond, time.Until(deadline))
		}
		err := txAttempt(ctx, queryCtx, tx, session.TxSQL(lockSQL, keys.Data, keys.Gate, wait))
		if !errors.Is(err, core.ErrNotAcquired) {
			return err // nil if the lock was granted
		}
		if isLastSlice {
			return fmt.Errorf("%w; gave up waiting: %w", core.ErrNotAcquired, context.DeadlineExceeded)
		}
		if err := failIfBlocking(queryCtx, tx); err != nil {
			return err
		}
		slice *= 2 // The next slice begins at the end of the server's queue, and may need longer to reach the front.
	}
}

// tryTx makes one attempt. It is a slice that does not wait, so it refuses what acquireTx refuses.
func tryTx(ctx context.Context, o *Options, tx Tx, kind core.Kind, name, lock string) error {
	k, err := txKeys(o, kind, name)
	if err == nil {
		err = txAttempt(ctx, ctx, tx, session.TxTrySQL(lock, k.Data, k.Gate))
	}
	return driver.OpError("acquire", name, err)
}

func txKeys(o *Options, kind core.Kind, name string) (holds.Keys, error) {
	if name == "" {
		return holds.Keys{}, errclass.Invalid("the name is empty")
	}
	return o.keys(kind, name)
}

// txAttempt sends SQL that tries to take a lock, or waits for it for one slice, and returns a row if it has taken
// the lock. After core.ErrNotAcquired the transaction can still be used. The statements run with queryCtx, which
// may outlast the deadline of the caller's ctx.
func txAttempt(ctx, queryCtx context.Context, tx Tx, message string) error {
	tag, err := tx.Exec(queryCtx, message)
	if err != nil {
		return undoFailedAttempt(ctx, queryCtx, tx, err)
	}
	taken := tag.RowsAffected() == 1
	if !taken && !tag.Select() { // This driver does not count the rows, so ask the server.
		if err := tx.QueryRow(queryCtx, "select "+session.TxTaken).Scan(&taken); err != nil {
			return session.Classify(ctx, err)
		}
	}
	if !taken {
		return core.ErrNotAcquired
	}
	return nil
}

// undoFailedAttempt rolls back to the savepoint of an attempt that has failed with err, and returns the error for the caller.
func undoFailedAttempt(ctx, queryCtx context.Context, tx Tx, err error) error {
	state := session.SQLState(err)
	if state == "" || state == session.CodeTxFailed || state == session.CodeNoTx {
		return session.Classify(ctx, err) // There is no savepoint to roll back to.
	}
	if _, undoErr := tx.Exec(queryCtx, session.TxUndo); undoErr != nil {
		return errors.Join(session.Unavailable(undoErr), session.Unavailable(err))
	}
	if state == session.CodeDivision { // The SQL divides by zero to refuse a transaction that a lock would not protect.
		return whyTxIsRefused(queryCtx, tx)
	}
	return session.Unavailable(err)
}

// whyTxIsRefused finds out whether a transaction was refused for being on a standby, or for its isolation level.
func whyTxIsRefused(ctx context.Context, tx Tx) error {
	var standby bool
	if err := tx.QueryRow(ctx, "select pg_is_in_recovery()").Scan(&standby); err != nil {
		return session.Classify(ctx, err)
	}
	if standby {
		return ErrStandby
	}
	return ErrSnapshot
}

// failIfBlocking checks whether a statement such as CREATE INDEX CONCURRENTLY waits for this
// transaction to end. The holder of the lock may have sent that statement on another connection,
// so that the server sees no deadlock. The transaction is then made to fail, as when the server
// finds one, because only that lets the statement continue.
func failIfBlocking(ctx context.Context, tx Tx) error {
	var blocking bool
	if err := tx.QueryRow(ctx, session.TxBlocksOthers).Scan(&blocking); err != nil || !blocking {
		return session.Classify(ctx, err)
	}
	_, err := tx.Exec(ctx, "select 1 / 0")
	return fmt.Errorf("%w: a statement such as CREATE INDEX CONCURRENTLY waits for this transaction, which waits for the lock; it was ended: %w",
		core.ErrDeadlock, err)
}

// txContext returns a context that is cancelled with ctx, but ends only some time after its
// deadline. The server's lock_timeout should end the wait, and not the driver, which would close
// the connection.
func txContext(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	const grace = 2 * time.Second
	queryCtx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline.Add(grace))
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			cancel()
		}
	})
	return queryCtx, func() { stop(); cancel() }
}

package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A Tx is an open transaction of the caller's: a [pgx.Tx], or a *sql.Tx in
// [SQLTx].
type Tx interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// SQLTx makes a Tx of a transaction of database/sql. Its driver must accept
// several statements in one Exec without arguments, as those of pgx and lib/pq
// do.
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
// The transaction must see what earlier holders wrote. One of the level REPEATABLE READ
// does not, because it sees the data as it was before the wait: the error matches
// [ErrSnapshot]. One of the level SERIALIZABLE does not either, but the server refuses to
// commit it if that matters and the others are SERIALIZABLE, too. On a standby the error
// matches [ErrStandby].
//
// While the transaction waits, a CREATE INDEX CONCURRENTLY waits for it. If the holder of
// the lock has sent that, neither would ever end. So a transaction that something waits
// for, and that has waited for a slice (Options.WaitSlice), fails with core.ErrDeadlock, and must be
// rolled back.
//
// Any other error matches core.ErrUnavailable, also [ErrNoTx] if tx is a pool or a
// connection outside a transaction, [ErrTxFailed] if the transaction
// had failed before, core.ErrDeadlock if the server found a cycle of transactions, or
// core.ErrInvalid if the name is not valid.
//
// There is no fencing token: drawing one would give the transaction an id, and
// hold back VACUUM for as long as the lock is held. The transaction needs no
// token, since it cannot commit once its session is lost.
//
// A transaction that has the lock already is granted it again: PostgreSQL's locks
// are reentrant. AcquireTx uses the default namespace and key scheme; the methods
// of [Provider] use its own.
func AcquireTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, defaultKeys, tx, core.KindLock, name, session.TxLock)
}

// TryAcquireTx is AcquireTx without a wait. If the lock is held elsewhere the error
// matches core.ErrNotAcquired, and the transaction can be used as before.
func TryAcquireTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, defaultKeys, tx, core.KindLock, name, session.TxTryLock)
}

// AcquireReadTx is AcquireTx for reading: it takes the reader-writer lock of
// that name, shared. It waits behind a writer that waits, unless the transaction has the
// lock already.
func AcquireReadTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, defaultKeys, tx, core.KindRWLock, name, session.TxRead)
}

// TryAcquireReadTx is AcquireReadTx without a wait.
func TryAcquireReadTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, defaultKeys, tx, core.KindRWLock, name, session.TxTryRead)
}

// AcquireWriteTx is AcquireTx for writing: it takes the reader-writer lock of
// that name, exclusively. Later readers are kept out until the end of a slice
// (Options.WaitSlice). Each slice is twice as long as the one before, so they cannot keep
// the writer out for good.
func AcquireWriteTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, defaultKeys, tx, core.KindRWLock, name, session.TxWrite)
}

// TryAcquireWriteTx is AcquireWriteTx without a wait.
func TryAcquireWriteTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, defaultKeys, tx, core.KindRWLock, name, session.TxTryWrite)
}

var defaultKeys = &Options{Namespace: defaultNamespace}

func acquireTx(ctx context.Context, o *Options, tx Tx, kind core.Kind, name, lock string) error {
	k, err := txKeys(o, kind, name)
	if err != nil {
		return txError(name, err)
	}
	if err := ctx.Err(); err != nil {
		return txError(name, err)
	}
	within, cancel := txContext(ctx)
	defer cancel()
	// After each slice it looks whether somebody waits for the transaction. The next one is
	// twice as long, because it begins at the end of the queue.
	for slice := cmp.Or(o.WaitSlice, defaultWaitSlice); ; slice *= 2 {
		wait, last := slice, false
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= slice {
			wait, last = max(time.Millisecond, time.Until(deadline)), true
		}
		err := txAttempt(ctx, within, tx, session.TxSQL(lock, k.data, k.gate, wait))
		if !errors.Is(err, errSlice) {
			return txError(name, err)
		}
		if last {
			return txError(name, fmt.Errorf("%w; gave up waiting: %w", core.ErrNotAcquired, context.DeadlineExceeded))
		}
		if err := txCycle(within, tx); err != nil {
			return txError(name, err)
		}
	}
}

// errSlice ends a slice in which the lock was not granted. The transaction can be used.
var errSlice = errors.New("the slice is over")

// txAttempt sends a message that tries to take a lock, or waits for it for one slice.
func txAttempt(ctx, within context.Context, tx Tx, message string) error {
	tag, err := tx.Exec(within, message)
	state := session.SQLState(err)
	switch {
	case err == nil && tag.RowsAffected() == 1:
		return nil
	case err == nil && tag.Select():
		return errSlice
	case err == nil:
		var taken bool
		if err := tx.QueryRow(within, "select "+session.TxTaken).Scan(&taken); err != nil {
			return session.UnlessEnded(ctx, err)
		}
		if !taken {
			return errSlice
		}
		return nil
	case state == "":
		return session.UnlessEnded(ctx, err)
	case state == session.CodeTxFailed, state == session.CodeNoTx:
		return session.Unavailable(err) // There is no savepoint to go back to.
	}
	if _, undo := tx.Exec(within, session.TxUndo); undo != nil {
		return errors.Join(session.Unavailable(undo), session.Unavailable(err))
	}
	if state == session.CodeDivision {
		return txRefused(within, tx)
	}
	return session.Unavailable(err)
}

// txRefused finds out why a transaction is refused.
func txRefused(ctx context.Context, tx Tx) error {
	var standby bool
	if err := tx.QueryRow(ctx, "select pg_is_in_recovery()").Scan(&standby); err != nil {
		return session.UnlessEnded(ctx, err)
	}
	if standby {
		return ErrStandby
	}
	return ErrSnapshot
}

// txCycle looks whether a statement waits for this transaction to end, such as CREATE
// INDEX CONCURRENTLY. The holder of the lock may have sent it on another connection, so
// that the server sees no cycle. If so, the transaction fails, as it does when the server
// finds one: only that lets the statement go on.
func txCycle(ctx context.Context, tx Tx) error {
	var awaited bool
	if err := tx.QueryRow(ctx, session.TxAwaited).Scan(&awaited); err != nil {
		return session.UnlessEnded(ctx, err)
	}
	if !awaited {
		return nil
	}
	_, err := tx.Exec(ctx, "select 1 / 0")
	return fmt.Errorf("%w: a statement such as CREATE INDEX CONCURRENTLY waits for this transaction, which waits for the lock; it was ended: %w",
		core.ErrDeadlock, err)
}

// tryTx makes one attempt. It is a slice that does not wait, so it refuses what acquireTx refuses.
func tryTx(ctx context.Context, o *Options, tx Tx, kind core.Kind, name, lock string) error {
	k, err := txKeys(o, kind, name)
	if err == nil {
		err = txAttempt(ctx, ctx, tx, session.TxTrySQL(lock, k.data, k.gate))
	}
	if errors.Is(err, errSlice) {
		err = core.ErrNotAcquired
	}
	return txError(name, err)
}

func txKeys(o *Options, kind core.Kind, name string) (keys, error) {
	if name == "" {
		return keys{}, session.Invalid("the name is empty")
	}
	return makeKeys(o, kind, name)
}

func txError(name string, err error) error {
	if err == nil {
		return nil
	}
	return &core.Error{Op: "acquire", Name: name, Err: err}
}

// txContext returns a context that is cancelled with ctx, but ends only some time after
// its deadline: the server is to end the wait, by its lock_timeout, and not the driver,
// which would end the connection.
func txContext(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	const grace = 2 * time.Second
	within, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline.Add(grace))
	stop := context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			cancel()
		}
	})
	return within, func() { stop(); cancel() }
}

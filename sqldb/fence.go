package sqldb

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/pgschema"
)

// fenceStatements has the SQL of [Fence] in one dialect.
type fenceStatements struct {
	create string // except on PostgreSQL
	raise  string // takes the fields of a driver.FenceRow; returns the stored token, unless read is set
	read   string // returns the stored token of an ID
	page   string // implements driver.FenceTable.Page
}

// fenceStatements returns the SQL for the table of [Fence], or the zero value if d is not valid.
func (d Dialect) fenceStatements() fenceStatements {
	const insert = `INSERT INTO distlock_fence (id, resource, lock_name, token, commits) VALUES (?, ?, ?, ?, 1) `
	switch d {
	case PostgreSQL:
		return fenceStatements{raise: driver.PostgresFenceRaise, page: driver.PostgresFencePage}
	case MySQL:
		return fenceStatements{
			create: `CREATE TABLE IF NOT EXISTS distlock_fence (id varchar(64) PRIMARY KEY, resource varchar(255) NOT NULL, ` +
				`lock_name varchar(255) NOT NULL, token varchar(20) NOT NULL, commits bigint NOT NULL) ENGINE=InnoDB CHARSET=ascii COLLATE=ascii_bin`,
			raise: insert + `ON DUPLICATE KEY UPDATE token = GREATEST(token, VALUES(token)), commits = commits + 1`,
			// A plain read would take the transaction's snapshot, before the wait for the next row. The second argument is
			// random, so that no proxy has the result in its cache; a comment would make GORM keep a prepared statement for each call.
			read: `SELECT token FROM distlock_fence WHERE id = ? AND ? >= 0 FOR UPDATE`,
			page: `SELECT id, commits, UNIX_TIMESTAMP() FROM distlock_fence WHERE id > ? ORDER BY id LIMIT 500`,
		}
	case SQLite:
		return fenceStatements{
			create: `CREATE TABLE IF NOT EXISTS distlock_fence (id TEXT PRIMARY KEY, resource TEXT NOT NULL, ` +
				`lock_name TEXT NOT NULL, token TEXT NOT NULL, commits INTEGER NOT NULL) WITHOUT ROWID`,
			raise: insert + `ON CONFLICT (id) DO UPDATE SET token = max(token, excluded.token), commits = commits + 1 RETURNING token`,
			page:  `SELECT id, commits, CAST(strftime('%s', 'now') AS INTEGER) FROM distlock_fence WHERE id > ? ORDER BY id LIMIT 500`,
		}
	}
	return fenceStatements{}
}

// FenceSQL returns the statement that creates distlock_fence, the table of [Fence], or "" if d is not
// valid. Run it in a migration: Fence creates no table, because on MySQL that would commit the
// transaction. Fence names no schema, and needs SELECT, INSERT and UPDATE on the table.
//
// The table keeps a row for each lock and resource, until [PruneFences] deletes it.
// The columns resource and lock_name are escaped as by [strconv.QuoteToASCII], and cut to 255 bytes.
//
// For PostgreSQL the statement is a DO block, like that of [TableSQL]. On a server without DO, such as CockroachDB,
// run [driver.PostgresFenceTable].
func FenceSQL(d Dialect) string {
	if d == PostgreSQL {
		return driver.PostgresFenceObject().SQL()
	}
	return d.fenceStatements().create
}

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
// postgres.Fence, its equivalent for pgx. For GORM, sqlx and sqlc, see [FenceOn].
func Fence(ctx context.Context, tx *sql.Tx, d Dialect, h core.Handle, resource string) error {
	return FenceOn(ctx, tx, d, h, resource)
}

// A Querier runs statements, as a [sql.Tx] does, and the types of libraries that wrap one.
type Querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// FenceOn is [Fence] for the transaction of a library:
//
//	sqldb.FenceOn(ctx, tx.Statement.ConnPool, d, h, "accounts") // GORM, also with PrepareStmt
//	sqldb.FenceOn(ctx, tx, d, h, "accounts")                    // sqlx
//	sqldb.FenceOn(ctx, q.db, d, h, "accounts")                  // sqlc, in a method of Queries
//
// The value in tx must also have the methods Commit and Rollback of [sql.Tx]. For a pool, a connection or anything
// else, the error matches [core.ErrInvalid], and nothing is sent.
//
// Call FenceOn in the outermost transaction, which also protects the nested ones. A rollback to an earlier
// savepoint undoes the call. An error in a nested transaction of GORM rolls back the outermost one.
// If a hook of GORM fences outside Transaction, GORM keeps only the error's text, so errors.Is does not find ErrLost.
func FenceOn(ctx context.Context, tx Querier, d Dialect, h core.Handle, resource string) error {
	value := reflect.ValueOf(tx)
	nilPointer := value.Kind() == reflect.Pointer && value.IsNil()
	if tx == nil || nilPointer {
		return driver.OpError("fence", "", errclass.Invalid("the transaction is nil"))
	}
	transaction, ok := tx.(sqldriver.Tx)
	if !ok {
		return driver.OpError("fence", "", errclass.Invalid("a %T is no transaction, because it lacks Commit or Rollback; begin one: "+
			"with GORM use the argument of Transaction's function, and with sqlc call WithTx first", tx))
	}
	raise := func(row driver.FenceRow) (string, error) {
		stored, err := raiseFence(ctx, tx, d, row)
		return stored, explainFence(ctx, d, err)
	}
	rollback := func() { _ = transaction.Rollback() } // tx is closed even if this fails.
	return driver.Fence(driver.FenceTx{Raise: raise, Rollback: rollback}, h, resource)
}

// raiseFence stores the token of row unless the table has a greater one, and returns the token that is stored then.
func raiseFence(ctx context.Context, tx Querier, d Dialect, row driver.FenceRow) (stored string, err error) {
	s := d.fenceStatements()
	if s.raise == "" {
		return "", errclass.Invalid("%v is no dialect; use PostgreSQL, MySQL or SQLite", d)
	}
	args := []any{row.ID, row.Resource, row.LockName, row.Token}
	if s.read == "" {
		return queryToken(ctx, tx, s.raise, args...)
	}
	if _, err := tx.ExecContext(ctx, s.raise, args...); err != nil {
		return "", err
	}
	return queryToken(ctx, tx, s.read, row.ID, rand.Int64())
}

// queryToken returns the single value of a query. It avoids QueryRowContext: if GORM cannot prepare a
// statement, that method drops the error and returns a row whose Scan panics.
func queryToken(ctx context.Context, tx Querier, query string, args ...any) (token string, _ error) {
	rows, err := tx.QueryContext(ctx, query, args...)
	if err != nil {
		return "", err
	}
	defer rows.Close()
	if !rows.Next() {
		if err := rows.Err(); err != nil {
			return "", err
		}
		return "", sql.ErrNoRows
	}
	if err := rows.Scan(&token); err != nil {
		return "", err
	}
	if rows.Next() { // MySQL has inserted a second row instead of raising the first.
		return "", errNoKey
	}
	return token, rows.Err()
}

// explainFence adds the fix to the errors that an operator must act on, and the error of ctx to that of a
// statement that the server has cancelled.
func explainFence(ctx context.Context, d Dialect, err error) error {
	switch class := classify(d, err); {
	case class == noTable:
		return errclass.New(core.Misconfigured, err, "run this in a migration:\n%s", FenceSQL(d))
	case class == noKey:
		return d.missingKey(driver.FenceKey())
	case pgschema.IsRowSecurityError(err):
		return errclass.New(core.Denied, err, "%s", driver.PostgresFenceObject().RowSecurityFix())
	case class == noPermission && d != SQLite:
		return errclass.New(core.Denied, err, "grant SELECT, INSERT and UPDATE on distlock_fence, and DELETE for PruneFences")
	}
	if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return err
}

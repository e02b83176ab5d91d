package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

// An executor finds a connection for each request, and repeats the request if the connection was dead or the table was missing.
type executor struct {
	*database
	pool    *pool
	ownsDB  bool       // no other code uses the *sql.DB
	stmts   *stmtCache // nil except for SQLite
	address *address   // nil if the store does not check its address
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

// isAutocommit reports whether the request reads or writes the table outside a transaction.
func (k requestKind) isAutocommit() bool { return k == reading || k == writing }

// needsTable reports whether the table must have been located before the request runs.
func (k requestKind) needsTable() bool { return k != locating && k != creating }

// mayBeginTransaction reports whether a failed request may leave a transaction open.
func (k requestKind) mayBeginTransaction() bool { return k == transaction || k == creating }

// newExecutor checks the dialect and the name of the table, and returns an executor for db. It does no I/O.
func newExecutor(db *sql.DB, d Dialect, opts *Options) (*executor, error) {
	name := cmp.Or(opts.Table, DefaultTable)
	quoted, ok := d.quote(name)
	switch {
	case db == nil:
		return nil, fmt.Errorf("%w: there is no database", core.ErrInvalid)
	case d < PostgreSQL || d > SQLite:
		return nil, fmt.Errorf("%w: there is no %v; use PostgreSQL, MySQL or SQLite", core.ErrInvalid, d)
	case !ok:
		return nil, fmt.Errorf("%w: Table is %q; it must be a name, or schema.name, of letters, digits, _, - and $", core.ErrInvalid, name)
	}
	e := &executor{pool: newPool(db), database: &database{
		dialect: d,
		name:    name,
		named:   d.statements(quoted, ""),
		create:  !opts.NoCreate,
		args:    slices.Clone(opts.Args),
	}}
	if d == SQLite {
		e.pool.direct = true
		e.stmts = &stmtCache{db: db}
	}
	if !e.needsLookup() {
		e.resolved.Store(e.named)
	}
	return e, nil
}

// close frees the prepared statements, and ends the logins and the checks of the address.
func (e *executor) close() error {
	e.pool.close()
	e.address.close()
	if e.stmts != nil {
		return e.stmts.Close()
	}
	return nil
}

func (e *executor) checkPoolSize() error {
	if !e.ownsDB && e.pool.maxConns() == 1 {
		return errOneConnection
	}
	return nil
}

// read runs a query, whose rows f reads. After a conflict it retries until ctx ends: SQLite without a
// busy_timeout reports one whenever another connection writes.
func (e *executor) read(ctx context.Context, f func(session) error) error {
	for pause := time.Millisecond; ; pause = min(2*pause, 50*time.Millisecond) {
		if conflicted, err := e.do(ctx, reading, f); !conflicted {
			return err
		}
		if driver.Sleep(ctx, rand.N(pause)) != nil {
			return errConflict
		}
	}
}

// do runs a request. If the table is missing, do creates it and runs the request again. It adds the remedy to an
// error. conflicted means that another transaction was in the way, and that nothing was done.
func (e *executor) do(ctx context.Context, kind requestKind, f func(session) error) (conflicted bool, err error) {
	err = e.retry(ctx, kind, f)
	if codeOf(err) == "1176" { // MySQL: the primary key that an index hint names has been dropped.
		e.resolved.Load().indexHint.Store(nil)
		err = e.retry(ctx, kind, f)
	}
	if classify(e.dialect, err) == noTable {
		e.key.forget()
		createErr := e.restoreTable(ctx)
		if errors.Is(createErr, core.ErrUnavailable) { // The store itself has refused, and has added the remedy.
			return false, createErr
		}
		// Another process may create the table at the same time, which some databases report as an error. So what
		// counts is whether the table exists afterwards.
		err = e.retry(ctx, kind, f)
		if createErr != nil && classify(e.dialect, err) == noTable {
			err = e.notCreatedError(err, createErr)
		}
	}
	switch classify(e.dialect, err) {
	case conflict:
		return true, nil
	case noKey:
		e.key.forget()
		return false, e.dialect.missingKey(e.resolved.Load().key())
	}
	return false, e.explain(err)
}

// notCreatedError returns the error of a request whose table is missing and could not be created. A missing table
// counts as a misconfiguration, so if the creation has failed for a transient reason, only that one is returned.
func (e *executor) notCreatedError(missing, createErr error) error {
	switch classify(e.dialect, createErr) {
	case readOnly, outOfCluster, conflict:
		return createErr
	case transient:
		if !isServerError(createErr) {
			return createErr
		}
	}
	return fmt.Errorf("%w; it could not be created: %w", missing, createErr)
}

// retry runs a request, and again on another connection for as long as it meets dead or read-only ones.
// After a restart of the server all idle connections are dead; after a failover behind one address they
// lead to the former primary. Each of them is closed, so the last attempt has a new connection.
func (e *executor) retry(ctx context.Context, kind requestKind, f func(session) error) error {
	run := func() error { return e.runOnce(ctx, kind, f) }
	var err error
	if kind.isAutocommit() {
		err = whileBusy(ctx, e.database, run) // The connection is free for a renewal during each pause.
	} else {
		err = run()
	}
	if !e.needsNewConn(err) {
		return err
	}
	// That is one try for each idle connection, one for a connection that another request returns, and one for a new one.
	for tries := e.pool.idleConns() + 2; tries > 0 && e.needsNewConn(err); tries-- {
		err = run()
	}
	return err
}

// needsNewConn reports whether an error means that its connection is unusable, but a new one may work. A balancer
// may send that to another server, and only a new session sees what an administrator has corrected.
func (e *executor) needsNewConn(err error) bool {
	switch classify(e.dialect, err) {
	case readOnly, outOfCluster, badLogFormat:
		return true
	case noPermission:
		return codeOf(err) == "1820" // The session has begun with an expired password.
	}
	return errors.Is(err, sqldriver.ErrBadConn)
}

// runOnce borrows a connection, runs a request on it, and gives it back.
func (e *executor) runOnce(ctx context.Context, kind requestKind, f func(session) error) (err error) {
	conn, err := e.primaryConn(ctx)
	if err != nil {
		return err
	}
	c := session{database: e.database, conn: conn.Conn, sql: e.resolved.Load()}
	if e.usesCache(ctx, kind) {
		// A prepared statement of SQLite finds a connection by itself, so this one is not needed.
		conn.Close()
		defer e.pool.giveBack(conn)
		c.conn = e.stmts
		return f(c)
	}
	began := time.Now()
	settingsChanged := false // The program must not get its connection back with other settings.
	defer func() {
		needsRollback := err != nil && kind.mayBeginTransaction()
		e.endUse(ctx, conn, began, err, settingsChanged || needsRollback)
	}()

	if c.sql == nil && kind.needsTable() { // No request has located the table yet.
		c.sql, err = c.resolve(ctx)
		if err != nil {
			return err
		}
	}
	if !e.adaptsSession(kind) {
		return f(c)
	}
	restore, err := c.adaptMySQL(ctx, kind)
	if err == nil {
		err = f(c)
	}
	if restore != "" {
		settingsChanged = c.execAll(ctx, restore) != nil
	}
	return err
}

// adaptsSession reports whether a request must first check the session variables of MySQL, and perhaps change them.
func (e *executor) adaptsSession(kind requestKind) bool {
	if e.dialect != MySQL || kind == locating {
		return false
	}
	return kind.mayBeginTransaction() || e.adaptAlways.Load()
}

// endUse returns a connection to the pool, or closes it. Its request has run since began, and has ended with err. dirty
// says that the request has left a transaction open, or settings changed.
func (e *executor) endUse(ctx context.Context, conn *borrowedConn, began time.Time, err error, dirty bool) {
	discard := dirty || e.address.needsRoom() || e.needsNewConn(err)
	if discard {
		discardConn(conn.Conn)
	}
	replied := err == nil || isServerError(err)
	if replied && !discard {
		e.pool.put(conn, time.Since(began), record.IsRenewal(ctx))
	} else {
		e.pool.giveBack(conn)
	}
}

// usesCache reports whether a request should give its connection back, and use prepared statements. Those queue for
// the connection again, among the program's queries and in random order. A renewal has no time for that, and other
// requests do so only if no other code uses the *sql.DB.
func (e *executor) usesCache(ctx context.Context, kind requestKind) bool {
	if e.stmts == nil || !kind.isAutocommit() {
		return false
	}
	limit := e.pool.maxConns()
	mayQueueAgain := limit == 1 && e.ownsDB && !record.IsRenewal(ctx)
	return limit == 0 || mayQueueAgain
}

// primaryConn borrows a connection from the pool. It closes and skips those that are known to lead to a former
// primary.
func (e *executor) primaryConn(ctx context.Context) (*borrowedConn, error) {
	for {
		began := time.Now()
		conn, err := e.pool.get(ctx)
		e.noteProgress(ctx, began, err)
		if err != nil || e.address == nil {
			return conn, err
		}
		usable, err := e.address.admit(ctx, conn.Conn)
		if usable {
			return conn, nil
		}
		discardConn(conn.Conn)
		e.pool.giveBack(conn)
		if err != nil {
			return nil, err
		}
	}
}

// restoreTable creates the missing table, if the options allow that. On PostgreSQL it first checks
// whether the table has been moved to another schema.
func (e *executor) restoreTable(ctx context.Context) error {
	if e.dialect != PostgreSQL || e.hasSchema() {
		if !e.create {
			return nil
		}
		if e.dialect == PostgreSQL {
			return e.retry(ctx, creating, func(c session) error { return c.createInSchema(ctx) })
		}
		return e.retry(ctx, creating, func(c session) error { return c.execAll(ctx, c.sql.create) })
	}
	err := e.retry(ctx, creating, func(c session) error { return c.restorePostgres(ctx, postgresCreationLock) })
	if code := codeOf(err); code == "42883" || code == "0A000" { // CockroachDB has no advisory locks.
		err = e.retry(ctx, creating, func(c session) error { return c.restorePostgres(ctx) })
	}
	return err
}

// discardConn makes database/sql close a connection instead of reusing it. It closes that of pgx itself, because
// a *sql.DB of stdlib.OpenDBFromPool only returns the connection to its pgxpool.Pool.
func discardConn(conn *sql.Conn) {
	_ = conn.Raw(func(driverConn any) error {
		pgxConn := callPointerGetter(reflect.ValueOf(driverConn).MethodByName("Conn"))
		if c, ok := reflect.TypeAssert[interface{ Close(context.Context) error }](pgxConn); ok {
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = c.Close(ctx)
		}
		return sqldriver.ErrBadConn
	})
}

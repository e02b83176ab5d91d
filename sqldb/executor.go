package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

// An executor finds a connection for each request, and repeats the request if the connection was dead or the table was missing.
type executor struct {
	*database
	pool    pool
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
	e := &executor{pool: pool{db: db, remote: d != SQLite}, database: &database{
		table: table{dialect: d, name: name, named: d.statements(quoted, ""), create: !opts.NoCreate},
		args:  slices.Clone(opts.Args),
	}}
	e.pool.prober.db = db
	e.pool.prober.ctx, e.pool.prober.cancel = context.WithCancel(context.Background()) //nolint:fatcontext // It runs once.
	if d == SQLite {
		e.stmts = &stmtCache{db: db, byText: make(map[string]*sql.Stmt)}
	}
	if located := d == SQLite || d == PostgreSQL && e.hasSchema(); located {
		e.resolved.Store(e.named)
	}
	return e, nil
}

// close frees the prepared statements, and ends the pings and the checks of the address.
func (e *executor) close() error {
	e.pool.prober.close()
	e.address.close()
	if e.stmts != nil {
		return e.stmts.Close()
	}
	return nil
}

func (e *executor) checkPoolSize() error {
	if !e.ownsDB && e.pool.maxConns() == 1 {
		return errNoSpare
	}
	return nil
}

// requireKey returns an error unless the table has its key.
func (e *executor) requireKey(ctx context.Context, inserts bool) error {
	return e.key.require(ctx, e, inserts)
}

// read runs a query, whose rows f reads. After a conflict it retries until ctx ends: SQLite without a
// busy_timeout reports one whenever another connection writes.
func (e *executor) read(ctx context.Context, f func(session) error) error {
	for pause := time.Millisecond; ; pause = min(2*pause, 50*time.Millisecond) {
		if conflicted, err := e.do(ctx, reading, f); !conflicted {
			return err
		}
		select {
		case <-time.After(rand.N(pause)):
		case <-ctx.Done():
			return errConflict
		}
	}
}

// do runs a request. If the table is missing, do creates it and runs the request again. It adds the
// remedy to an error, and reports a conflict with another transaction, after which nothing was done.
func (e *executor) do(ctx context.Context, kind requestKind, f func(session) error) (conflicted bool, err error) {
	err = e.retry(ctx, kind, f)
	if codeOf(err) == "1176" { // The primary key that an index hint names has been dropped.
		e.resolved.Load().indexHint.Store(nil)
		err = e.retry(ctx, kind, f)
	}
	if classify(e.dialect, err) == noTable {
		e.key.forget()
		// Another process may create it at the same time, which some databases report as an
		// error. So what counts is whether the table exists afterwards.
		failed := e.restoreTable(ctx)
		if errors.Is(failed, core.ErrUnavailable) { // The store has refused, and the error has its remedy.
			return false, failed
		}
		err = e.retry(ctx, kind, f)
		if failed != nil && classify(e.dialect, err) == noTable {
			class := classify(e.dialect, failed)
			noReply := class == transient && codeOf(failed) == ""
			if noReply || class == readOnly || class == outOfCluster || class == conflict {
				err = failed // That is transient, unlike a missing privilege.
			} else {
				err = fmt.Errorf("%w; it could not be created: %w", err, failed)
			}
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

// retry runs a request, and again on another connection for as long as it meets dead or read-only ones.
// After a restart of the server all idle connections are dead; after a failover behind one address they
// lead to the former primary. Each of them is closed, so the last attempt has a new connection.
func (e *executor) retry(ctx context.Context, kind requestKind, f func(session) error) error {
	run := func() error { return e.runOnce(ctx, kind, f) }
	var err error
	if kind <= writing {
		err = whileBusy(ctx, e.database, run) // The connection is free for a renewal during each pause.
	} else {
		err = run()
	}
	if !e.needsNewConn(err) {
		return err
	}
	for tries := e.pool.db.Stats().Idle + 2; tries > 0 && e.needsNewConn(err); tries-- {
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
	return errors.Is(err, driver.ErrBadConn)
}

// runOnce runs a request once.
func (e *executor) runOnce(ctx context.Context, kind requestKind, f func(session) error) (err error) {
	conn, err := e.primaryConn(ctx)
	if err != nil {
		return err
	}
	c := session{database: e.database, conn: conn, sql: e.resolved.Load()}
	if e.usesCache(ctx, kind) {
		// A prepared statement finds a connection by itself, and there is none to reserve.
		conn.Close()
		defer e.pool.put(conn, false)
		c.conn = e.stmts
		return f(c)
	}
	discard := false
	began := time.Now()
	defer func() {
		needsRollback := err != nil && (kind == transaction || kind == creating)
		if discard = discard || e.address.needsRoom() || e.needsNewConn(err) || needsRollback; discard {
			discardConn(conn)
		}
		replied := err == nil || codeOf(err) != ""
		if replied {
			e.pool.noteReply(time.Since(began))
		}
		reusable := !discard && replied
		spare := reusable && !record.IsRenewal(ctx) // A renewal may need its connection for a second request.
		if !spare || !e.pool.offerToRenewal(conn) {
			e.pool.put(conn, reusable)
		}
	}()
	if c.sql == nil && kind < locating {
		if c.sql, err = c.resolve(ctx); err != nil {
			return err
		}
	}
	if ready := e.dialect != MySQL || kind == locating || kind <= writing && !e.adapt.Load(); ready {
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
func (e *executor) usesCache(ctx context.Context, kind requestKind) bool {
	if e.stmts == nil || kind > writing {
		return false
	}
	limit := e.pool.maxConns()
	mayQueueAgain := limit == 1 && e.ownsDB && !record.IsRenewal(ctx)
	return limit == 0 || mayQueueAgain
}

// primaryConn is pool.get for a connection that is not known to lead to a former primary.
func (e *executor) primaryConn(ctx context.Context) (*sql.Conn, error) {
	for {
		conn, err := e.pool.get(ctx)
		if err != nil || e.address == nil {
			return conn, err
		}
		usable, err := e.address.admit(ctx, conn)
		if usable {
			return conn, nil
		}
		discardConn(conn)
		e.pool.put(conn, false)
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
		return e.retry(ctx, creating, func(c session) error { return c.execAll(ctx, c.sql.create) })
	}
	err := e.retry(ctx, creating, func(c session) error { return c.restorePostgres(ctx, postgresCreationLock) })
	if code := codeOf(err); code == "42883" || code == "0A000" { // CockroachDB has no advisory locks.
		err = e.retry(ctx, creating, func(c session) error { return c.restorePostgres(ctx) })
	}
	return err
}

// discardConn makes database/sql close a connection instead of reusing it.
func discardConn(conn *sql.Conn) { _ = conn.Raw(func(any) error { return driver.ErrBadConn }) }

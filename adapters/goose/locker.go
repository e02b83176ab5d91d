// Package gooselock lets one process of many run the migrations of [goose], with a lock of
// any distlock backend.
//
//	package main
//
//	import (
//		"context"
//		"database/sql"
//		"log"
//		"os"
//
//		_ "github.com/jackc/pgx/v5/stdlib"
//		"github.com/pressly/goose/v3"
//
//		gooselock "github.com/distlock/distlock-go/adapters/goose"
//		"github.com/distlock/distlock-go/distlock"
//	)
//
//	func main() {
//		ctx := context.Background()
//		locks, err := distlock.Open(ctx, os.Getenv("DISTLOCK_URL"))
//		if err != nil {
//			log.Fatal(err)
//		}
//		defer locks.Close()
//		db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
//		if err != nil {
//			log.Fatal(err)
//		}
//		defer db.Close()
//		p, err := goose.NewProvider(goose.DialectPostgres, db, os.DirFS("migrations"),
//			goose.WithSessionLocker(gooselock.New(locks.NewLock("migrations"))))
//		if err != nil {
//			log.Fatal(err)
//		}
//		if _, err := p.Up(ctx); err != nil {
//			log.Fatal(err)
//		}
//	}
//
// A program that has nothing but the database keeps the lock in a table of it:
//
//	locks, err := sqldb.New(db, sqldb.PostgreSQL, nil)
//
// If goose and the locks share one *sql.DB, it needs at least 2 connections, because goose keeps
// one while it migrates. With SetMaxOpenConns(1), as is common for SQLite, open a second *sql.DB
// for the locks.
//
// Unlike the lockers of goose, a Locker works for every database, also behind a pooler in
// transaction mode. It also reports a lost lock.
//
// # When the lock is lost
//
// The Locker closes the connection on which goose migrates. An open transaction is rolled back,
// goose stops, and its error matches [core.ErrLost]. But database/sql hands the connection over
// only between two statements, and not in order of arrival. So the statement in flight runs to
// its end, and usually the next one too, which may be the commit of a migration.
//
// Go migrations that run without a transaction get the *sql.DB, so closing that connection does
// not stop them. If you have those, or want no further statement to begin, give goose no locker
// and pass it the context of [core.Do]:
//
//	err := core.Do(ctx, locks.NewLock("migrations"), func(ctx context.Context) error {
//		_, err := p.Up(ctx)
//		return err
//	})
//
// The drivers for PostgreSQL then also cancel the statement in flight. The driver for MySQL only
// closes its connection, so the server can still finish that statement.
//
// [goose]: https://github.com/pressly/goose
package gooselock

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/pressly/goose/v3/lock"

	"github.com/distlock/distlock-go/core"
)

// A Locker is a [lock.SessionLocker], for goose.WithSessionLocker. It uses the connection that
// goose passes only to close it when the lock is lost. Several goose providers can share a Locker.
type Locker struct {
	lock core.Lock

	mu    sync.Mutex
	holds map[*sql.Conn]*session
}

// A session is one hold, for the connection on which goose migrates.
type session struct {
	hold    core.Handle
	stopped chan struct{} // closed when watch has returned
}

// watch closes the connection if the lock is lost.
//
// Conn.Close would wait for an open transaction, which could then commit. Raw waits only for
// the mutex of driver calls, and excludes them while the driver's connection is closed.
// ErrBadConn then keeps the pool from using that connection again.
func (s *session) watch(conn *sql.Conn) {
	defer close(s.stopped)
	<-s.hold.Done()
	if conn == nil || !errors.Is(s.hold.Err(), core.ErrLost) {
		return
	}
	_ = conn.Raw(func(driverConn any) error { // Raw returns the ErrBadConn below.
		if c, ok := driverConn.(io.Closer); ok && !makeReadOnly(driverConn) {
			_ = c.Close()
		}
		return driver.ErrBadConn
	})
}

// makeReadOnly reports whether the connection is a SQLite connection that now refuses writes. Such a
// connection must not be closed during a transaction: its driver may panic in the rollback. The
// Go type does not identify it, because drivers are often wrapped; other databases reject the statement.
func makeReadOnly(driverConn any) bool {
	execer, ok := driverConn.(driver.ExecerContext)
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err := execer.ExecContext(ctx, "PRAGMA query_only = 1", nil)
	return err == nil
}

var _ lock.SessionLocker = (*Locker)(nil)

// New returns a Locker that runs migrations under the given lock. All processes that
// migrate one database must name the same lock.
func New(lock core.Lock) *Locker {
	return &Locker{lock: lock, holds: make(map[*sql.Conn]*session)}
}

// SessionLock waits for the lock until ctx ends; [core.Within] limits the wait alone. If conn is the
// only connection of the *sql.DB that the lock needs, the error matches [errors.ErrUnsupported].
func (l *Locker) SessionLock(ctx context.Context, conn *sql.Conn) error {
	h, err := l.acquire(ctx, conn)
	if err != nil {
		return err
	}
	s := &session{hold: h, stopped: make(chan struct{})}
	go s.watch(conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holds[conn] = s
	return nil
}

// A poolError is the reason of a lock of package sqldb that waits for a connection.
type poolError interface {
	error
	WaitsFor(conn *sql.Conn) bool
}

// acquire waits for the lock, unless that waits for conn.
func (l *Locker) acquire(ctx context.Context, conn *sql.Conn) (core.Handle, error) {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	outer, _ := ctx.Value(core.EventWaiting).(func(error))
	check := func(reason error) {
		if e, ok := errors.AsType[poolError](reason); ok && e.WaitsFor(conn) {
			cancel(errOnlyConn)
		}
	}
	// A lock tells the function under this key why it waits.
	h, err := l.lock.Acquire(context.WithValue(waiting, core.EventWaiting, func(reason error) {
		if check(reason); outer != nil {
			outer(reason)
		}
	}))
	if check(err); err != nil && errors.Is(context.Cause(waiting), errOnlyConn) {
		return nil, &core.Error{Op: "acquire", Name: l.lock.Name(), Err: errOnlyConn}
	}
	return h, err
}

var errOnlyConn = fmt.Errorf("%w: %w: no free connection: goose has the only one of the *sql.DB that the locks use: "+
	"give the locks a *sql.DB of their own, or raise SetMaxOpenConns", core.ErrUnavailable, errors.ErrUnsupported)

// SessionUnlock releases the lock. The error matches [core.ErrLost] if it had been lost; the
// connection is closed then. As with [core.Do], a release that fails under a valid lease is no error.
func (l *Locker) SessionUnlock(ctx context.Context, conn *sql.Conn) error {
	l.mu.Lock()
	s := l.holds[conn]
	delete(l.holds, conn)
	l.mu.Unlock()
	if s == nil {
		return &core.Error{Op: "release", Name: l.lock.Name(), Err: fmt.Errorf("%w: it is not held for this connection", core.ErrInvalid)}
	}
	err := core.Hold(ctx, s.hold, func(context.Context) error { return nil })
	<-s.stopped
	return err
}

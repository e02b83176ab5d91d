// Package migratelock lets one process of many run the migrations of [golang-migrate], with
// a lock of any distlock backend.
//
//	package main
//
//	import (
//		"context"
//		"errors"
//		"log"
//		"os"
//		"time"
//
//		"github.com/golang-migrate/migrate/v4"
//		"github.com/golang-migrate/migrate/v4/database"
//		_ "github.com/golang-migrate/migrate/v4/database/clickhouse"
//		_ "github.com/golang-migrate/migrate/v4/source/file"
//
//		migratelock "github.com/distlock/distlock-go/adapters/migrate"
//		"github.com/distlock/distlock-go/distlock"
//	)
//
//	func main() {
//		locks, err := distlock.Open(context.Background(), os.Getenv("DISTLOCK_URL"))
//		if err != nil {
//			log.Fatal(err)
//		}
//		defer locks.Close()
//		db, err := database.Open(os.Getenv("DATABASE_URL"))
//		if err != nil {
//			log.Fatal(err)
//		}
//		const wait = time.Hour // longer than the slowest migration
//		db = migratelock.Wrap(db, locks.NewLock("migrations"), wait)
//		m, err := migrate.NewWithDatabaseInstance("file://migrations", "app", db)
//		if err != nil {
//			log.Fatal(err)
//		}
//		defer m.Close()
//		m.LockTimeout = wait + time.Minute
//		if err := m.Up(); err != nil && !errors.Is(err, migrate.ErrNoChange) {
//			log.Fatal(err)
//		}
//	}
//
// This serves databases whose driver has no lock, such as ClickHouse.
//
// The drivers for PostgreSQL and MySQL keep a connection for as long as they are open. Locks of
// package sqldb on the same *sql.DB therefore need SetMaxOpenConns of 2 or more. With 1, the wait
// lasts for its whole time, and the error says that no connection is free.
//
// Wrap does not make golang-migrate work behind a pooler in transaction mode, such as
// PgBouncer. The PostgreSQL drivers take a session's advisory lock while they are opened,
// before [Wrap] can replace it. Behind such a pooler that lock is never released, and the next
// program hangs. Give golang-migrate a direct connection, or a pool in session mode.
//
// [golang-migrate]: https://github.com/golang-migrate/migrate
package migratelock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/golang-migrate/migrate/v4/database"

	"github.com/distlock/distlock-go/core"
)

// Wrap returns a driver that migrates the database of db under the given lock, in place
// of the lock that db may have. All processes that migrate one database must name the same
// lock.
//
// A process that finds the lock held waits for at most the given time; then the error
// matches [database.ErrLocked]. Choose a time that is longer than the slowest migration, or
// the replicas that start during it fail. Set the LockTimeout of the Migrate, which is 15 s by
// default, to more than that: migrate gives up after LockTimeout but cannot cancel the driver's
// wait, which goes on until Close.
//
// If the lock is lost, such as when its lease expires, no further migration begins,
// and the error matches [core.ErrLost]. The migration in progress goes on, because a
// driver cannot stop it. The Migrate cannot be used again after that.
//
// Drop removes every table, also one that has the locks. A release that fails after a
// successful Drop is therefore not reported. Other locks in that table are lost too; keep
// the table in another schema or database if that matters.
func Wrap(db database.Driver, lock core.Lock, wait time.Duration) database.Driver {
	ctx, cancel := context.WithCancel(context.Background())
	return &driver{Driver: db, lock: lock, wait: wait, ctx: ctx, cancel: cancel}
}

type driver struct {
	database.Driver
	lock core.Lock
	wait time.Duration

	ctx    context.Context //nolint:containedctx // The methods of a database.Driver get no context. Close cancels this one.
	cancel context.CancelFunc

	mu      sync.Mutex
	hold    core.Handle // nil: the lock is not held
	dropped bool        // Drop has succeeded during this hold
}

// Open opens a database as the wrapped driver does, to be migrated under the same lock.
func (d *driver) Open(url string) (database.Driver, error) {
	db, err := d.Driver.Open(url)
	if err != nil {
		return nil, err
	}
	return Wrap(db, d.lock, d.wait), nil
}

func (d *driver) Lock() error {
	h, err := core.Within(d.lock, d.wait).Acquire(d.ctx)
	if errors.Is(err, core.ErrNotAcquired) {
		return fmt.Errorf("%w: %w", database.ErrLocked, err)
	}
	if err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.ctx.Err(); err != nil { // Close ran before the hold was stored.
		return errors.Join(err, h.Release(context.Background()))
	}
	d.hold, d.dropped = h, false
	return nil
}

func (d *driver) Unlock() error {
	d.mu.Lock()
	h, dropped := d.hold, d.dropped
	d.hold = nil
	d.mu.Unlock()
	if h == nil {
		return database.ErrNotLocked
	}
	// Unlike Release, Hold does not fail finished migrations for a release that goes on in the background.
	if err := core.Hold(context.Background(), h, func(context.Context) error { return nil }); !dropped {
		return err
	}
	return nil
}

// lost returns the error of a hold that has ended, or nil.
func (d *driver) lost() error {
	d.mu.Lock()
	h := d.hold
	d.mu.Unlock()
	if h == nil {
		return nil
	}
	return h.Err()
}

// SetVersion is called before each migration, with dirty set, and after it.
func (d *driver) SetVersion(version int, dirty bool) error {
	if err := d.lost(); err != nil && dirty {
		return fmt.Errorf("migration %d was not started: %w", version, err)
	}
	return d.Driver.SetVersion(version, dirty)
}

// Drop may remove the table that has the lock, which the release then does not find.
func (d *driver) Drop() error {
	if err := d.lost(); err != nil {
		return fmt.Errorf("nothing was dropped: %w", err)
	}
	if err := d.Driver.Drop(); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dropped = true
	return nil
}

// Close ends a wait that migrate has given up, and releases the lock if it is held.
func (d *driver) Close() error {
	d.cancel()
	err := d.Unlock()
	if errors.Is(err, database.ErrNotLocked) {
		err = nil
	}
	return errors.Join(err, d.Driver.Close())
}

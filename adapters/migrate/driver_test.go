package migratelock_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	dbstub "github.com/golang-migrate/migrate/v4/database/stub"
	"github.com/golang-migrate/migrate/v4/source"
	"github.com/golang-migrate/migrate/v4/source/stub"

	migratelock "github.com/distlock/distlock-go/adapters/migrate"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// host returns the locks of one more host.
func host(t *testing.T, server *memory.Server) *memory.Provider {
	t.Helper()
	p, err := memory.New(&memory.Options{Server: server})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// A db is a database in memory, which can be told to do something in each migration.
type db struct {
	*dbstub.Stub
	run func()
}

func (d db) SetVersion(version int, dirty bool) error {
	if dirty {
		d.run()
	}
	return d.Stub.SetVersion(version, dirty)
}

// migration returns a Migrate that migrates the database by two steps, under a lock.
func migration(t *testing.T, d database.Driver, p core.LockProvider) *migrate.Migrate {
	t.Helper()
	src, err := stub.WithInstance(nil, &stub.Config{})
	if err != nil {
		t.Fatal(err)
	}
	steps := source.NewMigrations()
	for v := range uint(2) {
		steps.Append(&source.Migration{Version: v + 1, Direction: source.Up, Identifier: "STEP"})
	}
	src.(*stub.Stub).Migrations = steps
	m, err := migrate.NewWithInstance("stub", src, "stub", migratelock.Wrap(d, p.NewLock("migrations"), 10*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestPromiseThatOneProcessMigrates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		begun := 0
		data := db{&dbstub.Stub{CurrentVersion: database.NilVersion}, func() { begun++; time.Sleep(time.Second) }}
		errs := make(chan error, 3)
		for range cap(errs) {
			m := migration(t, data, host(t, server))
			go func() { errs <- m.Up() }()
		}
		for range cap(errs) {
			if err := <-errs; err != nil && !errors.Is(err, migrate.ErrNoChange) {
				t.Error(err)
			}
		}
		if begun != 2 {
			t.Errorf("%d migrations were begun, want 2", begun)
		}

		// A long migration in another process is waited for until the timeout, and nothing stays held.
		p := host(t, server)
		h, err := p.NewLock("migrations").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		m := migration(t, data, host(t, server))
		if err := m.Up(); !errors.Is(err, database.ErrLocked) {
			t.Errorf("Up returned %v, want %v", err, database.ErrLocked)
		}
		h.Release(t.Context())
		if err := m.Up(); !errors.Is(err, migrate.ErrNoChange) {
			t.Errorf("Up returned %v, want %v", err, migrate.ErrNoChange)
		}
		if all, err := p.List(t.Context(), ""); err != nil || len(all) > 0 {
			t.Errorf("%v is still held, %v", all, err)
		}
	})
}

func TestOpenAndClose(t *testing.T) {
	p := host(t, memory.NewServer())
	d, err := migratelock.Wrap(&dbstub.Stub{}, p.NewLock("migrations"), 0).Open("stub://")
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Unlock(); !errors.Is(err, database.ErrNotLocked) {
		t.Errorf("Unlock returned %v, want %v", err, database.ErrNotLocked)
	}
	if err := d.Lock(); err != nil {
		t.Fatal(err)
	}
	if err := d.Lock(); !errors.Is(err, database.ErrLocked) {
		t.Errorf("a second Lock returned %v, want %v", err, database.ErrLocked)
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
	if all, err := p.List(t.Context(), ""); err != nil || len(all) > 0 {
		t.Errorf("after Close %v is held, %v", all, err)
	}
}

// migrate gives up after its LockTimeout. The wait that it leaves behind must not take the
// lock after Close.
func TestCloseEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := host(t, memory.NewServer())
		h, err := p.NewLock("migrations").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		m := migration(t, &dbstub.Stub{CurrentVersion: database.NilVersion}, p)
		m.LockTimeout = time.Second
		if err := m.Up(); !errors.Is(err, migrate.ErrLockTimeout) {
			t.Errorf("Up returned %v, want %v", err, migrate.ErrLockTimeout)
		}
		m.Close()
		h.Release(t.Context())
		synctest.Wait()
		if all, err := p.List(t.Context(), ""); err != nil || len(all) > 0 {
			t.Errorf("after Close %v is held, %v", all, err)
		}
	})
}

// A dropHookDB is a database that calls a function in place of Drop.
type dropHookDB struct {
	*dbstub.Stub
	drop func()
}

func (d dropHookDB) Drop() error { d.drop(); return nil }

// Drop may remove the lock itself, but does not begin without it.
func TestDrop(t *testing.T) {
	p := host(t, memory.NewServer())
	drops := 0
	lose := func() {
		if _, err := p.Break(t.Context(), core.KindLock, "migrations"); err != nil {
			t.Error(err)
		}
	}
	data := dropHookDB{&dbstub.Stub{}, func() { drops++; lose() }}
	if err := migration(t, data, p).Drop(); err != nil {
		t.Errorf("a Drop that removes the lock returned %v", err)
	}
	d := migratelock.Wrap(data, p.NewLock("migrations"), 0)
	if err := d.Lock(); err != nil {
		t.Fatal(err)
	}
	lose()
	if err := d.Drop(); !errors.Is(err, core.ErrLost) || drops != 1 {
		t.Errorf("Drop after a loss returned %v, and there were %d drops", err, drops)
	}
}

func TestFailedReleaseFailsNoMigration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := memory.New(&memory.Options{Lease: time.Minute, Fault: func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpRelease {
				return errors.New("connection reset")
			}
			return nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		if err := migration(t, &dbstub.Stub{CurrentVersion: database.NilVersion}, p).Up(); err != nil {
			t.Error(err)
		}
	})
}

package gooselock_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"

	gooselock "github.com/distlock/distlock-go/adapters/goose"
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

// connector connects to a database that takes no statement.
type connector struct{}

func (connector) Connect(context.Context) (driver.Conn, error) { return conn{}, nil }
func (connector) Driver() driver.Driver                        { return nil }

type conn struct{}

func (conn) Prepare(string) (driver.Stmt, error) { return nil, errors.ErrUnsupported }
func (conn) Begin() (driver.Tx, error)           { return nil, errors.ErrUnsupported }
func (conn) Close() error                        { return nil }

// versions is the table in which goose keeps what was applied.
type versions struct {
	mu      sync.Mutex
	applied []int64
}

func (*versions) Tablename() string                                            { return "versions" }
func (*versions) CreateVersionTable(context.Context, database.DBTxConn) error  { return nil }
func (*versions) TableExists(context.Context, database.DBTxConn) (bool, error) { return true, nil }
func (*versions) Delete(context.Context, database.DBTxConn, int64) error {
	return errors.ErrUnsupported
}
func (v *versions) GetLatestVersion(context.Context, database.DBTxConn) (int64, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.applied[len(v.applied)-1], nil
}

func (v *versions) Insert(_ context.Context, _ database.DBTxConn, req database.InsertRequest) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.applied = append(v.applied, req.Version)
	return nil
}

func (v *versions) GetMigration(_ context.Context, _ database.DBTxConn, version int64) (*database.GetMigrationResult, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !slices.Contains(v.applied, version) {
		return nil, database.ErrVersionNotFound
	}
	return &database.GetMigrationResult{IsApplied: true}, nil
}

func (v *versions) ListMigrations(context.Context, database.DBTxConn) ([]*database.ListMigrationsResult, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	var all []*database.ListMigrationsResult
	for _, version := range slices.Backward(v.applied) {
		all = append(all, &database.ListMigrationsResult{Version: version, IsApplied: true})
	}
	return all, nil
}

// provider returns a goose provider that migrates the database to version 1.
func provider(t *testing.T, store database.Store, lock core.Lock, migrate func()) *goose.Provider {
	t.Helper()
	db := sql.OpenDB(connector{})
	t.Cleanup(func() { db.Close() })
	p, err := goose.NewProvider("", db, nil, goose.WithStore(store), goose.WithSessionLocker(gooselock.New(lock)), goose.WithDisableGlobalRegistry(true),
		goose.WithGoMigrations(goose.NewGoMigration(1, &goose.GoFunc{RunDB: func(context.Context, *sql.DB) error { migrate(); return nil }}, nil)))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPromiseThatOneProcessMigrates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		store := &versions{applied: []int64{0}}
		ran := make(chan struct{}, 3)
		errs := make(chan error, 3)
		for range cap(errs) {
			p := provider(t, store, host(t, server).NewLock("migrations"), func() { ran <- struct{}{}; time.Sleep(time.Second) })
			go func() {
				_, err := p.Up(t.Context())
				errs <- err
			}()
		}
		for range cap(errs) {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
		if len(ran) != 1 {
			t.Errorf("the migration ran %d times, want 1", len(ran))
		}
	})
}

func TestALossIsReported(t *testing.T) {
	p := host(t, memory.NewServer())
	m := provider(t, &versions{applied: []int64{0}}, p.NewLock("migrations"), func() {
		if n, err := p.Break(t.Context(), core.KindLock, "migrations"); n != 1 || err != nil {
			t.Errorf("%d holds were broken, %v", n, err)
		}
	})
	if _, err := m.Up(t.Context()); !errors.Is(err, core.ErrLost) {
		t.Errorf("Up returned %v, want %v", err, core.ErrLost)
	}
}

func TestUnlockWithoutALock(t *testing.T) {
	l := gooselock.New(host(t, memory.NewServer()).NewLock("migrations"))
	if err := l.SessionUnlock(t.Context(), nil); !errors.Is(err, core.ErrInvalid) {
		t.Errorf("SessionUnlock returned %v", err)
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
		locker := gooselock.New(p.NewLock("migrations"))
		if err := errors.Join(locker.SessionLock(t.Context(), nil), locker.SessionUnlock(t.Context(), nil)); err != nil {
			t.Error(err)
		}
	})
}

package sqldbtest

import (
	"context"
	"database/sql"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/sqldb"
)

// TestEveryDatabase proves on every database what locks in a table promise. TestNightlyConformance
// covers more, but takes a minute for each database.
func TestEveryDatabase(t *testing.T) {
	for name, source := range Sources(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, a := newProcess(t, source, time.Minute)
			_, b := newProcess(t, source, time.Minute)
			ctx := t.Context()
			promise := "promise of " + name // PgBouncer leads to the same table as PostgreSQL.

			h, err := a.NewLock(promise).Acquire(ctx)
			require.NoError(t, err)
			_, err = b.NewLock(promise).TryAcquire(ctx)
			require.ErrorIs(t, err, core.ErrNotAcquired)
			next := make(chan core.Handle)
			go func() {
				h, err := b.NewLock(promise).Acquire(ctx)
				if err != nil {
					t.Error(err)
				}
				next <- h
			}()
			require.NoError(t, h.Release(ctx))
			later := <-next
			require.Greater(t, later.Token(), h.Token())
			require.NoError(t, later.Release(ctx))

			for _, p := range []core.Provider{a, b} {
				keepHold(t, p.NewRWLock(promise).TryAcquireRead)
				keepHold(t, p.NewSemaphore(promise, 2).TryAcquire)
			}
			_, err = a.NewRWLock(promise).TryAcquireWrite(ctx)
			require.ErrorIs(t, err, core.ErrNotAcquired)
			_, err = b.NewSemaphore(promise, 2).TryAcquire(ctx)
			require.ErrorIs(t, err, core.ErrNotAcquired)

			report, err := a.Check(ctx)
			require.NoError(t, err)
			require.NotEmpty(t, report.Facts["version"])

			db, c := newProcess(t, source, lease/6)
			dead, err := c.NewLock(promise).Acquire(ctx)
			require.NoError(t, err)
			require.NoError(t, db.Close()) // Now its provider cannot renew.
			later, err = b.NewLock(promise).Acquire(ctx)
			require.NoError(t, err)
			require.ErrorIs(t, dead.Err(), core.ErrLost)
			require.Greater(t, later.Token(), dead.Token())
		})
	}
}

// A program that closes its database too early gets an error at once, and is not kept waiting.
func TestClosedDatabase(t *testing.T) {
	for name, source := range Sources(t) {
		t.Run(name, func(t *testing.T) {
			db, p := newProcess(t, source, lease)
			require.NoError(t, db.Close())
			_, err := p.NewLock("closed").Acquire(t.Context())
			require.ErrorIs(t, err, core.ErrClosed)
			require.ErrorContains(t, err, "close the provider first")
		})
	}
}

// newProcess returns a provider with its own connections, like that of another process, and its database.
func newProcess(t *testing.T, source string, lease time.Duration) (*sql.DB, *sqldb.Provider) {
	t.Helper()
	db, dialect, err := Open(source)
	require.NoError(t, err)
	p, err := sqldb.New(db, dialect, &sqldb.Options{Lease: lease, Poll: 10 * time.Millisecond, CloseDB: true})
	require.NoError(t, err)
	t.Cleanup(func() { p.Close() })
	return db, p
}

// keepHold calls an acquire method, which must succeed, and keeps the handle until the test ends. The garbage
// collector would release the hold of a dropped handle.
func keepHold(t *testing.T, acquire func(context.Context) (core.Handle, error)) {
	t.Helper()
	h, err := acquire(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { runtime.KeepAlive(h) })
}

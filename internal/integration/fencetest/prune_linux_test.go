package fencetest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

const day = 24 * time.Hour

func (d *database) prune(ctx context.Context, olderThan time.Duration) (int, error) {
	if d.Native {
		return postgres.PruneFences(ctx, d.pool, olderThan)
	}
	return sqldb.PruneFences(ctx, d.db, d.Dialect, olderThan)
}

func (d *database) requirePruned(t *testing.T, want int) {
	t.Helper()
	removed, err := d.prune(t.Context(), day)
	require.NoError(t, err)
	require.Equal(t, want, removed)
}

// pass makes the marks older.
func (d *database) pass(t *testing.T, elapsed time.Duration) {
	t.Helper()
	d.exec(t, fmt.Sprintf("UPDATE distlock_fence SET commits = commits - %d WHERE commits > %[1]d", elapsed.Nanoseconds()))
}

func TestPruneDeletesOnlyUnusedRows(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		const orders = 1200 // several pages
		rows := []string{`('not '' ours', 'entries', '', '1', 1)`}
		for i := range orders {
			rows = append(rows, fmt.Sprintf("('%064x', 'entries', 'order', '1', %d)", i, []int{1, 2, 1e9}[i%3]))
		}
		d.exec(t, "INSERT INTO distlock_fence VALUES "+strings.Join(rows, ", "))
		p := memoryLocks(t)
		old := former(t, p.NewLock("busy"))
		busy := acquire(t, p.NewLock("busy"))
		idle := acquire(t, p.NewLock("idle"))
		require.NoError(t, d.write(t.Context(), busy, "busy"))
		require.NoError(t, d.write(t.Context(), idle, "idle"))

		d.requirePruned(t, 0)
		require.ErrorIs(t, d.write(t.Context(), old, "late"), core.ErrLost)
		d.pass(t, day-time.Hour)
		d.requirePruned(t, 0)
		require.NoError(t, d.write(t.Context(), busy, "busy"))
		d.pass(t, 2*time.Hour)
		d.requirePruned(t, orders+1)
		require.ErrorIs(t, d.write(t.Context(), old, "late"), core.ErrLost)
		require.NoError(t, d.write(t.Context(), idle, "idle"))
		d.pass(t, 2*day)
		d.requirePruned(t, 1)
	})
}

// A pausedHandle is paused right after its first check.
type pausedHandle struct {
	core.Handle
	pause func() // nil once it has run
}

func (p *pausedHandle) Unwrap() core.Handle { return p.Handle }

func (p *pausedHandle) Err() error {
	err := p.Handle.Err()
	if p.pause != nil {
		p.pause()
		p.pause = nil
	}
	return err
}

func TestFenceRefusesAHolderThatOutsleptItsRow(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		p := memoryLocks(t)
		old := acquire(t, p.NewLock("a"))
		paused := &pausedHandle{old, func() {
			_, err := distlock.Break(t.Context(), p, core.KindLock, "a")
			require.NoError(t, err)
			<-old.Done()
			require.NoError(t, d.write(t.Context(), acquire(t, p.NewLock("a")), "next"))
			d.requirePruned(t, 0)
			d.pass(t, 2*day)
			d.requirePruned(t, 1)
		}}
		require.ErrorIs(t, d.write(t.Context(), paused, "late"), core.ErrLost)
		require.Equal(t, []string{"next"}, d.authors(t))
	})
}

func TestPruneSparesARowThatIsFencedMeanwhile(t *testing.T) {
	for _, name := range []string{"pgx", "pgx serializable", "pq", "pq serializable", "mariadb"} {
		t.Run(name, func(t *testing.T) {
			kind, level, _ := strings.Cut(name, " ")
			c := newClient(t, kind)
			if level != "" {
				c.Source = withParam(t, c.Source, "default_transaction_isolation", level)
			}
			d := c.openFor(t)
			d.createTables(t)
			lock := memoryLocks(t).NewLock("a")
			old := former(t, lock)
			require.NoError(t, d.write(t.Context(), old, "old"))
			d.requirePruned(t, 0)
			d.pass(t, 2*day)
			open := d.beginFenced(t, acquire(t, lock))
			var pruner errgroup.Group
			pruner.Go(func() error {
				_, err := d.prune(t.Context(), day)
				return err
			})
			d.awaitWaiter(t)
			require.NoError(t, open.finish("next"))
			require.NoError(t, pruner.Wait())
			require.ErrorIs(t, d.write(t.Context(), old, "late"), core.ErrLost)
		})
	}
}

func TestPruneRefusesBadInput(t *testing.T) {
	eachDatabase(t, func(t *testing.T, d *database) {
		_, err := d.prune(t.Context(), 7)
		require.ErrorIs(t, err, core.ErrInvalid)
		_, err = sqldb.PruneFences(t.Context(), d.db, 0, day)
		require.ErrorIs(t, err, core.ErrInvalid)
		_, err = sqldb.PruneFences(t.Context(), nil, d.Dialect, day)
		require.ErrorIs(t, err, core.ErrInvalid)
		d.exec(t, "DROP TABLE distlock_fence")
		_, err = d.prune(t.Context(), day)
		require.ErrorContains(t, err, sqldb.FenceSQL(d.Dialect))
		if d.Native {
			tx, err := d.pool.Begin(t.Context())
			require.NoError(t, err)
			defer tx.Rollback(t.Context())
			_, err = postgres.PruneFences(t.Context(), tx, day)
			require.ErrorIs(t, err, core.ErrInvalid)
		}
	})
}

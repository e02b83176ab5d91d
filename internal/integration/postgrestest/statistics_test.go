//go:build unix

package postgrestest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
)

// pg_stat_statements has room for a fixed number of entries, and evicts the application's for new ones. The test
// uses everything with many names and times, and looks for entries that differ only in their numbers.
func TestNoStatementDependsOnANameOrATime(t *testing.T) {
	t.Parallel()
	pg := testenv.NewPostgres(t, testenv.PostgresConfig{Settings: map[string]string{"shared_preload_libraries": "pg_stat_statements"}})
	c := connect(t, pg.URL())
	exec(t, c, "create extension pg_stat_statements; "+postgres.FenceSQL())
	holder := open(t, pg.URL(), nil)
	p := open(t, pg.URL(), nil)
	inTransaction := connect(t, pg.URL())

	const rounds = 6
	for round := range rounds {
		name := fmt.Sprint("order ", round)
		for _, object := range []func(*postgres.Provider) core.Lock{
			func(p *postgres.Provider) core.Lock { return p.NewLock(name) },
			func(p *postgres.Provider) core.Lock { return core.Writer(p.NewRWLock(name)) },
			func(p *postgres.Provider) core.Lock { return p.NewSemaphore(name, 1) },
		} {
			h := acquire(t, object(holder))
			ordinary := make(chan core.Handle, 1)
			go func() { ordinary <- acquire(t, object(p)) }()
			awaitWaiters(t, holder, name, 1)
			release(t, h)
			h = receive(t, ordinary)
			standby := standBy(t, object(holder))
			awaitWaiters(t, holder, name, 1)
			release(t, h)
			release(t, receive(t, standby))
		}

		h := acquire(t, p.NewLock(name))
		require.NoError(t, core.WriteValue(t.Context(), h, name))
		ctx, cancel := context.WithTimeout(t.Context(), hangs+time.Duration(round)*time.Second)
		require.NoError(t, pgx.BeginFunc(ctx, inTransaction, func(tx pgx.Tx) error {
			require.ErrorIs(t, postgres.TryAcquireTx(ctx, tx, name), core.ErrNotAcquired)
			require.NoError(t, postgres.AcquireTx(ctx, tx, name+" in a transaction"))
			require.NoError(t, postgres.AcquireReadTx(ctx, tx, name+" to read"))
			require.NoError(t, postgres.AcquireWriteTx(ctx, tx, name+" to write"))
			return postgres.Fence(ctx, tx, h, name)
		}))
		cancel()
		_, err := holder.Break(t.Context(), core.KindLock, name)
		require.NoError(t, err)
		awaitLoss(t, h)
	}

	// Some statements have a variant for each kind of object, and for keys that are pairs.
	rows, _ := c.Query(t.Context(), `select count(*) || ' of ' || min(query) from pg_stat_statements
		group by regexp_replace(query, '-?[0-9a-f]*[0-9][0-9a-f]*', '', 'g') having count(*) >= $1`, rounds/2)
	repeated, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(t, err)
	require.Empty(t, repeated)
	for _, used := range []string{"%pg_advisory_lock(%", "%listen %", "%pg_advisory_xact_lock(%"} {
		require.Positive(t, query[int](t, c, "select count(*) from pg_stat_statements where query like $1", used), used)
	}
}

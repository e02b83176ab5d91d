//go:build unix

package sqldbtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/sqldb"
)

// pg_stat_statements has room for 5,000 entries, and then evicts those of the application. Each kind of call is made here
// for 256 names, and each batch in as many sizes. So a statement with an entry for each would exceed the bound alone.
func TestStatisticsOfPostgresGetFewEntries(t *testing.T) {
	t.Parallel()
	const names = 256
	ctx := t.Context()
	server := testenv.NewPostgres(t, testenv.PostgresConfig{Settings: map[string]string{"shared_preload_libraries": "pg_stat_statements"}})
	source := "postgres " + server.URL() + "&default_query_exec_mode=exec"
	db, p := providerWithTable(t, source, "")
	_, s := newStore(t, source, "")
	execute(t, db, "CREATE EXTENSION pg_stat_statements", sqldb.FenceSQL(sqldb.PostgreSQL))

	var keys []string
	var swaps []record.Exchange
	for i := range names {
		name := fmt.Sprint("order:", i)
		require.NoError(t, core.NewJob(p, name, core.Every(time.Hour, time.UTC), nil).Force(ctx, func(context.Context) error { return nil }))
		h := tryAcquire(t, p.NewLock(name))
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		require.NoError(t, sqldb.Fence(ctx, tx, sqldb.PostgreSQL, h, name))
		require.NoError(t, tx.Commit())
		_, err = p.Inspect(ctx, name)
		require.NoError(t, err)
		_, err = p.List(ctx, name)
		require.NoError(t, err)
		require.NoError(t, h.Release(ctx))

		keys = append(keys, "l"+name)
		swaps = append(swaps, record.Exchange{Key: "l" + name})
		_, done, err := s.Change(ctx, keys[i], func(old record.Record) (record.Record, bool) {
			return record.Record{Version: old.Version + 1, Value: old.Value}, true
		})
		require.NoError(t, err)
		require.True(t, done)
		_, err = s.ReadAll(ctx, keys)
		require.NoError(t, err)
		_, _, err = s.SwapAll(ctx, swaps)
		require.NoError(t, err)
		_, err = s.Sweep(ctx, uint64(i))
		require.NoError(t, err)
	}
	_, err := sqldb.PruneFences(ctx, db, sqldb.PostgreSQL, time.Hour) // It marks each row.
	require.NoError(t, err)
	execute(t, db, "UPDATE distlock_fence SET commits = commits - 7200 * 1e9::bigint") // The marks are two hours old.
	pruned, err := sqldb.PruneFences(ctx, db, sqldb.PostgreSQL, time.Hour)
	require.NoError(t, err)
	require.Equal(t, names, pruned)

	var entries int
	require.NoError(t, db.QueryRow("SELECT count(*) FROM pg_stat_statements").Scan(&entries))
	t.Log(entries, "entries")
	require.Less(t, entries, names)
}

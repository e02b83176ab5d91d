//go:build unix

package mongodbtest

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/mongodb"
)

// TestNightlyShardedCluster uses one cluster for all its cases, because four servers are slow to start.
func TestNightlyShardedCluster(t *testing.T) {
	locktest.Nightly(t)
	cluster := testenv.NewShardedMongoDB(t, 2)
	open := func(t *testing.T) *process {
		return newProcess(t, byURL(cluster.URL()), mongodb.Options{Lease: longLease})
	}

	// A change stream would report the release only after every shard has written something later.
	t.Run("waiters poll", func(t *testing.T) {
		a, b := open(t), open(t)
		for range 2 {
			h, granted := acquire(t, a, "x"), queue(t, b, "x")
			require.NoError(t, h.Release(t.Context()))
			require.NoError(t, granted().Release(t.Context()))
		}
		report, err := b.Check(t.Context())
		require.NoError(t, err)
		require.Equal(t, "sharded cluster", report.Facts["deployment"])
		require.Equal(t, "poll", report.Facts["waiters"])
		require.NotContains(t, fmt.Sprint(report.Warnings), "change stream")
		require.Empty(t, b.sent("aggregate"))
		require.Empty(t, b.observed(core.EventDegraded))
	})

	t.Run("the locks move between the shards", func(t *testing.T) {
		const collection = "test." + mongodb.DefaultCollection
		keeper := open(t)
		admin := func(command bson.D) {
			require.NoError(t, keeper.client.Database("admin").RunCommand(t.Context(), command).Err())
		}
		kept := acquire(t, keeper, "kept")
		admin(bson.D{{Key: "shardCollection", Value: collection}, {Key: "key", Value: bson.M{"_id": 1}}})

		var holds atomic.Int64
		var last atomic.Pointer[core.Handle]
		ctx, stop := context.WithCancel(t.Context())
		var contenders sync.WaitGroup
		defer contenders.Wait()
		defer stop()
		for range 3 {
			l := open(t).NewLock("contended")
			contenders.Go(func() {
				for ctx.Err() == nil {
					holdOnce(ctx, t, l, &last, &holds)
				}
			})
		}
		for i := range 4 { // The first move may find the range on its shard already.
			admin(bson.D{
				{Key: "moveRange", Value: collection}, {Key: "min", Value: bson.M{"_id": bson.MinKey{}}}, {Key: "max", Value: bson.M{"_id": bson.MaxKey{}}},
				{Key: "toShard", Value: fmt.Sprint("shard", i%2)}, {Key: "waitForDelete", Value: true},
			})
			before := holds.Load()
			eventually(t, "the lock is granted after the move", func() bool { return holds.Load() > before+3 })
			_, err := open(t).NewLock("kept").TryAcquire(t.Context())
			require.ErrorIs(t, err, core.ErrNotAcquired)
		}
		require.NoError(t, kept.Release(t.Context()))
	})
}

// holdOnce acquires and releases a lock. It checks that the last hold has ended, had a smaller token, and has left its value.
func holdOnce(ctx context.Context, t *testing.T, l core.Lock, last *atomic.Pointer[core.Handle], holds *atomic.Int64) {
	h, err := l.Acquire(ctx)
	if err != nil {
		assert.Error(t, ctx.Err(), "Acquire returned %v", err)
		return
	}
	if before := last.Swap(&h); before != nil {
		assert.Error(t, (*before).Err(), "the lock has two holders")
		assert.Greater(t, h.Token(), (*before).Token())
	}
	// A move holds requests back for a moment, which both calls must outlast.
	value, err := core.ReadValue(t.Context(), l)
	assert.NoError(t, err)
	count, _ := strconv.ParseInt(value.Text, 10, 64) // The first holder finds none.
	assert.GreaterOrEqual(t, count, holds.Load(), "a confirmed value is lost")
	assert.NoError(t, core.WriteValue(t.Context(), h, fmt.Sprint(holds.Load()+1)))
	holds.Add(1)
	assert.NotErrorIs(t, h.Release(t.Context()), core.ErrLost)
}

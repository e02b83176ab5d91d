package torture

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/verify/mutants"
)

// Each defect is in the step by which a backend excludes, so contention alone shows it.
func TestNightlyDefectsAreFoundOnLargeBackends(t *testing.T) {
	locktest.Nightly(t)
	t.Setenv("GOFLAGS", os.Getenv("GOFLAGS")+" -tags=alldrivers,etcd,mongodb,nogcs,noazblob")
	program{
		"s3": {{"a write that a bucket has refused counts", []mutants.Edit{
			{File: "core/bucket/store.go", Old: "record.Record{}, false, s.conflicts.Note(key, old.Version)", New: "old, true, nil"},
		}, overlap(core.KindLock)}},
		"dynamodb": {{"a write that DynamoDB has refused counts", []mutants.Edit{
			{File: "dynamodb/store.go", Old: "err = s.conflicts.Note(key, old.Version)", New: "return old, true, nil"},
		}, overlap(core.KindLock)}},
		"etcd": {{"one key too many holds", []mutants.Edit{
			{File: "etcd/internal/locks/queue.go", Old: "len(q) < a.Limit", New: "len(q) <= a.Limit"},
		}, overlap(core.KindSemaphore)}},
		"kubernetes": {{"a patch without a resourceVersion", []mutants.Edit{
			{File: "kubernetes/store.go", Old: "l.Metadata.ResourceVersion = old.Tag", New: ""},
		}, overlap(core.KindLock)}},
		"mongodb": {{"an update that matches later versions too", []mutants.Edit{
			{File: "mongodb/store.go", Old: `"version": int64(r.Version)}`, New: `"version": bson.M{"$gte": int64(r.Version)}}`},
		}, overlap(core.KindLock)}},
	}.find(t, Config{
		For: 10 * time.Second, Processes: 4, Actors: 2, Rest: 50 * time.Millisecond,
		Objects: []Object{{Kind: core.KindLock, Name: "a"}, {Kind: core.KindLock, Name: "b"}, {Kind: core.KindSemaphore, Name: "a", Limit: 1}},
	})
}

func TestNightlyDefectsOfPartitionGroupsAreFound(t *testing.T) {
	locktest.Nightly(t)
	const run = "func (g *PartitionGroup) Run(ctx context.Context, fn func(ctx context.Context, partition string) error) error {\n"
	const releaseWhenToldToStop = `
		original := fn // of the program
		fn = func(ctx context.Context, partition string) error {
			context.AfterFunc(ctx, func() { Leading(ctx).Release(context.Background()) })
			return original(ctx, partition)
		}
	`
	worker := build(t, mutants.Edit{File: "core/partitions.go", Old: run, New: run + releaseWhenToldToStop})
	_, err := Group(t.Context(), "file", Config{Worker: worker}, 1)
	require.ErrorContains(t, err, "a lock was released before its function had returned")
}

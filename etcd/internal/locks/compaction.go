package locks

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

const (
	// compactionExpectedBy is the revision by which a cluster with auto-compaction has probably
	// compacted. The history has at least 10 MB by then.
	compactionExpectedBy = 100_000

	// compactionWindow is how many revisions after each multiple of compactionExpectedBy make a grant check the history.
	compactionWindow = 16
)

// CompactionWarning returns a warning if a cluster at that revision should have compacted and never has, or else "".
// It reads a key at the first revision, which fails once there has been a compaction.
func CompactionWarning(ctx context.Context, c *conn.Conn, key string, revision int64) (string, error) {
	if revision < compactionExpectedBy {
		return "", nil
	}
	switch _, err := c.Get(ctx, key, clientv3.WithRev(1)); {
	case errors.Is(err, rpctypes.ErrCompacted):
		return "", nil
	case err != nil:
		return "", err
	}
	return fmt.Sprintf("etcd has never compacted its %d revisions, and every hold adds two until the database is full: "+
		"start etcd with --auto-compaction-retention=1h", revision), nil
}

// checkCompaction reports, in the background, a history that will fill the database. etcd does not compact by
// default, and a provider must not do so, because that would also drop the history of other programs.
//
// The claim's revision decides whether to check. So all processes together send a few requests in
// compactionExpectedBy revisions, however briefly each lives. The caller must be a running Claim or Wait.
func (c *claim) checkCompaction() {
	m := c.m
	revision := c.created
	round := revision / compactionExpectedBy
	if revision%compactionExpectedBy >= compactionWindow || m.compactionRound.Swap(round) == round {
		return
	}
	m.Engine.GiveBack(func(ctx context.Context) error {
		warning, _ := CompactionWarning(ctx, m.conn, c.key, revision) // The next round tries again.
		if warning != "" {
			err := errors.New(warning)
			m.Engine.Observe(ctx, core.Event{Type: core.EventDegraded, Err: err})
			driver.LogError(ctx, m.Engine.NewLock(c.name, c.Claimer), "the history of etcd keeps growing", err)
		}
		return nil
	})
}

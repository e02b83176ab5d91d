//go:build unix

package etcdtest

import (
	"bytes"
	"context"
	"log"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd"
	"github.com/distlock/distlock-go/internal/testenv"
)

// The test is not parallel, because it reads the default log.
func TestNightlyGrantsReportAHistoryThatKeepsGrowing(t *testing.T) {
	locktest.Nightly(t)
	var logged bytes.Buffer
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	var events atomic.Int64
	observer := core.ObserverFunc(func(_ context.Context, e core.Event) {
		if e.Type == core.EventDegraded {
			events.Add(1)
		}
	})
	c := newClient(t, testenv.NewEtcd(t, testenv.EtcdConfig{}).Addrs()...)
	shortLived := func(observer core.Observer) {
		p := c.provider(t, etcd.Options{Observer: observer, RawNames: true}) // With raw names, only holds add revisions.
		for range 2 {
			require.NoError(t, acquire(t, p.NewLock("a")).Release(t.Context()))
		}
		require.NoError(t, p.Close())
	}
	shortLived(observer)
	require.Zero(t, events.Load())

	var writers errgroup.Group
	writers.SetLimit(256)
	for range 100_000 - 5 {
		writers.Go(func() error {
			_, err := c.Put(t.Context(), "other", "")
			return err
		})
	}
	require.NoError(t, writers.Wait())
	shortLived(observer)
	shortLived(nil)
	_, err := c.Compact(t.Context(), 2)
	require.NoError(t, err)
	shortLived(observer)
	require.EqualValues(t, 1, events.Load())
	require.Equal(t, 1, strings.Count(logged.String(), "--auto-compaction-retention"), logged.String())
}

//go:build unix

package postgrestest

import (
	"context"
	"crypto/rand"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/postgres"
)

// A provider at MaxHolds cannot even read a value, so its member must keep room to hear of new members.
func TestAMemberAtMaxHoldsGivesPartitionsToNewMembers(t *testing.T) {
	t.Parallel()
	url := backends.Named("postgres").Shared(t)
	group := rand.Text()
	var partitions []string
	for i := range 40 {
		partitions = append(partitions, strconv.Itoa(i))
	}
	var members sync.WaitGroup
	t.Cleanup(members.Wait)
	var degraded atomic.Bool
	join := func(maxHolds int) *atomic.Int64 {
		p, err := postgres.Open(t.Context(), url, &postgres.Options{MaxHolds: maxHolds, Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			degraded.CompareAndSwap(false, e.Type == core.EventDegraded)
		})})
		require.NoError(t, err)
		running := new(atomic.Int64)
		members.Go(func() {
			defer p.Close()
			assert.ErrorIs(t, core.NewPartitionGroup(p, group, partitions).Run(t.Context(), func(ctx context.Context, _ string) error {
				running.Add(1)
				defer running.Add(-1)
				<-ctx.Done()
				return nil
			}), context.Canceled)
		})
		return running
	}
	first := join(30)
	require.Eventually(t, degraded.Load, 3*time.Minute, 50*time.Millisecond)
	second := join(100)
	require.Eventually(t, func() bool { return first.Load() == 20 && second.Load() == 20 }, 3*time.Minute, 50*time.Millisecond)
}

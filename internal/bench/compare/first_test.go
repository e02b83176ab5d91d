//go:build linux

package compare

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

func TestNightlyFirstLockTakesOneMoreRoundTrip(t *testing.T) {
	locktest.Nightly(t)
	for name, peer := range map[string]Library{"redis": {"redsync", openRedsync}, "postgres": {"pgx", openAdvisory}} {
		t.Run(name, func(t *testing.T) {
			d := backends.Named(name).New(t, backends.Config{})
			ours := roundTripsToFirstLock(t, d, Library{Ours, openDistlock})
			theirs := roundTripsToFirstLock(t, d, peer)
			t.Logf("%d round trips, and %d with %s", ours, theirs, peer.Name)
			assert.LessOrEqual(t, ours, theirs+1)
		})
	}
}

// roundTripsToFirstLock returns the least count of a few new clients. The first one also prepares the server.
func roundTripsToFirstLock(t *testing.T, d *backends.Deployment, l Library) int {
	proxy := faultproxy.New(t, d.Addrs[0])
	proxy.SetRoundTrip(20 * time.Millisecond)
	at, err := d.Via([]string{proxy.Addr()})
	require.NoError(t, err)
	var counts []int
	for range 4 {
		turns := countNewTurns(proxy)
		c, err := l.open(t.Context(), at, slowRetry)
		require.NoError(t, err)
		release, err := c.acquire(t.Context(), l.Name)
		require.NoError(t, err)
		counts = append(counts, int(turns.Load()))
		require.NoError(t, release())
		require.NoError(t, c.close())
	}
	return slices.Min(counts)
}

// countNewTurns counts the round trips of new connections. The last message of a closed client may still be under way.
func countNewTurns(proxy *faultproxy.Proxy) *atomic.Int64 {
	old := proxy.Stats().Connections
	var turns atomic.Int64
	var last sync.Map // connection -> direction
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if before, _ := last.Swap(e.Conn, e.Direction); e.Conn > old && e.Direction == faultproxy.Up && before != e.Direction {
			turns.Add(1)
		}
		return faultproxy.Forward
	})
	return &turns
}

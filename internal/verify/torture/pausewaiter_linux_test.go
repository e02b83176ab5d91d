package torture

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// An outage of the servers delays the verdict on a paused waiter, but does not prevent it.
func TestPatienceExcludesServerFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const outage, patience = time.Minute, 30 * time.Second
		d := &controller{Patience: patience}
		awaitAcquireAfter := func(delay time.Duration) bool {
			start := time.Now()
			return d.await(func() bool { return time.Since(start) >= outage }, func() bool { return time.Since(start) >= delay })
		}
		require.True(t, awaitAcquireAfter(outage+patience-time.Second))
		require.False(t, awaitAcquireAfter(outage+patience+time.Second))
	})
}

//go:build linux

package footprint

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A peer whose lock excluded nobody would look cheap.
func TestPeersExclude(t *testing.T) {
	t.Parallel()
	for _, subject := range selected(t, "pg_advisory_lock,pglock,GET_LOCK,redislock") {
		t.Run(subject.Name, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			s, err := subject.start(ctx)
			requireMeasured(t, err)
			t.Cleanup(func() { require.NoError(t, s.close()) })
			at, err := subject.endpoint(s)
			require.NoError(t, err)

			r, err := subject.openReplica(ctx, at)
			require.NoError(t, err)
			defer r.close()
			p := r.(peer)
			held, err := p.lock(ctx, "a", true)
			require.NoError(t, err)
			_, err = p.lock(ctx, "a", false)
			require.ErrorIs(t, err, errBusy)
			require.NoError(t, held.release())
			held, err = p.lock(ctx, "a", false)
			require.NoError(t, err)
			require.NoError(t, held.release())

			acquire, closeLocks, err := subject.openLocks(ctx, at, retry)
			require.NoError(t, err)
			defer closeLocks()
			require.NoError(t, hold(ctx, acquire, "b"))
		})
	}
}

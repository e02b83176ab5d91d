//go:build unix

package redlocktest

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
)

// A proxy resets the connection to the first server, and delivers the request after the retry was granted and
// released, or refused. The vote that this request gets must not block the lock for a lease.
func TestARequestThatArrivesAfterItsRetry(t *testing.T) {
	t.Parallel()
	for _, refused := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := simulate(t)
			own, other := s.providers[0].NewLock("a"), s.providers[1].NewLock("a")
			try := func(l core.Lock) error {
				h, err := l.TryAcquire(t.Context())
				if err == nil {
					err = h.Release(t.Context())
				}
				time.Sleep(20 * time.Millisecond) // for the requests in the background
				return err
			}
			require.NoError(t, try(own)) // The servers load the scripts.
			held, err := other.TryAcquire(t.Context())
			require.NoError(t, err)
			if !refused {
				require.NoError(t, held.Release(t.Context()))
			}
			time.Sleep(20 * time.Millisecond)

			var arrive func()
			reset := func(do func()) error {
				arrive = do
				s.servers[0].intercept.Store(nil)
				return io.EOF
			}
			s.servers[0].intercept.Store(&reset)
			require.Equal(t, refused, try(own) != nil)
			require.NoError(t, held.Release(t.Context()))
			time.Sleep(20 * time.Millisecond)
			arrive()
			require.ErrorIs(t, try(other), core.ErrNotAcquired, "the late request was not executed")
			time.Sleep(2100 * time.Millisecond) // the request's time limit, with the margin
			require.NoError(t, try(other))
		})
	}
}

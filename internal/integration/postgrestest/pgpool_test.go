//go:build unix

package postgrestest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/postgres"
)

// Pgpool-II keeps its own record of a session's statements, and ends the session if that disagrees with a request.
func TestNightlyBehindPgpool(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	url := testenv.NewPgpool(t, server(t, testenv.PostgresConfig{})).URL()
	pooled := func() *postgres.Provider { return open(t, url, &postgres.Options{AllowPooler: true}) }

	t.Run("values", func(t *testing.T) {
		const turns = 20
		var all errgroup.Group
		for _, p := range []*postgres.Provider{pooled(), pooled()} {
			for i := range 2 * turns {
				l := p.NewLock([]string{"a", "b"}[i%2])
				all.Go(func() error {
					return core.Do(t.Context(), l, func(ctx context.Context) error {
						v, err := core.ReadValue(ctx, l)
						if err != nil {
							return err
						}
						return core.WriteValue(ctx, core.HandleFromContext(ctx), v.Text+"x")
					})
				})
			}
		}
		require.NoError(t, all.Wait())
		v, err := core.ReadValue(t.Context(), pooled().NewLock("a"))
		require.NoError(t, err)
		require.Equal(t, strings.Repeat("x", 2*turns), v.Text)
	})

	t.Run("each kind on one session, and waits that time out", func(t *testing.T) {
		p, q := pooled(), pooled()
		kept := acquire(t, p.NewLock("kept"))
		for _, object := range []func(core.Provider) core.Lock{
			func(p core.Provider) core.Lock { return p.NewLock("c") },
			func(p core.Provider) core.Lock { return p.NewSemaphore("c", 1) },
			func(p core.Provider) core.Lock { return core.Writer(p.NewRWLock("c")) },
			func(p core.Provider) core.Lock { return p.NewLock("c") },
		} {
			h := acquire(t, object(p))
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			_, err := object(q).Acquire(ctx)
			cancel()
			require.ErrorIs(t, err, context.DeadlineExceeded)
			release(t, h)
			release(t, acquire(t, object(q)))
		}
		release(t, kept)
	})
}

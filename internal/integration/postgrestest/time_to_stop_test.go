//go:build unix

package postgrestest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/postgres"
)

// The replies to a holder are lost, but the server still gets what it sends, and would get the close of its connection.
// The locks stay taken until all of their holders have stopped, the provider is closed, or ServerTimeout has passed.
func TestCutOffHolderHasTimeToStop(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		serverTimeout time.Duration
		end           func(*postgres.Provider, core.Handle)
	}{
		"the last holder releases": {time.Hour, func(_ *postgres.Provider, h core.Handle) { _ = h.Release(t.Context()) }},
		"the provider is closed":   {time.Hour, func(p *postgres.Provider, _ core.Handle) { _ = p.Close() }},
		"nobody releases":          {3 * time.Second, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, c := database(t)
			p, proxy := behindProxy(t, db, &postgres.Options{PingInterval: 200 * time.Millisecond, PingTimeout: 1500 * time.Millisecond, ServerTimeout: x.serverTimeout})
			quick := acquire(t, p.NewLock("quick"))
			slow := acquire(t, p.NewLock("slow"))
			proxy.Stall(faultproxy.Down)
			awaitLoss(t, quick)
			awaitLoss(t, slow)
			proxy.Heal() // Even a network that is back frees nothing.

			if x.end != nil {
				require.ErrorIs(t, quick.Release(t.Context()), core.ErrLost)
				requireStays(t, 2, func() int { return countAdvisoryLocks(t, c, true) })
				release(t, acquire(t, p.NewLock("another"))) // The provider has a new connection meanwhile.
				x.end(p, slow)
			}
			release(t, acquire(t, open(t, db, nil).NewLock("slow")))
		})
	}
}

//go:build unix

package redlocktest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis"
)

// The server on which waiters queue is replaced, and standby processes arrive just when it
// begins to vote. They must leave its vote to the holder, which needs that vote when the
// next server is replaced.
func TestSimulatedStandbysLeaveTheVoteOfAReplacedServer(t *testing.T) {
	t.Parallel()
	const lease = 15 * time.Second
	lock := func(p *redis.RedLock) core.Lock { return p.NewLock("a") }
	writer := func(p *redis.RedLock) core.Lock { return core.Writer(p.NewRWLock("a")) }
	reader := func(p *redis.RedLock) core.Lock { return core.Reader(p.NewRWLock("a")) }
	permit := func(p *redis.RedLock) core.Lock { return p.NewSemaphore("a", 2) }
	for _, c := range []struct {
		name              string
		hold, wait        func(*redis.RedLock) core.Lock
		holders, standbys int
	}{
		{"lock", lock, lock, 1, 4},
		{"readers", reader, writer, 2, 2},
		{"writer", writer, reader, 1, 1},
		{"permits", permit, permit, 2, 3},
	} {
		t.Run(fmt.Sprintf("%s/standbys=%d", c.name, c.standbys), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := simulate(t)
				var holds []core.Handle
				for range c.holders {
					holds = append(holds, must[core.Handle](t)(c.hold(s.providers[0]).Acquire(t.Context())))
				}
				time.Sleep(time.Second)
				s.servers[0].Restart(true)
				probe := must[core.Handle](t)(s.providers[1].NewLock("b").Acquire(t.Context())) // The quarantine begins.
				require.NoError(t, probe.Release(t.Context()))
				time.Sleep(lease + lease/50)

				var standbys sync.WaitGroup
				for i := range c.standbys {
					standbys.Go(func() {
						if err := core.Do(t.Context(), c.wait(s.providers[1+i%2]), func(context.Context) error { return nil }); err != nil {
							t.Error(err)
						}
					})
				}
				time.Sleep(lease * 2 / 3) // as Check says
				s.servers[1].Restart(true)
				time.Sleep(lease / 2) // A renewal finds the vote gone.
				for _, h := range holds {
					assert.NoError(t, h.Err())
					_ = h.Release(t.Context())
				}
				standbys.Wait()
			})
		})
	}
}

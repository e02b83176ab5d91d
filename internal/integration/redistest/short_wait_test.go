//go:build unix

package redistest

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv/simredis"
	"github.com/distlock/distlock-go/redis"
)

// pollingNetwork is a network that refuses the connection of a subscriber, which is the only one that simredis dials.
type pollingNetwork struct{ faultyNetwork }

func (*pollingNetwork) Dial() error { return syscall.ECONNREFUSED }

// Without a subscription waiters poll, and must not sleep through a release until their deadline.
func TestPollingWaitLooksBeforeItsDeadline(t *testing.T) {
	for _, count := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			var clients []goredis.UniversalClient
			for i := range count {
				server := simredis.New(time.Now)
				client := server.Client(fmt.Sprint("simulated:", i+1), new(pollingNetwork))
				t.Cleanup(func() { _ = client.Close() })
				clients = append(clients, client)
			}
			time.Sleep(time.Hour) // RedLock does not trust new servers.
			newLock := func() core.Lock {
				var p core.Provider
				var err error
				if count == 1 {
					p, err = redis.New(clients[0], nil)
				} else {
					p, err = redis.NewRedLock(clients, nil)
				}
				require.NoError(t, err)
				t.Cleanup(func() { _ = p.Close() })
				return p.NewLock("a")
			}
			holder := newLock()
			waiter := newLock()
			for range 10 {
				h, err := holder.Acquire(t.Context())
				require.NoError(t, err)
				time.AfterFunc(1950*time.Millisecond, func() { _ = h.Release(t.Context()) })
				err = core.Do(t.Context(), core.Within(waiter, 2*time.Second), func(context.Context) error { return nil })
				require.NoError(t, err, "%d servers", count)
			}
		})
	}
}

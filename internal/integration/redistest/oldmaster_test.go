//go:build unix

package redistest

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// A switchableClient connects to the server that the test selects.
type switchableClient struct {
	*goredis.Client
	addr    atomic.Pointer[string]
	dialing sync.RWMutex // the test locks it to delay new connections
}

func (s *switchableClient) to(r *testenv.Redis) {
	addr := r.Addr()
	s.addr.Store(&addr)
}

func newSwitchableClient(t *testing.T, first *testenv.Redis) *switchableClient {
	s := new(switchableClient)
	s.to(first)
	s.Client = goredis.NewClient(&goredis.Options{
		Dialer: func(ctx context.Context, network, _ string) (net.Conn, error) {
			s.dialing.RLock()
			defer s.dialing.RUnlock()
			return new(net.Dialer).DialContext(ctx, network, *s.addr.Load())
		},
	})
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// saidThatItListens reports whether the server counts a process that waits for "x" as subscribed.
func saidThatItListens(c *goredis.Client) bool {
	for _, kind := range []string{"", ":rw", ":sem"} {
		for _, process := range c.HVals(context.Background(), "distlock:{x}"+kind+":w").Val() {
			if strings.HasSuffix(process, "+") {
				return true
			}
		}
	}
	return false
}

// A waiter's subscription stays with the old master, which has become a replica of the new
// one. The new master sees no subscriber for that waiter and skips it, but the old master
// forwards whatever the new one publishes. A grant that was revoked must not be published,
// or the waiter would hold a lock that the next waiter was granted.
func TestASubscriptionThatStayedWithTheOldMaster(t *testing.T) {
	for kind, lock := range map[string]func(core.Provider) core.Lock{
		"lock":      func(p core.Provider) core.Lock { return p.NewLock("x") },
		"rwlock":    func(p core.Provider) core.Lock { return core.Writer(p.NewRWLock("x")) },
		"semaphore": func(p core.Provider) core.Lock { return p.NewSemaphore("x", 1) },
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			older, newer := start(t, testenv.RedisConfig{}), start(t, testenv.RedisConfig{})
			old, young := admin(t, older), admin(t, newer)
			replicate(t, young, older)
			holderClient := newSwitchableClient(t, older)
			waiterClient := newSwitchableClient(t, older)
			o := &redis.Options{Lease: 90 * time.Second, Claim: 60 * time.Second, WaitLease: 90 * time.Second, Timeout: 10 * time.Second}
			provider := func(client *switchableClient) *redis.Provider {
				p, err := redis.New(client.Client, o)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = p.Close() })
				return p
			}
			p := provider(holderClient)
			q := provider(waiterClient)
			ensureSubscribed(t, old, q)
			h := acquire(t, lock(p))
			first := acquireAsync(testContext(t), lock(q))
			inQueue := func(c *goredis.Client, n int64) {
				require.Eventually(t, func() bool {
					ctx := context.Background()
					return c.ZCard(ctx, "distlock:{x}:q").Val()+c.ZCard(ctx, "distlock:{x}:rw:q").Val()+c.ZCard(ctx, "distlock:{x}:sem:q").Val() == n
				}, hangLimit, tick, "the waiters are in the queue")
			}
			inQueue(young, 1)
			require.Eventually(t, func() bool { return saidThatItListens(young) }, hangLimit, tick, "the waiter has said that it is subscribed")

			// The failover. All connections but those of subscriptions go to the new master. A poll of the first waiter
			// would move its subscription too, so that waiter reaches the new master only after the release.
			waiterClient.dialing.Lock()
			letWaiterDial := sync.OnceFunc(waiterClient.dialing.Unlock)
			defer letWaiterDial()
			if err := young.SlaveOf(t.Context(), "NO", "ONE").Err(); err != nil {
				t.Fatal(err)
			}
			holderClient.to(newer)
			waiterClient.to(newer)
			if err := old.ClientKillByFilter(t.Context(), "TYPE", "normal", "SKIPME", "yes").Err(); err != nil {
				t.Fatal(err)
			}
			replicate(t, old, newer)
			second := acquireAsync(testContext(t), lock(open(t, newer.URL(), o)))
			inQueue(young, 2)
			release(t, h)
			h2 := granted(t, second)
			letWaiterDial()
			select {
			case o := <-first:
				t.Fatalf("the first waiter returns %v, %v while the second one holds", o.h, o.err)
			case <-time.After(500 * time.Millisecond):
			}

			// A subscription on the new master works normally.
			if err := old.ClientKillByFilter(t.Context(), "TYPE", "pubsub").Err(); err != nil {
				t.Fatal(err)
			}
			release(t, h2)
			h1 := granted(t, first)
			if h1.Token() <= h2.Token() {
				t.Errorf("the token %d is followed by %d", h2.Token(), h1.Token())
			}
			release(t, h1)
		})
	}
}

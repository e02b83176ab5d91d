//go:build unix

package redistest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// Hand-overs still work for a user without the permission for PUBSUB NUMSUB. But dead
// waiters are not detected, so each of them blocks the lock for the claim time.
func TestWithoutPermissionForNumsub(t *testing.T) {
	t.Parallel()
	const ask = "+pubsub|numsub"
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	for _, may := range []bool{true, false} {
		t.Run(fmt.Sprint(may), func(t *testing.T) {
			rules := slices.DeleteFunc(redis.ACL("", false), func(r string) bool { return r == ask && !may })
			setUser(t, c, append([]string{fmt.Sprint("asks", may), "on", ">pw"}, rules...))
			var events eventLog
			o := longTimeout()
			o.Lease, o.WaitLease, o.Observer = 10*time.Minute, 10*time.Minute, &events // The test must not depend on a poll.
			url := withUser(t, server.URL(), fmt.Sprint("asks", may), "pw")
			p, q := open(t, url, o), open(t, url, o)
			ensureSubscribed(t, c, q)
			name := fmt.Sprint("asks", may)
			for dead := range int64(2) {
				h := acquire(t, p.NewLock(name))
				if dead > 0 {
					inst, now := fmt.Sprintf("%024x", 1), time.Now()
					c.ZAdd(context.Background(), "distlock:{"+name+"}:q", goredis.Z{Score: float64(now.UnixMicro()), Member: inst + "|1|w|1|1"})
					c.HSet(context.Background(), "distlock:{"+name+"}:w", inst, fmt.Sprintf("%d+", now.Add(time.Hour).UnixMilli()))
				}
				w := acquireAsync(testContext(t), q.NewLock(name))
				waitForQueueLength(t, c, name, 1+dead)
				release(t, h)
				if dead > 0 && !may {
					if got := holder(t, c, name); got != fmt.Sprintf("%024x|1", 1) {
						t.Errorf("the lock is held by %q; a waiter whose subscription cannot be checked must count as alive", got)
					}
					c.Del(context.Background(), "distlock:{"+name+"}")  // Its claim time has ended.
					w2 := acquireAsync(testContext(t), p.NewLock(name)) // The next arrival advances the queue.
					release(t, granted(t, w))
					release(t, granted(t, w2))
					continue
				}
				release(t, granted(t, w))
			}
			if events.saw(core.EventDegraded, core.EventProbeFailed) {
				t.Errorf("messages came all the time, and the observer got %v", events.of(core.EventDegraded))
			}
		})
	}
}

package torture

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/internal/testenv"
)

const (
	noEviction    = "noeviction"
	allkeysPolicy = "allkeys-lru"
	memoryLimit   = "8mb"
)

// evictionPolicy picks the policy of the round's Redis servers, and adds it to their settings. Values
// outlast only the volatile policies.
func (b *backend) evictionPolicy(settings map[string]string, keepValues bool) string {
	policies := []string{noEviction, "volatile-lru", "volatile-ttl"}
	if !keepValues {
		policies[1] = allkeysPolicy
	}
	policy := b.roundSettings.pick("eviction", policies...)
	if policy != noEviction {
		settings["maxmemory"], settings["maxmemory-policy"] = memoryLimit, policy
	}
	return policy
}

// keepFull writes to a server as to a cache, so that it evicts all the time. The entries outlive the
// locks, so volatile-ttl evicts the locks first.
func (b *backend) keepFull(server *testenv.Redis) {
	ctx, stop := context.WithCancel(context.Background())
	var writer sync.WaitGroup
	writer.Go(func() {
		c, entry := server.Client(), strings.Repeat("x", 64<<10)
		defer c.Close()
		for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
			// It writes until the server has evicted. An error comes from a fault.
			for keys := int64(-1); ctx.Err() == nil && c.DBSize(ctx).Val() > keys; {
				keys = c.DBSize(ctx).Val()
				_ = c.Set(ctx, "cache:"+strconv.Itoa(rand.Int()), entry, time.Hour).Err()
			}
		}
	})
	b.closers = append(b.closers, func() error {
		stop()
		writer.Wait()
		return nil
	})
}

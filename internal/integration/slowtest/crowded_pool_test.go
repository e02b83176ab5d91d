//go:build unix

package slowtest

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// When the replies become late, the calls of a busy provider time out, and their retries want more connections
// than the pool has. A renewal must get a connection that a late reply frees. The providers differ in when their
// renewals are due.
func TestNightlyRedisRenewsWhileRetriesCrowdThePool(t *testing.T) {
	locktest.Nightly(t)
	onEach(t, []string{"redis"}, func(t *testing.T, _ string, d *backends.Deployment) {
		const providers = 40
		var all sync.WaitGroup
		for i := range providers {
			c := connect(t, d)
			name := fmt.Sprint("held-", i)
			h := c.hold(t, name)
			all.Go(func() {
				untilRenewal := 1500 * time.Millisecond * time.Duration(i) / providers
				time.Sleep(2*lease/3 - untilRenewal)
				c.delay(lease / 5)
				ctx, cancel := context.WithTimeout(t.Context(), lease+lease/5)
				defer cancel()
				keepCalling(ctx, c, name)
				assert.NoError(t, h.Err(), name)
			})
		}
		all.Wait()
	})
}

// The other calls hang for longer than the lease, each pipeline on a connection of its own.
func TestRedisKeepsConnectionsForRenewals(t *testing.T) {
	onEach(t, []string{"redis"}, func(t *testing.T, _ string, d *backends.Deployment) {
		c := connect(t, d, "timeout=2m")
		h := c.hold(t, "held")
		for range 4 { // With each reply, the provider allows itself one more pipeline.
			require.NoError(t, c.hold(t, "warm").Release(t.Context()))
		}
		resume := make(chan struct{})
		c.proxies[0].SetHook(func(e faultproxy.Event) faultproxy.Action {
			if e.Direction == faultproxy.Up && bytes.Contains(e.Data, []byte("-other-")) {
				<-resume
			}
			return faultproxy.Forward
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		time.AfterFunc(lease, cancel)
		keepCalling(ctx, c, "hung")
		assert.NoError(t, h.Err())
		close(resume)
	})
}

// keepCalling tries locks from many goroutines until ctx ends. The goroutines begin one after another, so that each
// of the first calls gets a pipeline of its own.
func keepCalling(ctx context.Context, p core.Provider, prefix string) {
	var callers sync.WaitGroup
	for i := range 16 {
		lock := p.NewLock(fmt.Sprint(prefix, "-other-", i))
		callers.Go(func() {
			for ctx.Err() == nil {
				if h, err := lock.TryAcquire(ctx); err == nil {
					_ = h.Release(ctx) // A release that times out is retried.
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
		time.Sleep(40 * time.Millisecond)
	}
	callers.Wait()
}

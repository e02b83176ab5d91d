package server

import (
	"context"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// A process with a short wait lease does not shorten how long the server keeps other
// waiters, either when it queues or when it polls.
func TestAShortWaitLeaseDoesNotAffectOthers(t *testing.T) {
	c := testserver.Client(t)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	prefix := "short" + script.NewProviderID()
	for _, kind := range []core.Kind{core.KindLock, core.KindRWLock} {
		t.Run(string(kind), func(t *testing.T) {
			var claimers [3]*Claimer // the holder, a waiter with a long wait lease, and one with a short one
			for i, wait := range []time.Duration{time.Minute, time.Minute, 300 * time.Millisecond} {
				p, err := newTestProvider(c, &testOptions{Namespace: prefix, WaitLease: wait})
				if err != nil {
					t.Fatal(err)
				}
				defer p.Close()
				claimers[i] = p.Claimer(kind, "a", 'w', 1)
			}
			held, err := claimers[0].Claim(ctx)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = held.Release(context.Background()) }()
			keys, hasty := claimers[0].Keys, claimers[2].provider.id
			waiting, stop := context.WithCancel(ctx)
			defer stop()
			for i, w := range claimers[1:] {
				go func() { _, _ = w.Wait(waiting, nil) }()
				for c.ZCard(ctx, keys[script.QueueKey]).Val() != int64(i+1) {
					if ctx.Err() != nil {
						t.Fatal("the waiters do not queue")
					}
					time.Sleep(time.Millisecond)
				}
			}
			expiries := make(map[string]bool)
			for len(expiries) < 3 { // Each poll writes a new expiry.
				if ctx.Err() != nil {
					t.Fatalf("the waiter polled only %d times", len(expiries))
				}
				if until := c.HGet(ctx, keys[script.WaitersKey], hasty).Val(); until != "" {
					expiries[until] = true
				}
				for _, key := range []string{keys[script.QueueKey], keys[script.WaitersKey]} {
					if left := c.PTTL(ctx, key).Val(); left < 3*time.Minute {
						t.Fatalf("%s ends in %v, and one of the waiters polls only every 20s", key, left)
					}
				}
			}
		})
	}
}

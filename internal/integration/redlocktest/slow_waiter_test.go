//go:build unix

package redlocktest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis"
)

// A reader waits behind a writer, and loses its place, as after a missed grant. The servers without the queue would
// admit the reader. If that is slow, it keeps their votes until its next round, and the writer never gets them.
func TestAWaiterThatQueuesAgainTakesNoVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const holdersKey = "distlock:{a}:rw"
		const queueKey = holdersKey + ":q"
		s := simulate(t)
		arbiter := s.servers[0]
		other := s.servers[1]
		_, err := core.Reader(s.providers[0].NewRWLock("a")).Acquire(t.Context())
		require.NoError(t, err)
		time.Sleep(time.Second)
		for _, lock := range []core.Lock{core.Writer(s.providers[1].NewRWLock("a")), core.Reader(s.providers[2].NewRWLock("a"))} {
			go func() { _, _ = lock.Acquire(t.Context()) }()
			<-s.waiting
		}
		time.Sleep(time.Second)

		var tookVote atomic.Bool
		other.intercept.Store(new(func(func()) error {
			if _, holders := other.Members(holdersKey); len(holders) > 1 {
				tookVote.Store(true)
			}
			return nil
		}))
		_, waiters := arbiter.Members(queueKey)
		for entry := range waiters {
			if isReader := strings.Contains(entry, "|r|"); isReader {
				_, err = arbiter.Do("ZREM", queueKey, entry)
				require.NoError(t, err)
			}
		}
		_, waiters = arbiter.Members(queueKey)
		require.Len(t, waiters, 1)
		time.Sleep(time.Minute)

		_, waiters = arbiter.Members(queueKey)
		require.Len(t, waiters, 2)
		require.False(t, tookVote.Load())
	})
}

// lateReplies is the network of a busy process: its requests arrive at once, and it reads replies and messages late.
type lateReplies struct {
	*stallingServer
	delay time.Duration
}

func (l lateReplies) Pass() (time.Duration, bool) { return l.delay, true }

func (l lateReplies) Carry(ctx context.Context, do func()) error {
	do()
	return driver.Sleep(ctx, l.delay)
}

// The test uses one server, as the queue of a RedLock does.
func TestALongClaimGivesASlowWaiterTimeToConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := simulateServers(t, 1).servers[0]
		newLock := func(delay time.Duration) core.Lock {
			client := server.Client("simulated:1", lateReplies{server, delay})
			t.Cleanup(func() { _ = client.Close() })
			p, err := redis.New(client, &redis.Options{Lease: time.Minute, Claim: 24 * time.Second})
			require.NoError(t, err)
			t.Cleanup(func() { _ = p.Close() })
			return p.NewLock("a")
		}
		h, err := newLock(time.Millisecond).Acquire(t.Context())
		require.NoError(t, err)
		const slow = 3500 * time.Millisecond
		served := make(chan time.Duration, 2)
		for _, delay := range []time.Duration{slow, time.Millisecond} {
			lock := newLock(delay)
			go func() {
				if _, err := lock.Acquire(t.Context()); err == nil {
					served <- delay
				}
			}()
			time.Sleep(time.Minute)
		}
		require.NoError(t, h.Release(t.Context()))
		require.Equal(t, slow, <-served)
	})
}

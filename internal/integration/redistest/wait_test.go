//go:build unix

package redistest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// If every message is lost, a waiter still acquires, through a poll.
func TestLostGrantIsFound(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	c := admin(t, server)
	o := longTimeout()
	o.WaitLease = 1200 * time.Millisecond // A poll comes well before the grant's claim time ends.
	p, q := open(t, server.URL(), longLease()), open(t, proxiedURL(t, server.URL(), proxy), o)
	ensureSubscribed(t, c, q)
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if e.Direction == faultproxy.Down && contains(e.Data, "G|") {
			return faultproxy.Mute
		}
		return faultproxy.Forward
	})
	h := acquire(t, p.NewLock("hint"))
	w := acquireAsync(testContext(t), q.NewLock("hint"))
	waitForQueueLength(t, c, "hint", 1)
	release(t, h)
	release(t, granted(t, w))
}

// The subscription is cut: waiters are notified as soon as it is back.
func TestCutSubscriptionRecovers(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	p, q := open(t, server.URL(), noPolling()), open(t, server.URL(), noPolling()) // No poll can hide a lost message.
	ensureSubscribed(t, c, q)
	for i := range 20 {
		name := fmt.Sprint("cut", i)
		h := acquire(t, p.NewLock(name))
		w := acquireAsync(testContext(t), q.NewLock(name))
		waitForQueueLength(t, c, name, 1)
		kill := make(chan error, 1)
		go func() { kill <- c.ClientKillByFilter(context.Background(), "TYPE", "pubsub").Err() }()
		release(t, h)
		release(t, granted(t, w))
		if err := <-kill; err != nil {
			t.Fatal(err)
		}
	}
	if n := len(c.PubSubChannels(context.Background(), "distlock:n:*").Val()); n > 2 {
		t.Errorf("%d channels have subscribers; there are two providers", n)
	}
}

// The subscription's connection dies silently, which the driver does not notice. Our own
// probe does, and the next subscription receives the hand-over.
func TestBlackHoleOfSubscriptionIsNoticed(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	c := admin(t, server)
	var events eventLog
	o := shortLease()
	o.Observer, o.WaitLease, o.Lease = &events, 9*time.Second, time.Minute
	p, q := open(t, server.URL(), o), open(t, proxiedURL(t, server.URL(), proxy), o)
	ensureSubscribed(t, c, q)
	var dead, next, reported atomic.Int64 // connections: the dead one, its successor, and that of the grant
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		conn := int64(e.Conn)
		switch {
		case e.Direction == faultproxy.Up:
		case contains(e.Data, "P|") && dead.CompareAndSwap(0, conn):
			return faultproxy.Mute
		case contains(e.Data, "subscribe") && dead.Load() != 0:
			next.Store(conn)
		case contains(e.Data, "G|"):
			reported.Store(conn)
		}
		return faultproxy.Forward
	})
	h := acquire(t, p.NewLock("hole"))
	w := acquireAsync(testContext(t), q.NewLock("hole"))
	require.Eventually(t, func() bool {
		return events.saw(core.EventProbeFailed) && next.Load() != 0
	}, hangLimit, tick, "the probe fails and the subscription is replaced")
	release(t, h)
	release(t, granted(t, w))
	require.Eventually(t, func() bool {
		return reported.Load() == next.Load() && reported.Load() != dead.Load()
	}, hangLimit, tick, "the new subscription receives the grant")
}

// A user without the permission to subscribe waits by polling, in order, and gets an event
// about that.
func TestPollingWithoutChannels(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	rules := append([]string{"mute", "on", ">pw"}, withoutChannels(redis.ACL("", false))...)
	setUser(t, c, rules)
	var events eventLog
	o := longTimeout()
	o.Observer = &events
	p := open(t, withUser(t, server.URL(), "mute", "pw"), o)
	var ws []<-chan acquireResult
	h := acquire(t, p.NewLock("poll"))
	for i := range 5 {
		ws = append(ws, acquireAsync(testContext(t), p.NewLock("poll")))
		waitForQueueLength(t, c, "poll", int64(i+1))
	}
	for _, w := range ws {
		release(t, h)
		h = granted(t, w)
	}
	release(t, h)
	require.Eventually(t, func() bool { return events.saw(core.EventDegraded) }, hangLimit, tick, "the observer gets an event")
}

// The release itself skips a waiter whose process is gone.
func TestDeadWaitersAreSkipped(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	p, q := open(t, server.URL(), noPolling()), open(t, server.URL(), noPolling())
	ensureSubscribed(t, c, q)
	h := acquire(t, p.NewLock("dead"))
	now := time.Now()
	for i := range 5 { // Five processes that queued and died.
		inst := fmt.Sprintf("%024x", i+1)
		c.ZAdd(context.Background(), "distlock:{dead}:q", goredis.Z{Score: float64(now.UnixMicro() + int64(i)), Member: inst + "|1|w|1|1"})
		c.HSet(context.Background(), "distlock:{dead}:w", inst, fmt.Sprintf("%d+", now.Add(time.Hour).UnixMilli()))
	}
	w := acquireAsync(testContext(t), q.NewLock("dead"))
	waitForQueueLength(t, c, "dead", 6)
	release(t, h)
	release(t, granted(t, w))
}

// The release also skips waiters that queued before their process had subscribed, and whose
// process died after subscribing: none of them costs the claim time.
func TestDeadWaitersThatQueuedBeforeSubscribingAreSkipped(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	c := admin(t, server)
	p, q, r := open(t, server.URL(), noPolling()), open(t, proxiedURL(t, server.URL(), proxy), noPolling()), open(t, server.URL(), noPolling())
	ensureSubscribed(t, c, r)
	h := acquire(t, p.NewLock("early"))
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	listen := make(chan struct{})
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if e.Direction == faultproxy.Up && contains(e.Data, "\r\nsubscribe\r\n") {
			select {
			case <-listen:
			case <-e.Closed:
			}
		}
		return faultproxy.Forward
	})
	var lost []<-chan acquireResult
	for range 3 {
		lost = append(lost, acquireAsync(ctx, q.NewLock("early")))
	}
	waitForQueueLength(t, c, "early", 3)
	for _, record := range c.ZRange(ctx, "distlock:{early}:q", 0, -1).Val() {
		if !strings.HasSuffix(record, "|0") {
			t.Fatalf("a waiter came after the subscription, %s", record)
		}
	}
	close(listen)
	require.Eventually(t, func() bool {
		said := c.HVals(ctx, "distlock:{early}:w").Val()
		return len(said) == 1 && strings.HasSuffix(said[0], "+")
	}, hangLimit, tick, "the process says that it listens")
	w := acquireAsync(testContext(t), r.NewLock("early"))
	waitForQueueLength(t, c, "early", 4)
	inst, _, _ := strings.Cut(c.ZRange(ctx, "distlock:{early}:q", 0, 0).Val()[0], "|")
	proxy.Refuse(true)
	proxy.Cut()
	require.Eventually(t, func() bool {
		return c.PubSubNumSub(ctx, "distlock:n:"+inst).Val()["distlock:n:"+inst] == 0
	}, hangLimit, tick, "the server sees that the subscription is gone")
	release(t, h)
	release(t, granted(t, w))
	proxy.Refuse(false)
	cancel()
	for _, l := range lost {
		// The provider may not have had a reply since it was disconnected, and then reports that.
		if o := <-l; !errors.Is(o.err, context.Canceled) && !errors.Is(o.err, core.ErrUnavailable) {
			t.Errorf("a disconnected waiter got %v", o.err)
		}
	}
}

// A waiter with a half-open connection blocks the lock for its claim time, and no longer.
func TestSilentWaiterCostsItsClaim(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	c := admin(t, server)
	o := longLease()
	o.Claim = time.Second
	p, q, r := open(t, server.URL(), o), open(t, proxiedURL(t, server.URL(), proxy), shortLease()), open(t, server.URL(), longTimeout())
	ensureSubscribed(t, c, q)
	ensureSubscribed(t, c, r)
	h := acquire(t, p.NewLock("open"))
	ctx, cancel := context.WithCancel(context.Background())
	lost := acquireAsync(ctx, q.NewLock("open"))
	waitForQueueLength(t, c, "open", 1)
	w := acquireAsync(testContext(t), r.NewLock("open"))
	waitForQueueLength(t, c, "open", 2)
	proxy.BlackHole()
	release(t, h)
	release(t, granted(t, w))
	cancel()
	if o := <-lost; !errors.Is(o.err, context.Canceled) {
		t.Errorf("the unresponsive waiter got %v", o.err)
	}
	proxy.Heal()
}

// A break notifies the holder at once, and admits the next waiter.
func TestBreakIsPushed(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	p, q := open(t, server.URL(), noPolling()), open(t, server.URL(), noPolling()) // Neither a renewal nor a poll can detect the break.
	ensureSubscribed(t, c, p)
	ensureSubscribed(t, c, q)
	for kind, objects := range map[core.Kind][2]core.Lock{
		core.KindLock:      {p.NewLock("b"), q.NewLock("b")},
		core.KindRWLock:    {core.Reader(p.NewRWLock("b")), core.Writer(q.NewRWLock("b"))},
		core.KindSemaphore: {p.NewSemaphore("b", 1), q.NewSemaphore("b", 1)},
	} {
		h := acquire(t, objects[0])
		w := acquireAsync(testContext(t), objects[1])
		require.Eventually(t, func() bool {
			return c.Exists(context.Background(), "distlock:{b}:q", "distlock:{b}:rw:q", "distlock:{b}:sem:q").Val() == 1
		}, hangLimit, tick, "the acquire waits")
		n, err := q.Break(testContext(t), kind, "b")
		if n != 1 || err != nil {
			t.Fatalf("Break of a %s returned %d, %v", kind, n, err)
		}
		select {
		case <-h.Done():
		case <-testContext(t).Done():
			t.Fatalf("the holder of a %s was not notified", kind)
		}
		if !errors.Is(h.Err(), core.ErrLost) {
			t.Errorf("Err is %v", h.Err())
		}
		next := granted(t, w)
		if next.Token() <= h.Token() {
			t.Errorf("%s: the token %d follows %d", kind, next.Token(), h.Token())
		}
		release(t, next)
	}
}

// ensureSubscribed makes a provider wait once, so that it has its subscription.
func ensureSubscribed(t testing.TB, c *goredis.Client, p *redis.Provider) {
	t.Helper()
	before := len(c.PubSubChannels(context.Background(), "distlock:n:*").Val())
	h := acquire(t, p.NewLock("listening"))
	w := acquireAsync(testContext(t), p.NewLock("listening"))
	require.Eventually(t, func() bool {
		return len(c.PubSubChannels(context.Background(), "distlock:n:*").Val()) > before
	}, hangLimit, tick, "the provider listens")
	release(t, h)
	release(t, granted(t, w))
}

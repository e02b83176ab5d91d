//go:build unix

package redistest

import (
	"context"
	"errors"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// start starts a server for one test. After the test has closed its providers, a cleanup
// checks that they left no connection, and so no subscription, if the server still replies.
func start(t testing.TB, cfg testenv.RedisConfig) *testenv.Redis {
	t.Helper()
	r := testenv.NewRedis(t, cfg)
	t.Cleanup(func() {
		c := r.Client()
		defer c.Close()
		ctx := testContext(t)
		if c.Ping(ctx).Err() != nil {
			return // The test has ended the server, and all connections with it.
		}
		left := func() string {
			return c.Do(ctx, "client", "list", "type", "normal").String() + c.Do(ctx, "client", "list", "type", "pubsub").String()
		}
		for strings.Count(left(), " addr=") > 1 {
			if ctx.Err() != nil {
				t.Error("connections are left")
				return
			}
			time.Sleep(5 * time.Millisecond)
		}
	})
	return r
}

// shortLease returns options for tests that wait for a lease to expire or a call to time
// out. On a busy machine a hold may expire unintentionally.
func shortLease() *redis.Options {
	return &redis.Options{Lease: 2 * time.Second, Claim: time.Second, WaitLease: 3 * time.Second, Timeout: time.Second}
}

// longTimeout returns options for all other tests: frequent renewals and polls, and a long
// timeout for calls.
func longTimeout() *redis.Options {
	return &redis.Options{Lease: 6 * time.Second, Claim: 3 * time.Second, WaitLease: 3 * time.Second, Timeout: 10 * time.Second}
}

// longLease returns options whose leases outlast every test, so a free lock must have been
// released.
func longLease() *redis.Options {
	o := longTimeout()
	o.Lease = 10 * time.Minute
	return o
}

// noPolling is longLease with long times for waiters too: nobody acquires through a poll or
// the end of the claim time.
func noPolling() *redis.Options {
	o := longLease()
	o.Claim, o.WaitLease = o.Lease, 10*time.Minute
	return o
}

// proxiedURL returns the URL of a server with the proxy's address in it.
func proxiedURL(t testing.TB, serverURL string, p *faultproxy.Proxy) string {
	t.Helper()
	u, err := url.Parse(serverURL)
	if err != nil {
		t.Fatal(err)
	}
	u.Host = p.Addr()
	return u.String()
}

// open returns a provider that is closed when the test ends.
func open(t testing.TB, url string, o *redis.Options) *redis.Provider {
	t.Helper()
	p, err := redis.Open(testContext(t), url, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

// testContext returns a context for operations that must succeed.
func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func acquire(t testing.TB, l core.Lock) core.Handle {
	t.Helper()
	h, err := l.Acquire(testContext(t))
	if err != nil {
		t.Fatalf("Acquire: %v", err)
	}
	t.Cleanup(func() { runtime.KeepAlive(h) }) // The garbage collector would release the hold of a dropped handle.
	return h
}

func release(t testing.TB, h core.Handle) {
	t.Helper()
	if err := h.Release(testContext(t)); err != nil {
		t.Fatalf("Release: %v", err)
	}
}

// releaseMaybeExpired releases a hold whose lease is so short that it may have expired.
func releaseMaybeExpired(t testing.TB, h core.Handle) {
	t.Helper()
	if err := h.Release(testContext(t)); err != nil && !errors.Is(err, core.ErrLost) {
		t.Fatalf("Release: %v", err)
	}
}

// Conditions are polled every tick. The limit only stops a test that hangs.
const (
	hangLimit = time.Minute
	tick      = 2 * time.Millisecond
)

// admin returns a client that connects directly to the server.
func admin(t testing.TB, r *testenv.Redis) *goredis.Client {
	c := r.Client()
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// holder returns the value of a lock's key.
func holder(t testing.TB, c *goredis.Client, name string) string {
	t.Helper()
	return c.Get(context.Background(), "distlock:{"+name+"}").Val()
}

// waitForQueueLength waits until n waiters are in the queue of a lock.
func waitForQueueLength(t testing.TB, c *goredis.Client, name string, n int64) {
	t.Helper()
	require.Eventually(t, func() bool {
		return c.ZCard(context.Background(), "distlock:{"+name+"}:q").Val() == n
	}, hangLimit, tick, "the waiters are in the queue")
}

// An eventLog records events.
type eventLog struct {
	mu     sync.Mutex
	events []core.Event
}

func (l *eventLog) Observe(_ context.Context, e core.Event) {
	l.mu.Lock()
	l.events = append(l.events, e)
	l.mu.Unlock()
}

func (l *eventLog) saw(types ...core.EventType) bool {
	for _, t := range types {
		if len(l.of(t)) > 0 {
			return true
		}
	}
	return false
}

// of returns the events of a type.
func (l *eventLog) of(t core.EventType) []core.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.events), func(e core.Event) bool { return e.Type != t })
}

// acquireAsync starts an acquire and returns a channel for its outcome.
func acquireAsync(ctx context.Context, l core.Lock) <-chan acquireResult {
	c := make(chan acquireResult, 1)
	go func() {
		h, err := l.Acquire(ctx)
		c <- acquireResult{h, err, time.Now()}
	}()
	return c
}

type acquireResult struct {
	h   core.Handle
	err error
	at  time.Time
}

func must(t testing.TB, o acquireResult) core.Handle {
	t.Helper()
	if o.err != nil {
		t.Fatalf("Acquire: %v", o.err)
	}
	return o.h
}

func granted(t testing.TB, c <-chan acquireResult) core.Handle {
	t.Helper()
	select {
	case o := <-c:
		return must(t, o)
	case <-time.After(time.Minute):
		t.Fatal("the waiter was not let in")
		return nil
	}
}

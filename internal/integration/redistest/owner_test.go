//go:build unix

package redistest

import (
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// The holder's name is read in a separate request, which in a cluster goes to another server
// that may be down. A grant that arrives meanwhile is accepted at once, before it expires.
func TestAGrantDoesNotWaitForTheNameOfTheHolder(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	c := admin(t, server)
	var events eventLog
	o := longTimeout()
	o.WaitLease, o.Observer = 60*time.Second, &events
	p, q := open(t, server.URL(), longTimeout()), open(t, proxiedURL(t, server.URL(), proxy), o)
	ensureSubscribed(t, c, q)
	proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if e.Direction == faultproxy.Up && contains(e.Data, "\r\nget\r\n") && contains(e.Data, "distlock:i:") {
			return faultproxy.Mute
		}
		return faultproxy.Forward
	})
	h := acquire(t, p.NewLock("x"))
	w := acquireAsync(testContext(t), q.NewLock("x"))
	waitForQueueLength(t, c, "x", 1)
	time.Sleep(50 * time.Millisecond)
	release(t, h)
	release(t, granted(t, w))
	reported := events.of(core.EventWaiting)
	if last := reported[len(reported)-1]; last.Name != "x" || !errors.Is(last.Err, core.ErrNotAcquired) {
		t.Errorf("the observer got this event for the wait: %+v", last)
	}

	// The name is not requested repeatedly.
	h = acquire(t, p.NewLock("x"))
	for range 5 {
		if _, err := q.NewLock("x").TryAcquire(testContext(t)); !errors.Is(err, core.ErrNotAcquired) {
			t.Fatal(err)
		}
	}
	release(t, h)
}

// A provider stores its owner in a key that expires, and refreshes that key with its other requests. A hold with
// a long lease of its own may cause no request for a third of that lease, so the key must last longer.
func TestTheOwnerOutlastsALongLease(t *testing.T) {
	t.Parallel()
	const lease = time.Hour
	server := start(t, testenv.RedisConfig{})
	c := admin(t, server)
	p := open(t, server.URL(), longTimeout())
	release(t, acquire(t, p.NewLock("usual"))) // This stores the owner, for a few minutes.

	defer release(t, acquire(t, core.WithTerms(p.NewLock("long"), core.Terms{Lease: lease})))
	keys := c.Keys(testContext(t), "distlock:i:*").Val()
	if len(keys) != 1 {
		t.Fatalf("the keys of owners are %q, want one", keys)
	}
	if ttl := c.PTTL(testContext(t), keys[0]).Val(); ttl <= lease {
		t.Errorf("the owner's key expires in %v, before the hold's lease of %v", ttl, lease)
	}
}

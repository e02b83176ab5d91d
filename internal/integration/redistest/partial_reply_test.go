//go:build unix

package redistest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// A connection may break in the middle of a reply. The grant is then released at once
// instead of being left to expire, and a partial reply is never taken for a whole one.
func TestConnectionBreaksDuringAReply(t *testing.T) {
	server := start(t, testenv.RedisConfig{})
	proxy := faultproxy.New(t, server.Addr())
	o := longTimeout()
	o.Lease, o.ReleaseTimeout = time.Minute, 500*time.Millisecond
	p, c := open(t, proxiedURL(t, server.URL(), proxy), o), admin(t, server)
	release(t, acquire(t, p.NewLock("warm")))
	free := func(name string) {
		t.Helper()
		require.Eventually(t, func() bool { return holder(t, c, name) == "" }, hangLimit, tick, name+" is free")
	}
	for n, whole := 0, 0; whole < 2; n += 2 {
		if n > 100 {
			t.Fatal("100 bytes are no whole reply")
		}
		name := fmt.Sprint("a", n)
		release(t, acquire(t, p.NewLock("warm"))) // There is a connection again.
		proxy.CutAfter(faultproxy.Down, n)
		h, err := p.NewLock(name).TryAcquire(testContext(t))
		proxy.CutAfter(faultproxy.Down, -1)
		if err != nil {
			if !errors.Is(err, core.ErrUnavailable) {
				t.Errorf("acquire, with %d bytes of the reply: %v", n, err)
			}
			free(name)
			continue
		}
		whole++
		if stored := c.Get(context.Background(), "distlock:{"+name+"}:f").Val(); stored != fmt.Sprint(h.Token()) {
			t.Errorf("with %d bytes of the reply the token is %d, and %s for the server", n, h.Token(), stored)
		}
		release(t, h)
	}
	for n, whole := 0, 0; whole < 2; n += 2 {
		if n > 100 {
			t.Fatal("100 bytes are no whole reply")
		}
		h := acquire(t, p.NewLock("b"))
		proxy.CutAfter(faultproxy.Down, n)
		err := h.Release(testContext(t))
		proxy.CutAfter(faultproxy.Down, -1)
		if err == nil {
			whole++
		} else if !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("release, with %d bytes of the reply: %v", n, err)
		}
		free("b")
	}
}

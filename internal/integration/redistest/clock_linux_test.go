package redistest

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/internal/testenv/clockshift"
	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
	"github.com/distlock/distlock-go/redis"
)

// There is one case in which a handle reports a lock as held while another process holds it:
// the server's clock was set ahead since its last reply, and the grant message arrives after
// the grant has expired. The waiter's immediate renewal detects the loss.
func TestALateGrantAfterTheClockWasSetAhead(t *testing.T) {
	t.Parallel()
	const claimTime = 200 * time.Millisecond
	clocks, err := clockshift.New(1)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = clocks.Close() })
	server := start(t, testenv.RedisConfig{Env: clocks.All[0].Environ()})
	proxy := faultproxy.New(t, server.Addr())
	// The next waiter polls often, to see when the grant has expired.
	near := open(t, server.URL(), &redis.Options{Claim: claimTime, WaitLease: claimTime}).NewLock("a")
	far := open(t, proxiedURL(t, server.URL(), proxy), &redis.Options{Claim: claimTime}).NewLock("a")
	c, ctx := admin(t, server), testContext(t)

	// A poll that happens to be due may report the grant or the new time to the waiter early
	// enough; and on a busy machine the grant may seem expired before its renewal gets a reply.
	// In both cases the test retries.
	for ahead := claimTime * 3 / 4; ; ahead += claimTime * 3 / 4 {
		arrive := make(chan struct{})
		proxy.SetHook(func(e faultproxy.Event) faultproxy.Action {
			if e.Direction == faultproxy.Down && bytes.Contains(e.Data, []byte("G|")) {
				select {
				case <-arrive:
				case <-e.Closed:
				}
			}
			return faultproxy.Forward
		})
		held := acquire(t, near)
		late := acquireAsync(ctx, far)
		waitForQueueLength(t, c, "a", 1)
		next := acquireAsync(ctx, near)
		waitForQueueLength(t, c, "a", 2)
		clocks.All[0].Shift(ahead)
		release(t, held)
		select {
		case o := <-late:
			close(arrive)
			release(t, must(t, o))
			release(t, granted(t, next))
			continue
		case o := <-next:
			held = must(t, o)
		}
		close(arrive)
		select {
		case o := <-late:
			h := must(t, o)
			if h.Token() >= held.Token() {
				t.Errorf("token %d came late, and the holder has %d", h.Token(), held.Token())
			}
			require.Eventually(t, func() bool { return errors.Is(h.Err(), core.ErrLost) }, hangLimit, tick, "the holder of an expired grant is notified")
			release(t, held)
			if strings.Contains(h.Err().Error(), "the key is gone") { // The server reported the loss.
				return
			}
		case <-time.After(claimTime):
			release(t, held)
			release(t, granted(t, late))
		}
	}
}

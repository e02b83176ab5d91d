package wire

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// A balancer is in front of a server that replies to each command after a delay.
type balancer struct {
	delay           atomic.Int64 // ns
	dialled, closed atomic.Int64 // connections
	dropped         atomic.Int64 // connections up to this number get no replies
}

func (b *balancer) dial(context.Context, string, string) (net.Conn, error) {
	number := b.dialled.Add(1)
	ours, theirs := net.Pipe()
	go func() {
		defer b.closed.Add(1)
		request := make([]byte, 4096)
		for n, err := theirs.Read(request); err == nil; n, err = theirs.Read(request) {
			reply := ":1\r\n"
			if bytes.Contains(request[:n], []byte("hello")) {
				reply = "-ERR unknown command\r\n"
			}
			if number > b.dropped.Load() {
				time.Sleep(time.Duration(b.delay.Load()))
				_, _ = io.WriteString(theirs, reply)
			}
		}
	}()
	return ours, nil
}

// withFullPools calls f for several kinds of clients, whose pools are full of idle connections.
func withFullPools(t *testing.T, f func(*testing.T, *Deployment, *balancer)) {
	for _, c := range []struct {
		own, byContext bool
		pipelinePool   int
	}{{true, true, -1}, {true, true, 0}, {false, true, -1}, {false, true, 0}, {false, false, 0}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := new(balancer)
				b.delay.Store(int64(time.Millisecond))
				client := goredis.NewClient(&goredis.Options{
					Addr: "127.0.0.1:0", Dialer: b.dial, Protocol: 2, DisableIdentity: true,
					PoolSize: 20, PipelinePoolSize: c.pipelinePool, ContextTimeoutEnabled: c.byContext,
					MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
				})
				defer client.Close()
				d := newTestDeployment(t, client, 5*time.Second)
				defer d.Close(nil)
				d.OwnsClient = c.own
				var all sync.WaitGroup
				for range 20 {
					all.Go(func() { client.Do(t.Context(), "ping") })
				}
				all.Wait()
				for range 8 {
					all.Go(func() { pingPipeline(t.Context(), client) })
				}
				all.Wait()
				if err := d.Call(t.Context(), d.Plain("", "ping")); err != nil {
					t.Fatal(err)
				}
				f(t, d, b)
			})
		})
	}
}

// A balancer has silently dropped all idle connections. Calls with a deadline of one second
// succeed on a new connection.
func TestAShortDeadlineLeavesTimeForANewConnection(t *testing.T) {
	withFullPools(t, func(t *testing.T, d *Deployment, b *balancer) {
		b.dropped.Store(b.dialled.Load())
		for i := range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			began := time.Now()
			if err := d.Call(ctx, d.Plain("", "ping")); err != nil || i > 0 && time.Since(began) > 10*time.Millisecond {
				t.Errorf("call %d returned after %v: %v", i+1, time.Since(began), err)
			}
			cancel()
		}
	})
}

// A server that stalls for a moment costs the user's client at most the connection of the request
// that timed out. A server that is always slow costs none.
func TestASlowServerKeepsTheUsersConnections(t *testing.T) {
	withFullPools(t, func(t *testing.T, d *Deployment, b *balancer) {
		b.delay.Store(int64(400 * time.Millisecond))
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_ = d.Call(ctx, d.Plain("", "ping"))
			cancel()
			time.Sleep(d.Timeout)
		}
		if n := b.closed.Load(); n > 1 && !d.OwnsClient {
			t.Errorf("%d connections were closed", n)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		if err := d.Call(ctx, d.Plain("", "ping")); err != nil {
			t.Errorf("a call with time for one round trip: %v", err)
		}
	})
}

package wire

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// newTestDeployment returns the deployment of a client, with the given timeout for calls.
func newTestDeployment(t *testing.T, client goredis.UniversalClient, timeout time.Duration) *Deployment {
	t.Helper()
	s, err := NewDeployment(client, Config{Timeout: timeout, ReleaseTimeout: timeout})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// An unresponsive server gets few new connections, however many callers keep sending
// requests: the connections alone would keep an overloaded server busy.
func TestFewConnectionsWhileTheServerIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout, rounds = 100 * time.Millisecond, 20
		var connections atomic.Int64
		// With a pool for pipelines, chance would decide whether the driver repeats a login that times out.
		client := goredis.NewClient(&goredis.Options{
			PipelinePoolSize: NoPipelinePool,

			Protocol: 2, DisableIdentity: true, ContextTimeoutEnabled: true, MaxRetries: -1, ReadTimeout: timeout, WriteTimeout: timeout,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				connections.Add(1)
				ours, theirs := net.Pipe()
				go func() { _, _ = io.Copy(io.Discard, theirs) }()
				return ours, nil
			},
		})
		s := newTestDeployment(t, client, timeout)
		ctx, cancel := context.WithTimeout(t.Context(), rounds*timeout)
		defer cancel()
		var callers sync.WaitGroup
		for range 32 {
			callers.Go(func() {
				for ctx.Err() == nil {
					if err := s.Call(t.Context(), s.Plain("", "ping")); err == nil || IsServerError(err) {
						t.Error("an unresponsive server is not reported:", err)
					}
				}
			})
		}
		callers.Wait()
		if n := connections.Load(); n < 2 || n > 2*targetPipelines+rounds*3/2 {
			t.Errorf("%d connections in the time of %d requests", n, rounds)
		}
		s.Close(nil)
		_ = client.Close()
	})
}

// The window adapts to lost and received replies.
func TestWindow(t *testing.T) {
	w := window{size: targetPipelines}
	for range maxPipelines {
		w.grow()
	}
	if w.size != maxPipelines {
		t.Errorf("%d after answers, want %d", w.size, maxPipelines)
	}
	together := time.Now()
	w.shrink(together)
	w.shrink(together)
	if w.size != maxPipelines/2 {
		t.Errorf("%d after two were lost that were out together, want %d", w.size, maxPipelines/2)
	}
	for range maxPipelines {
		time.Sleep(time.Microsecond) // The clock may have a coarse resolution.
		w.shrink(time.Now())
	}
	if w.size != 1 {
		t.Errorf("%d after more were lost, want 1", w.size)
	}
}

// With a client that has no timeouts, connections that hang forever do not block later
// requests to a server that replies on new connections.
func TestHungConnectionsAreAbandoned(t *testing.T) {
	m := testserver.New(t)
	client := goredis.NewClient(&goredis.Options{Addr: m.Addr().String(), ReadTimeout: -1, WriteTimeout: -1, MaxRetries: -1})
	s := newTestDeployment(t, client, 100*time.Millisecond)
	ping := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		return s.Call(ctx, s.Plain("", "ping"))
	}
	if err := ping(); err != nil {
		t.Fatal(err)
	}
	m.Mute.Store(true)
	var callers sync.WaitGroup
	n := s.single
	for range targetPipelines {
		callers.Go(func() { _ = ping() })
	}
	callers.Wait()
	m.Mute.Store(false)
	for end := time.Now().Add(10 * time.Second); ping() != nil; {
		if time.Now().After(end) {
			t.Fatal("no request gets through although the server answers")
		}
	}
	_ = client.Close() // This ends the connections that hang.
	s.Close(nil)
	if n.inFlight != 0 {
		t.Errorf("%d pipelines are in flight after all have returned", n.inFlight)
	}
}

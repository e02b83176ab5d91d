package redis

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// Close returns although the driver's call does not, and so does an acquire that cannot be
// cancelled.
func TestCloseWithAClientWithoutTimeouts(t *testing.T) {
	o := &Options{Lease: time.Second, Timeout: 200 * time.Millisecond, ReleaseTimeout: 300 * time.Millisecond}
	for name, open := range map[string]func(*goredis.Client) (core.Provider, error){
		"one server": func(c *goredis.Client) (core.Provider, error) { return New(c, o) },
		"redlock":    func(c *goredis.Client) (core.Provider, error) { return NewRedLock([]goredis.UniversalClient{c}, o) },
	} {
		for i := range 4 {
			t.Run(name, func(t *testing.T) {
				client, accepted := testserver.Silent(t, []time.Duration{-1, time.Hour}[i/2], i%2 == 0)
				p, err := open(client)
				if err != nil {
					t.Fatal(err)
				}
				calls := 1
				if single, ok := p.(*Provider); ok {
					single.server.Listen()
					calls++
				}
				tried := make(chan error, 1)
				go func() {
					_, err := p.NewLock("a").TryAcquire(context.Background())
					tried <- err
				}()
				for range calls {
					conn := <-accepted
					defer conn.Close()
				}
				closed := make(chan error, 1)
				go func() { closed <- io.Closer(p).Close() }()
				select {
				case err := <-closed:
					if err != nil {
						t.Error(err)
					}
				case <-time.After(20 * time.Second):
					t.Fatal("Close has not returned")
				}
				if err := <-tried; !errors.Is(err, core.ErrClosed) && !errors.Is(err, core.ErrUnavailable) {
					t.Errorf("an acquire that Close interrupts: %v", err)
				}
			})
		}
	}
}

func TestAClosedClientIsNotRetryable(t *testing.T) {
	address := testserver.New(t).Addr().String()
	slots := func(context.Context) ([]goredis.ClusterSlot, error) {
		return []goredis.ClusterSlot{{End: 16383, Nodes: []goredis.ClusterNode{{Addr: address}}}}, nil
	}
	usedCluster := goredis.NewClusterClient(&goredis.ClusterOptions{ClusterSlots: slots})
	_, _ = usedCluster.MasterForKey(t.Context(), "a")
	single := goredis.NewClient(&goredis.Options{Addr: address})
	for name, c := range map[string]struct {
		client  goredis.UniversalClient
		redLock bool
	}{
		"one server":        {client: single},
		"redlock":           {client: single, redLock: true},
		"a new cluster":     {client: goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: []string{address}})},
		"a cluster, in use": {client: usedCluster},
	} {
		var p core.Provider
		var err error
		if c.redLock {
			p, err = NewRedLock([]goredis.UniversalClient{c.client}, nil)
		} else {
			p, err = New(c.client, nil)
		}
		if err != nil {
			t.Fatal(name, err)
		}
		_ = c.client.Close()
		_, acquireErr := core.Within(p.NewLock("a"), time.Minute).Acquire(t.Context())
		_, readErr := core.ReadValue(t.Context(), p.NewLock("a"))
		for _, err := range []error{acquireErr, readErr} {
			if errors.Is(err, core.ErrClosed) == c.redLock {
				t.Errorf("%s: the error matches core.ErrClosed: %t", name, c.redLock)
			}
			if !errors.Is(err, goredis.ErrClosed) || core.Retryable(err) || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: the error is %v; Retryable: %t", name, err, core.Retryable(err))
			}
		}
		_ = p.Close()
	}
}

package conn

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"github.com/distlock/distlock-go/core/driver"
)

// connected returns a Conn whose client is connected to a server in memory, which has no services.
func connected(t *testing.T, timeout time.Duration) *Conn {
	t.Helper()
	listener, server := bufconn.Listen(1<<16), grpc.NewServer()
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	client, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"127.0.0.1:1"}, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	c := New(Config{Client: client, Timeout: timeout})
	t.Cleanup(c.Close)
	return c
}

func TestASlowClusterGetsNoCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connected(t, 5*time.Second)
		// call sends a request whose first attempt takes first, and whose copies take others.
		call := func(first, others time.Duration) (attempts int32, took time.Duration) {
			var n atomic.Int32
			start := time.Now()
			_, err := Call(t.Context(), c, func(ctx context.Context) (bool, error) {
				if n.Add(1) == 1 {
					return true, driver.Sleep(ctx, first)
				}
				return true, driver.Sleep(ctx, others)
			})
			if err != nil {
				t.Fatal(err)
			}
			return n.Load(), time.Since(start)
		}

		const slow = 1200 * time.Millisecond
		for i := range 10 {
			if attempts, _ := call(slow, slow); i >= 3 && attempts != 1 {
				t.Errorf("request %d to a slow cluster was sent %d times", i, attempts)
			}
		}
		if attempts, _ := call(time.Hour, slow); attempts != 2 {
			t.Errorf("a request to a hanging member of a slow cluster was sent %d times, want 2", attempts)
		}
		for range 10 {
			call(0, 0)
		}
		if _, took := call(time.Hour, 0); took != c.Timeout/10 {
			t.Errorf("after the cluster has recovered, a hanging member costs %v, want %v", took, c.Timeout/10)
		}
	})
}

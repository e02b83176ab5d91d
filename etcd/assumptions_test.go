package etcd

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/etcd/internal/conn"
)

// A member confirms watches, and replies to a request for its status that the leader has changed.
type member struct {
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedWatchServer

	streams atomic.Int32
}

func (*member) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return nil, rpctypes.ErrGRPCLeaderChanged
}

func (m *member) Watch(stream pb.Watch_WatchServer) error {
	m.streams.Add(1)
	for id := int64(0); ; id++ {
		if _, err := stream.Recv(); err != nil {
			return err
		}
		if err := stream.Send(&pb.WatchResponse{Header: new(pb.ResponseHeader), WatchId: id, Created: true}); err != nil {
			return err
		}
	}
}

// start returns the member's address.
func (m *member) start(t *testing.T) string {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterMaintenanceServer(server, m)
	pb.RegisterWatchServer(server, m)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func connect(t *testing.T, address string, options ...grpc.DialOption) *conn.Conn {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop(), DialOptions: options})
	if err != nil {
		t.Fatal(err)
	}
	c := conn.New(conn.Config{Client: client, Timeout: time.Minute})
	t.Cleanup(func() {
		c.Close()
		_ = client.Close()
	})
	return c
}

type countedCredentials struct {
	credentials.TransportCredentials
	handshakes *atomic.Int32
}

func (c countedCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c.handshakes.Add(1)
	return c.TransportCredentials.ClientHandshake(ctx, authority, raw)
}

func (c countedCredentials) Clone() credentials.TransportCredentials { return c }

// The client sets credentials of its own. Ours must replace them, also in Dial: they read renewed certificates.
func TestAssumesEtcdClientAppliesDialOptionsLast(t *testing.T) {
	address := new(member).start(t)
	var handshakes atomic.Int32
	c := connect(t, address, grpc.WithTransportCredentials(countedCredentials{insecure.NewCredentials(), &handshakes}))
	_, _ = pb.NewMaintenanceClient(c.Client.ActiveConnection()).Status(t.Context(), new(pb.StatusRequest))
	if handshakes.Load() == 0 {
		t.Fatal("the client's connection has other credentials")
	}
	before := handshakes.Load()
	if _, err := c.Status(t.Context(), address); handshakes.Load() == before {
		t.Errorf("the connection of Dial has other credentials: %v", err)
	}
}

// A server limits the streams of a connection, and a stream that hangs can be left only for another one.
func TestAssumesEtcdClientHasAWatchStreamForEachMetadata(t *testing.T) {
	m := new(member)
	c := connect(t, m.start(t))
	for range 2 {
		stream := conn.NewStream(c, c.History())
		t.Cleanup(stream.Close)
		for range 3 {
			started := make(chan struct{}, 1)
			go stream.Deletions(t.Context(), "key", func([]*clientv3.Event) { started <- struct{}{} })
			select {
			case <-started:
			case <-time.After(time.Minute):
				t.Fatal("the watch has not started")
			}
		}
	}
	if n := m.streams.Load(); n != 2 {
		t.Errorf("the watches use %d streams, want 2", n)
	}
}

// Both failures have the code Unavailable. The client's own methods would wait for a connection, and drop the reason.
func TestAssumesEtcdClientTextsTellAMemberFromTheNetwork(t *testing.T) {
	for _, test := range []struct {
		address string
		class   core.ErrorClass
		text    string
	}{
		{new(member).start(t), core.NotReady, "etcdserver: leader changed"},
		{locktest.Refusing(t), core.Unreachable, "nothing listens at that address"},
	} {
		c := connect(t, test.address)
		_, err := c.Status(t.Context(), test.address)
		if err = c.Classify(err); core.Explain(err).Class != test.class || !strings.Contains(err.Error(), test.text) {
			t.Errorf("got %v, want %q (%v)", err, test.text, test.class)
		}
	}
}

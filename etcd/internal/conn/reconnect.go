package conn

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"

	"github.com/distlock/distlock-go/core/driver"
)

// A reconnector replaces the connections of our own client if a firewall has dropped all of them silently. gRPC
// would ping them only after 10 s, which is too late for a lease. A nil reconnector does nothing.
//
// Silence alone proves nothing, because the cluster or this process may be slow. So the connections are closed only if
// a new one has had two replies while a request that was sent earlier on the old ones has had none. All
// requests are idempotent and watches resume, so a wrong guess costs only a reconnect.
type reconnector struct {
	transport  *transport
	background *background
	checking   atomic.Bool
}

// suspect starts a check, unless one is running.
func (r *reconnector) suspect() {
	if r == nil || r.checking.Swap(true) {
		return
	}
	r.background.spawn(func() {
		defer r.checking.Store(false)
		old := r.transport.Sockets.all()
		if r.onlyNewConnectionsWork() {
			for _, socket := range old {
				_ = socket.Close() // gRPC dials again.
			}
		}
	})
}

func (r *reconnector) onlyNewConnectionsWork() bool {
	t := r.transport
	ctx, decided := context.WithTimeout(r.background.ctx, t.timeout())
	defer decided()
	var requests sync.WaitGroup
	var oldReplied, newReplied atomic.Bool
	for _, endpoint := range t.endpoints() {
		requests.Go(func() { // The client asks the endpoints in turn.
			if replies(ctx, t.Client.ActiveConnection()) {
				oldReplied.Store(true)
				decided()
			}
		})
		requests.Go(func() {
			if r.repliesOnNewConnection(ctx, endpoint) {
				newReplied.Store(true)
				decided()
			}
		})
	}
	requests.Wait()
	return newReplied.Load() && !oldReplied.Load()
}

// repliesOnNewConnection gives the old connections a head start, and then sends two requests on a new one.
func (r *reconnector) repliesOnNewConnection(ctx context.Context, endpoint string) bool {
	t := r.transport
	if driver.Sleep(ctx, t.resendAfter(t.Timeout)) != nil {
		return false
	}
	channel, err := t.Client.Dial(endpoint)
	if err != nil {
		return false
	}
	defer channel.Close()
	for range 2 {
		if !replies(ctx, channel) {
			return false
		}
	}
	return true
}

// replies reports whether a member replies, be it with a refusal, to a request that needs no leader.
func replies(ctx context.Context, channel *grpc.ClientConn) bool {
	_, err := pb.NewMaintenanceClient(channel).Status(ctx, new(pb.StatusRequest))
	code := codeOf(err)
	return code != codes.Unavailable && code != codes.DeadlineExceeded && code != codes.Canceled
}

// Sockets are the open connections of a client, which gRPC has no method to close.
type Sockets struct {
	open sync.Map // its keys are of type *socket
}

// Track returns credentials that add each connection to s. A dialer could do the same, but would turn off gRPC's use of proxies.
func (s *Sockets) Track(inner credentials.TransportCredentials) credentials.TransportCredentials {
	return trackingCredentials{inner, s}
}

func (s *Sockets) all() (all []*socket) {
	for key := range s.open.Range {
		all = append(all, key.(*socket))
	}
	return all
}

type trackingCredentials struct {
	credentials.TransportCredentials
	sockets *Sockets
}

// ClientHandshake implements credentials.TransportCredentials.
func (c trackingCredentials) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	tracked := &socket{raw, c.sockets}
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, tracked)
	if err == nil {
		c.sockets.open.Store(tracked, nil)
	}
	return conn, info, err
}

// Clone implements credentials.TransportCredentials.
func (c trackingCredentials) Clone() credentials.TransportCredentials {
	return c.sockets.Track(c.TransportCredentials.Clone())
}

type socket struct {
	net.Conn
	sockets *Sockets
}

// Close implements net.Conn.
func (s *socket) Close() error {
	s.sockets.open.Delete(s)
	return s.Conn.Close()
}

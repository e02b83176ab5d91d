package conn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

// A transport is the client, with the timeouts and the error classes of its requests. It knows no login and no cluster.
type transport struct {
	Config
	reconnector *reconnector   // nil without Config.Sockets
	Latency     driver.Latency // of recent requests, from which the timeout follows
	replyTime   atomic.Int64   // moving average, in nanoseconds, over the attempts that have succeeded
}

// AllowLease lets the timeout grow to half of a lease while requests are slow, unless it is fixed.
func (t *transport) AllowLease(lease time.Duration) {
	if !t.FixedTimeout {
		t.Latency.AllowLease(lease)
	}
}

// timeout returns how long a request may take now.
func (t *transport) timeout() time.Duration { return t.Latency.RequestTimeout(t.Timeout) }

// resendAfter returns how long a request waits for a reply before it is sent again. A cluster that is
// slow for all requests gets fewer copies: they would keep it overloaded.
func (t *transport) resendAfter(left time.Duration) time.Duration {
	usual := time.Duration(t.replyTime.Load())
	return max(min(t.Timeout/10, left/4), min(2*usual, t.timeout()*2/3), 50*time.Millisecond)
}

// addReplyTime updates replyTime. Of concurrent samples one may get lost.
func (t *transport) addReplyTime(d time.Duration) {
	t.replyTime.Store((3*t.replyTime.Load() + int64(d)) / 4)
}

// connect returns an error if the client can connect to no member. The client's own methods would
// wait for a connection until their deadline, and then drop the reason. A plain gRPC call fails
// with the reason as soon as all dials have failed.
func (t *transport) connect(ctx context.Context) error {
	channel := t.Client.ActiveConnection()
	if channel.GetState() == connectivity.Ready {
		return nil
	}
	_, err := pb.NewMaintenanceClient(channel).Status(ctx, new(pb.StatusRequest))
	if codeOf(err) == codes.Unavailable && channel.GetState() == connectivity.TransientFailure {
		return fmt.Errorf("%w: %w", errUnreachable, err)
	}
	return nil
}

// Status asks one endpoint for its status. Unlike the client's method, it fails as soon as the dial
// has failed.
func (t *transport) Status(ctx context.Context, endpoint string) (*pb.StatusResponse, error) {
	channel, err := t.Client.Dial(endpoint)
	if err != nil {
		return nil, err
	}
	defer channel.Close()
	return pb.NewMaintenanceClient(channel).Status(ctx, new(pb.StatusRequest))
}

// endpoints returns the client's endpoints without duplicates.
func (t *transport) endpoints() []string {
	return slices.Compact(slices.Sorted(slices.Values(t.Client.Endpoints())))
}

// clientClosed returns a permanent error if the client has been closed, and otherwise nil.
func (t *transport) clientClosed() error {
	if t.Client.Ctx().Err() == nil {
		return nil
	}
	return driver.WithKind(fmt.Errorf("%w: the etcd client is closed; close it only after the provider", core.ErrUnavailable), core.ErrClosed)
}

// Classify turns an error of the client into one that matches core.ErrUnavailable. It still
// matches the client's errors, such as rpctypes.ErrLeaseNotFound.
func (t *transport) Classify(err error) error {
	if errors.Is(err, core.ErrUnavailable) {
		return err // The error of a login has been classified.
	}
	code, class, fix := codeOf(err), core.NotReady, ""
	known, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err))
	if ok && !errors.Is(err, errUnreachable) {
		err = known
	}
	switch {
	case t.clientClosed() != nil:
		return t.clientClosed()
	case errors.Is(err, rpctypes.ErrAuthFailed), errors.Is(err, rpctypes.ErrUserEmpty):
		class, fix = core.Denied, "check the user and the password"
	case code == codes.PermissionDenied:
		class, fix = core.Denied, "the user needs a role with readwrite permission on the namespace's prefix, and on the prefixes of raw names"
	case errors.Is(err, rpctypes.ErrNoSpace):
		class, fix = core.Refused, "compact and defragment etcd, and disarm its alarm; --auto-compaction-retention=1h keeps it from filling again"
	case errors.Is(err, rpctypes.ErrNoLeader):
		fix = "unless an election is running, check that a majority of the members is up"
	case errors.Is(err, rpctypes.ErrTooManyRequests), errors.Is(err, rpctypes.ErrAuthOldRevision):
	case code == codes.Unimplemented:
		class, fix = core.Unsupported, "the server does not have the API of etcd 3.4"
	case code == codes.InvalidArgument, code == codes.NotFound, code == codes.OutOfRange, code == codes.ResourceExhausted, code == codes.DataLoss:
		class = core.Refused
	case errors.Is(err, errUnreachable) && strings.Contains(err.Error(), net.ErrClosed.Error()):
		class, fix = core.Unreachable, noReplyFix // gRPC itself closes a connection that gets no greeting.
	case errors.Is(err, errUnreachable), code == codes.Unavailable && !strings.HasPrefix(known.Error(), "etcdserver:"):
		network := core.Explain(errclass.Network(err, core.Unreachable, t.TLSHints()))
		class, fix, err = network.Class, network.Fix, network.Err
	}
	if err = errclass.New(class, err, "%s", fix); t.Scrub != nil {
		err = t.Scrub(err)
	}
	return driver.MarkTransient(err)
}

// TLSHints returns how the user sets up TLS: by a URL, or in the program's own client.
func (t *transport) TLSHints() errclass.TLSHints {
	if !t.OwnsClient {
		return errclass.TLSHints{
			CA: "TLS.RootCAs in the clientv3.Config", ClientCert: "TLS.Certificates in the clientv3.Config",
			On: "TLS in the clientv3.Config, and endpoints with https://", Off: "begin the endpoints of the clientv3.Config with http://",
		}
	}
	return errclass.TLSHints{CA: "ca=FILE", ClientCert: "cert=FILE and key=FILE", On: "etcds: instead of etcd:", Off: "use etcd: instead of etcds:, without the parameters for TLS"}
}

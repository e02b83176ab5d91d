package conn

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
)

var (
	errNoReply     = errors.New("no reply from etcd")
	errUnreachable = errors.New("no member of etcd is reachable")
)

// Transient returns an error after which a waiting acquire retries.
func Transient(err error) error { return driver.MayPass(errclass.New(core.NotReady, err, "")) }

const noReplyFix = "is a firewall in the way, is the address right, is the server overloaded?"

func noReply(within time.Duration) error {
	return driver.MayPass(errclass.New(core.Unreachable, fmt.Errorf("%w within %v", errNoReply, within), noReplyFix))
}

// clientClosed returns a permanent error if the client has been closed, and otherwise nil.
func (c *Conn) clientClosed() error {
	if c.Client.Ctx().Err() == nil {
		return nil
	}
	return driver.WithKind(fmt.Errorf("%w: the etcd client is closed; close it only after the provider", core.ErrUnavailable), core.ErrClosed)
}

// Classify turns an error of the client into one that matches core.ErrUnavailable. It still
// matches the client's errors, such as rpctypes.ErrLeaseNotFound.
func (c *Conn) Classify(err error) error {
	if errors.Is(err, core.ErrUnavailable) {
		return err // The error of a login has been classified.
	}
	code, class, fix := codeOf(err), core.NotReady, ""
	known, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err))
	if ok && !errors.Is(err, errUnreachable) {
		err = known
	}
	switch {
	case c.clientClosed() != nil:
		return c.clientClosed()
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
		network := core.Explain(errclass.Network(err, core.Unreachable, c.TLSHints()))
		class, fix, err = network.Class, network.Fix, network.Err
	}
	if err = errclass.New(class, err, "%s", fix); c.Scrub != nil {
		err = c.Scrub(err)
	}
	return driver.MarkTransient(err)
}

// TLSHints returns how the user sets up TLS: by a URL, or in the program's own client.
func (c *Conn) TLSHints() errclass.TLSHints {
	if !c.OwnsClient {
		return errclass.TLSHints{
			CA: "TLS.RootCAs in the clientv3.Config", ClientCert: "TLS.Certificates in the clientv3.Config",
			On: "TLS in the clientv3.Config, and endpoints with https://", Off: "begin the endpoints of the clientv3.Config with http://",
		}
	}
	return errclass.TLSHints{CA: "ca=FILE", ClientCert: "cert=FILE and key=FILE", On: "etcds: instead of etcd:", Off: "use etcd: instead of etcds:, without the parameters for TLS"}
}

// codeOf returns the gRPC code of an error in any of the client's forms.
func codeOf(err error) codes.Code {
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return known.Code()
	}
	if s, ok := status.FromError(err); ok {
		return s.Code()
	}
	return status.FromContextError(err).Code()
}

// WithoutLogin returns an endpoint for a message. The client accepts and ignores a user and a password in it.
func WithoutLogin(endpoint string) string { return endpoint[strings.LastIndexByte(endpoint, '@')+1:] }

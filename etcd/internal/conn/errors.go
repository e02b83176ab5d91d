package conn

import (
	"errors"
	"fmt"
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

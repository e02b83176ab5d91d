package conn

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

var (
	errTransient   = errors.New("transient")
	errNoReply     = errors.New("no reply from etcd")
	errUnreachable = errors.New("no member of etcd is reachable")
)

// Transient returns an error that matches core.ErrUnavailable, after which a waiting acquire retries.
func Transient(err error) error {
	return driver.MayPass(driver.WithKind(fmt.Errorf("%w: %w", core.ErrUnavailable, err), errTransient))
}

func noReply(within time.Duration) error {
	return Transient(fmt.Errorf("%w within %v", errNoReply, within))
}

// IsTransient reports whether err came from [Transient].
func IsTransient(err error) bool { return errors.Is(err, errTransient) }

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
	code, text := codeOf(err), err.Error()
	if known, ok := errors.AsType[rpctypes.EtcdError](rpctypes.Error(err)); ok && !errors.Is(err, errUnreachable) {
		err = known
	}
	if c.Scrub != nil {
		err = c.Scrub(err)
	}
	permanent := func(remedy string, kinds ...error) error {
		return driver.WithKind(fmt.Errorf("%w: %w%s", core.ErrUnavailable, err, remedy), kinds...)
	}
	switch {
	case c.clientClosed() != nil:
		return c.clientClosed()
	case errors.Is(err, rpctypes.ErrAuthFailed), errors.Is(err, rpctypes.ErrUserEmpty):
		return permanent("; check the user and the password", fs.ErrPermission)
	case code == codes.PermissionDenied:
		return permanent("; the user needs a role with readwrite permission on the namespace's prefix, and on the prefixes of raw names", fs.ErrPermission)
	case strings.Contains(text, "x509: "), strings.Contains(text, "remote error: tls: "): // gRPC keeps only the text of a dial error.
		return permanent("; check the certificate authority and the client certificate", fs.ErrPermission)
	case strings.Contains(text, "does not look like a TLS handshake"):
		return permanent("; the server has no TLS", errors.ErrUnsupported)
	case errors.Is(err, rpctypes.ErrNoSpace):
		return permanent("; compact and defragment etcd, and disarm its alarm")
	case errors.Is(err, rpctypes.ErrTooManyRequests), errors.Is(err, rpctypes.ErrAuthOldRevision):
		return Transient(err)
	case code == codes.Unimplemented:
		return permanent("; the server does not have the API of etcd 3.4", errors.ErrUnsupported)
	case code == codes.InvalidArgument, code == codes.NotFound, code == codes.OutOfRange, code == codes.ResourceExhausted, code == codes.DataLoss:
		return permanent("")
	}
	return Transient(err)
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

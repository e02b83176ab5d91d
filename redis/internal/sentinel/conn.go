package sentinel

import (
	"context"
	"crypto/tls"
	"net"
	"time"
)

// A DialFunc connects to an address. It returns when ctx ends.
type DialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// NewDialer returns a DialFunc that uses TLS unless secure is nil. The driver's own dialer
// ignores the context during a TLS handshake, so a silent server would delay Close.
func NewDialer(timeout time.Duration, secure *tls.Config) DialFunc {
	d := &net.Dialer{Timeout: timeout, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Count: 3}}
	if secure == nil {
		return d.DialContext
	}
	return (&tls.Dialer{NetDialer: d, Config: secure}).DialContext
}

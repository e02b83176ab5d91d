package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// A Client sends HTTP requests, and follows no redirects.
type Client struct {
	// Transport may be changed before the first request.
	Transport *http.Transport
}

// NewClient returns a client with connections of its own. It uses HTTP/1.1, so that a dead connection delays only one
// request. Package net/http repeats a write only if none of it was sent.
func NewClient() *Client {
	return NewClientLike(&http.Transport{Proxy: http.ProxyFromEnvironment, TLSHandshakeTimeout: 10 * time.Second, IdleConnTimeout: time.Minute})
}

// NewClientLike is [NewClient] with the dialer, the proxy, the timeouts and the TLS settings of a transport.
func NewClientLike(model *http.Transport) *Client {
	t := model.Clone()
	t.MaxIdleConnsPerHost = 64
	t.DisableCompression = true // Proxies change the ETag of what they compress.
	t.TLSNextProto = nil
	if t.TLSClientConfig != nil {
		t.TLSClientConfig.NextProtos = nil
	}
	t.Protocols = new(http.Protocols)
	t.Protocols.SetHTTP1(true)
	return &Client{Transport: t}
}

// Do sends a request. Its error does not have the URL. After a failure the idle connections are closed, because a
// freeze or a change of the network kills all of them.
func (c *Client) Do(req *http.Request) (*http.Response, error) {
	resp, err := c.Transport.RoundTrip(req)
	if err != nil {
		c.Close()
		if strings.Contains(err.Error(), "malformed ") { // Package net/http quotes the reply, which may quote the request.
			err = errors.New(scrub(err.Error(), secretsOf(req)))
		}
	}
	return resp, err
}

// Close closes the idle connections.
func (c *Client) Close() { c.Transport.CloseIdleConnections() }

// A Reply is a complete HTTP response.
type Reply struct {
	Status int
	Header http.Header
	Body   []byte

	Request *http.Request // as it was sent, for [WithMessage]
}

// Fetch is Do, and reads the body. Any status is a success.
func (c *Client) Fetch(req *http.Request) (Reply, error) {
	resp, err := c.Do(req)
	if err != nil {
		return Reply{}, NetworkError(err)
	}
	defer resp.Body.Close()
	body, err := ReadBody(resp.Body)
	return Reply{Status: resp.StatusCode, Header: resp.Header, Body: body, Request: req}, err
}

// ReadBody reads a reply of up to 16 MiB, which is more than any record or page of a listing.
func ReadBody(r io.Reader) ([]byte, error) {
	const limit = 16 << 20
	body, err := io.ReadAll(io.LimitReader(r, limit+1))
	if len(body) > limit {
		return nil, errclass.New(core.Misconfigured, fmt.Errorf("the reply is too long: %w", errForeign), "choose a prefix that nothing else uses")
	}
	return body, NetworkError(err)
}

// IsCutOff reports whether an SDK has failed to read a reply to its end. The status alone then decides nothing.
func IsCutOff(err error) bool {
	if _, ok := errors.AsType[*net.OpError](err); ok || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return true
	}
	return errors.Is(err, io.ErrUnexpectedEOF)
}

// NetworkError gives a class to the error of a request that got no complete reply. It returns nil for nil.
func NetworkError(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		err = e.Err
	}
	return errclass.HTTP(err, errclass.TLSHints{CA: "SSL_CERT_FILE=FILE", On: "endpoint=https://…", Off: "endpoint=http://…"})
}

// StatusError returns the error for a reply that the backend does not handle itself. code is the service's name for
// the error, and may be empty. [WithMessage] adds the server's message. deniedFix says
// which permissions are needed.
func StatusError(status int, code, deniedFix string) error {
	if !isName(code, 64) {
		code = http.StatusText(status)
	}
	err := errors.New(strings.TrimSpace(fmt.Sprintf("the server replied %d %s", status, code)))
	switch {
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return errclass.New(core.Denied, err, "%s", deniedFix)
	case status == http.StatusTooManyRequests:
		return errclass.New(core.NotReady, errclass.WithKind(err, record.ErrThrottled), "")
	case status == http.StatusNotImplemented, code == "NotImplemented":
		return errclass.New(core.Unsupported, err, "locks need a server with conditional writes")
	case status == http.StatusRequestTimeout, status >= 499: // 499 is a request that was cancelled.
		return errclass.New(core.NotReady, err, "")
	case status == http.StatusConflict, status == http.StatusPreconditionFailed:
		return errclass.New(core.Refused, err, "does a retention rule, a lease or an archive tier protect the object?")
	case status == http.StatusNotFound:
		return errclass.New(core.Misconfigured, err, "create the bucket or container, or check its name and the endpoint")
	}
	return errclass.New(core.Misconfigured, err, "check the name of the bucket or container, and the endpoint, which may need https:")
}

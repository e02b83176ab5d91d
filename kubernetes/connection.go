package kubernetes

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/transport"
	"k8s.io/client-go/util/connrotation"

	"github.com/distlock/distlock-go/core/credfile"
)

// A connector is a transport that leaves an API server which does not serve.
//
// A cluster has several API servers behind one address, and a balancer chooses among them only for a new
// connection. A server that has lost its etcd still answers pings, so its connections stay open. Therefore the
// first request that fails or is slow makes the connector leave its connection: later requests open another one,
// and the watches end, so that they are opened there too. Requests in flight continue, because a slow one may
// still succeed. Leaving a healthy server costs only a handshake.
type connector struct {
	replyTime atomic.Int64 // how long the last request with a reply took, in nanoseconds

	custom    http.RoundTripper    // the program's own transport, whose connections we cannot choose; or nil
	template  *http.Transport      // of each connection
	all       *connrotation.Dialer // also knows the connections that were left
	slowAfter time.Duration

	identities *credfile.Source[*identity]
	firstToken string // which client-go puts into each request

	mu      sync.Mutex
	current *connection // nil until a request needs one
}

// A connection is one HTTP/2 connection, which is replaced if it dies, or a pool of HTTP/1 connections.
type connection struct {
	transport *http.Transport
	identity  *identity
	dialer    *connrotation.Dialer
	inUse     context.Context // ends when the connector leaves the connection
	cancel    context.CancelFunc
	requests  int // in flight; guarded by connector.mu

	// Since when all replies to reads, and all to writes, were 429; or zero. A server has separate limits for
	// the two. Guarded by connector.mu.
	readsRejectedSince, writesRejectedSince time.Time
}

// errMoved ends a watch whose connection was left.
var errMoved = errors.New("the client has left the connection")

// errRenewed ends a dial whose connection has an outdated identity.
var errRenewed = errors.New("the credentials were renewed")

// newConnector returns a connector that shares no connection with other clients. It pings, because a watch
// would not notice a connection that has died silently; client-go's transport needs 45 s for that.
func newConnector(settings *transport.Config, identities *credfile.Source[*identity], lease time.Duration) *connector {
	connectTimeout := max(lease/8, 10*time.Second)
	dial := (&net.Dialer{Timeout: connectTimeout}).DialContext
	if settings.DialHolder != nil {
		dial = settings.DialHolder.Dial
	}
	t := &http.Transport{
		Proxy: settings.Proxy, DisableCompression: settings.DisableCompression,
		TLSHandshakeTimeout: connectTimeout,
		IdleConnTimeout:     90 * time.Second, MaxIdleConnsPerHost: 32,
		ForceAttemptHTTP2: len(settings.TLS.NextProtos) == 0 || settings.TLS.NextProtos[0] == "h2",
		HTTP2: &http.HTTP2Config{
			SendPingTimeout: min(max(lease/8, time.Second), 10*time.Second),
			PingTimeout:     max(lease/2, 2*time.Second), // It closes the connection, on which a renewal may only be late.
		},
	}
	if t.Proxy == nil {
		t.Proxy = http.ProxyFromEnvironment
	}
	all := connrotation.NewDialer(dial)
	t.DialContext = all.DialContext
	// A renewal is repeated after a quarter of the lease, and must find the connection left by then.
	slowAfter := min(max(lease/8, 100*time.Millisecond), 10*time.Second)
	return &connector{custom: settings.Transport, template: t, all: all, slowAfter: slowAfter, identities: identities, firstToken: settings.BearerToken}
}

// RoundTrip implements [http.RoundTripper].
func (c *connector) RoundTrip(r *http.Request) (*http.Response, error) {
	if c.custom != nil {
		return c.custom.RoundTrip(r)
	}
	reply, err := c.send(r)
	if !errors.Is(err, errRenewed) || r.GetBody == nil {
		return reply, err
	}
	r = r.Clone(r.Context()) // No server has executed it, and its connection was left.
	if r.Body, err = r.GetBody(); err != nil {
		return nil, err
	}
	return c.send(r)
}

// send sends a request on the current connection.
func (c *connector) send(r *http.Request) (*http.Response, error) {
	conn := c.enter()
	if token := conn.identity.token; token != "" && token != c.firstToken && r.Header.Get("Authorization") == "Bearer "+c.firstToken {
		r = r.Clone(r.Context())
		r.Header.Set("Authorization", "Bearer "+token)
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	stop := func() bool { return false }
	if r.URL.Query().Has("watch") {
		stop = context.AfterFunc(conn.inUse, func() { cancel(errMoved) })
	}
	finish := sync.OnceFunc(func() {
		stop()
		cancel(nil)
		c.exit(conn)
	})

	// The handshake does not count. Otherwise, on a slow network, each request would leave the connection that it has opened.
	slow := time.AfterFunc(c.slowAfter, func() { c.leave(conn) })
	slow.Stop()
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { slow.Reset(c.silenceLimit()) }}
	sent := time.Now()
	reply, err := conn.transport.RoundTrip(r.WithContext(httptrace.WithClientTrace(ctx, trace)))
	slow.Stop()
	if err != nil {
		if !errors.Is(ctx.Err(), context.Canceled) {
			c.leave(conn)
		}
		err = orMoved(ctx, err)
		finish()
		return nil, err
	}
	c.replyTime.Store(int64(time.Since(sent)))
	reply.Body = &replyBody{ReadCloser: reply.Body, ctx: ctx, finish: finish}
	// After 401, only a new connection presents a renewed client certificate or token.
	if code := reply.StatusCode; c.staysOverloaded(conn, r.Method, code) || code >= http.StatusInternalServerError || code == http.StatusUnauthorized {
		stop() // A watch must still read why it has failed.
		c.leave(conn)
	}
	return reply, nil
}

// silenceLimit returns after how long without a reply a request leaves its connection. A server that is slow
// gets longer, so that it is spared a handshake for each request.
func (c *connector) silenceLimit() time.Duration {
	return min(max(c.slowAfter, 2*time.Duration(c.replyTime.Load())), 2*c.slowAfter)
}

// overloadTimeout is how long a server may reject all reads or all writes. It usually asks for a retry after a second.
const overloadTimeout = 1500 * time.Millisecond

// staysOverloaded records the status of a reply, and reports whether the server has only replied 429 to
// such requests for a while. One such reply is no reason to leave: a handshake and new watches would add to the load.
func (c *connector) staysOverloaded(conn *connection, method string, status int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	since := &conn.writesRejectedSince
	if method == http.MethodGet {
		since = &conn.readsRejectedSince
	}
	if status != http.StatusTooManyRequests {
		*since = time.Time{}
		return false
	}
	if since.IsZero() {
		*since = time.Now()
	}
	return time.Since(*since) >= min(c.slowAfter, overloadTimeout)
}

// enter returns the connection for a request, which must end in exit.
func (c *connector) enter() *connection {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil {
		conn := &connection{transport: c.template.Clone(), identity: c.identities.Current(), dialer: connrotation.NewDialer(c.all.DialContext)}
		conn.transport.TLSClientConfig = conn.identity.tls.Clone()
		conn.transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			if c.identities.Current() != conn.identity { // A transport dials again by itself, and its TLS settings are fixed.
				return nil, errRenewed
			}
			return conn.dialer.DialContext(ctx, network, address)
		}
		conn.inUse, conn.cancel = context.WithCancel(context.Background())
		c.current = conn
	}
	c.current.requests++
	return c.current
}

// exit closes a connection that was left, after its last request.
func (c *connector) exit(conn *connection) {
	c.mu.Lock()
	conn.requests--
	unused := conn.requests == 0 && c.current != conn
	c.mu.Unlock()
	if unused {
		conn.close()
	}
}

// leave makes later requests open a new connection, if conn is the current one or nil.
func (c *connector) leave(conn *connection) {
	c.mu.Lock()
	if c.current == nil || conn != nil && conn != c.current {
		c.mu.Unlock()
		return
	}
	conn, c.current = c.current, nil
	unused := conn.requests == 0
	c.mu.Unlock()
	conn.cancel()
	if unused {
		conn.close()
	}
}

// close closes all connections, also those with requests in flight.
func (c *connector) close() {
	c.leave(nil)
	c.all.CloseAll()
}

func (conn *connection) close() {
	conn.dialer.CloseAll()                // first, so that no TLS connection waits to say goodbye to a silent server
	conn.transport.CloseIdleConnections() // It also cancels dials.
}

// A replyBody ends its request when it is closed.
type replyBody struct {
	io.ReadCloser
	ctx    context.Context
	finish func()
}

func (b *replyBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	return n, orMoved(b.ctx, err)
}

func (b *replyBody) Close() error {
	defer b.finish()
	return b.ReadCloser.Close()
}

// orMoved returns errMoved if that has caused err, and otherwise err.
func orMoved(ctx context.Context, err error) error {
	if err != nil && errors.Is(context.Cause(ctx), errMoved) {
		return errMoved
	}
	return err
}

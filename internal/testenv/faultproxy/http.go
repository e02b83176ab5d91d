package faultproxy

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"time"
)

// A Reply is what an [HTTP] proxy answers in place of its server.
type Reply struct {
	Status int
	Body   string
}

// An HTTPFault is what happens to one request. The zero value forwards it.
type HTTPFault struct {
	Delay   time.Duration // The request is late, and arrives even if its client has given up.
	Refuse  *Reply        // The server does not get the request.
	Replace *Reply        // The server executes the request, and the client gets this.
	Drop    bool          // The server executes the request, and the client's connection is closed.
}

// HTTP is a proxy for a server of plain HTTP. It changes no header, so signatures stay valid.
type HTTP struct {
	server    string                        // host:port
	choose    func(*http.Request) HTTPFault // called concurrently
	front     *httptest.Server              // what clients connect to
	transport *http.Transport               // to the server
	cancel    context.CancelFunc            // ends the requests in flight
}

// StartHTTP starts a proxy that asks choose what to do with each request. The caller must Close it.
func StartHTTP(server string, choose func(*http.Request) HTTPFault) *HTTP {
	ctx, cancel := context.WithCancel(context.Background())
	p := &HTTP{server: server, choose: choose, cancel: cancel}
	// Node.js closes an idle connection after 5 s.
	p.transport = &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 64, IdleConnTimeout: 2 * time.Second}
	p.front = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !p.serve(ctx, w, r) {
			panic(http.ErrAbortHandler) // closes the connection
		}
	}))
	return p
}

// Addr returns the proxy's host:port.
func (p *HTTP) Addr() string { return p.front.Listener.Addr().String() }

// Close ends all requests and connections.
func (p *HTTP) Close() {
	p.cancel()
	p.front.CloseClientConnections()
	p.front.Close()
	p.transport.CloseIdleConnections()
}

// serve handles one request, and reports whether the client got a whole reply.
func (p *HTTP) serve(ctx context.Context, w http.ResponseWriter, r *http.Request) bool {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return false
	}
	fault := p.choose(r)
	select {
	case <-time.After(fault.Delay):
	case <-ctx.Done():
		return false
	}
	if fault.Refuse != nil {
		return fault.Refuse.send(w)
	}
	out, err := http.NewRequestWithContext(ctx, r.Method, "http://"+p.server+r.RequestURI, bytes.NewReader(body))
	if err != nil {
		return false
	}
	out.Host = r.Host
	out.Header = r.Header
	reply, err := p.transport.RoundTrip(out)
	if err != nil {
		return false
	}
	defer reply.Body.Close()
	switch {
	case fault.Drop:
		return false
	case fault.Replace != nil:
		return fault.Replace.send(w)
	}
	maps.Copy(w.Header(), reply.Header)
	w.WriteHeader(reply.StatusCode)
	_, err = io.Copy(w, reply.Body)
	return err == nil
}

func (r *Reply) send(w http.ResponseWriter) bool {
	w.WriteHeader(r.Status)
	_, err := io.WriteString(w, r.Body)
	return err == nil
}

package kubernetes

import (
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/rest"

	"github.com/distlock/distlock-go/core/record"
)

// A balancer gives its first connection to a server that a test controls, and later ones to a healthy server.
// Both accept watches and send no events.
type balancer struct {
	*httptest.Server
	watches     chan int      // gets the number of the connection of each watch
	firstClosed chan struct{} // closed with the first connection
}

type connectionNumber struct{}

func newBalancer(t *testing.T, http2 bool, first http.HandlerFunc) *balancer {
	b := &balancer{watches: make(chan int, 100), firstClosed: make(chan struct{})}
	b.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch n := r.Context().Value(connectionNumber{}).(int); {
		case r.URL.Query().Has("watch"):
			w.(http.Flusher).Flush()
			b.watches <- n
			<-r.Context().Done()
		case n == 1:
			first(w, r)
		default:
			noLease.ServeHTTP(w, r)
		}
	}))
	var numbers sync.Map
	var last int
	b.Config.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		last++
		numbers.Store(conn, last)
		return context.WithValue(ctx, connectionNumber{}, last)
	}
	b.Config.ConnState = func(conn net.Conn, state http.ConnState) {
		if n, _ := numbers.Load(conn); n == 1 && state == http.StateClosed {
			close(b.firstClosed)
		}
	}
	b.EnableHTTP2, b.Config.ErrorLog = http2, log.New(io.Discard, "", 0)
	b.StartTLS()
	t.Cleanup(b.Close)
	return b
}

func (r reply) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	w.WriteHeader(r.code)
	io.WriteString(w, r.body)
}

func (b *balancer) store(t *testing.T, lease time.Duration) *Store {
	s, err := NewStore(&rest.Config{Host: b.URL, Insecure: true}, "ns", &Options{Lease: lease})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// inBackground returns a channel that gets the result of f.
func inBackground(f func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- f() }()
	return result
}

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(time.Minute):
		t.Fatal("nothing has arrived on the channel")
	}
	return v
}

func read(ctx context.Context, s *Store) error {
	_, err := s.Read(ctx, "la")
	return err
}

// After one failure, or a lasting overload, requests and watches use another connection, and the old one is closed.
func TestFailingServerIsLeft(t *testing.T) {
	for name, fail := range map[string]http.HandlerFunc{
		"500":   reply{500, `{"kind": "Status", "message": "etcdserver: request timed out"}`}.ServeHTTP,
		"504":   reply{504, ""}.ServeHTTP,
		"429":   reply{429, ""}.ServeHTTP,
		"401":   reply{401, ""}.ServeHTTP,
		"reset": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBalancer(t, true, fail)
			s := b.store(t, time.Hour)
			watch := inBackground(func() error { return s.Watch(t.Context(), "la", record.Record{}, func(record.Record) {}) })
			receive(t, b.watches)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_ = read(ctx, s) // It succeeds if the client repeats it.
			if err := errors.Join(receive(t, watch), read(ctx, s)); err != nil {
				t.Error(err)
			}
			receive(t, b.firstClosed)
		})
	}
}

// A slow request moves all others to another connection, and may still succeed.
func TestSlowServerIsLeft(t *testing.T) {
	for name, http2 := range map[string]bool{"HTTP2": true, "HTTP1": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			arrived, proceed := make(chan struct{}), make(chan struct{})
			b := newBalancer(t, http2, func(w http.ResponseWriter, r *http.Request) {
				close(arrived)
				select {
				case <-proceed:
					noLease.ServeHTTP(w, r)
				case <-r.Context().Done():
				}
			})
			s := b.store(t, time.Hour) // The pings outlast a stall of the machine.
			s.client.conns.slowAfter = 100 * time.Millisecond
			conn := s.client.conns.enter()
			s.client.conns.exit(conn)
			slow := inBackground(func() error { return read(t.Context(), s) })
			receive(t, arrived)
			receive(t, conn.inUse.Done())
			if err := read(t.Context(), s); err != nil {
				t.Error(err)
			}
			close(proceed)
			if err := receive(t, slow); err != nil {
				t.Errorf("the slow request returned %v", err)
			}
			receive(t, b.firstClosed)
		})
	}
}

// Neither an ordinary refusal nor a caller that gives up says anything about the server.
func TestHealthyServerIsKept(t *testing.T) {
	b := newBalancer(t, true, noLease.ServeHTTP)
	s := b.store(t, time.Hour)
	s.client.conns.slowAfter = time.Hour
	for range 3 {
		if err := read(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		watch := inBackground(func() error { return s.Watch(ctx, "la", record.Record{}, func(record.Record) {}) })
		if n := receive(t, b.watches); n != 1 {
			t.Errorf("the watch uses connection %d", n)
		}
		cancel()
		receive(t, watch)
	}
}

// A server that rejects a request now and then keeps its connection.
func TestBusyServerIsKept(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	s := newBalancer(t, true, func(w http.ResponseWriter, r *http.Request) {
		[]reply{noLease, {429, ""}}[requests.Add(1)%2].ServeHTTP(w, r)
	}).store(t, time.Hour)
	for range 3 {
		if err := read(t.Context(), s); err != nil {
			t.Fatal(err)
		}
	}
	if n := requests.Load(); n != 6 {
		t.Errorf("the first connection got %d of 6 requests", n)
	}
}

// Reads that succeed do not keep a client on a server that rejects its renewals.
func TestServerThatRejectsOnlyWritesIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &connector{slowAfter: time.Hour}
		conn := new(connection)
		for second, want := range []bool{false, false, true} {
			if c.staysOverloaded(conn, http.MethodGet, http.StatusOK) || c.staysOverloaded(conn, http.MethodPatch, http.StatusTooManyRequests) != want {
				t.Errorf("after %d s, leaving should be %v", second, want)
			}
			time.Sleep(time.Second)
		}
	})
}

package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/testserver"
)

// A scriptTap counts the scripts that a client sends, and can intercept the next one.
type scriptTap struct {
	*goredis.Client
	mu      sync.Mutex
	scripts int
	next    func(conn net.Conn, request []byte) error
}

// A tappedConn is a connection that reports to a tap.
type tappedConn struct {
	net.Conn
	w *scriptTap
}

func (c tappedConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte("evalsha")) {
		c.w.mu.Lock()
		next := c.w.next
		c.w.next = nil
		c.w.scripts++
		c.w.mu.Unlock()
		if next != nil {
			return len(b), next(c.Conn, b)
		}
	}
	return c.Conn.Write(b)
}

func (st *scriptTap) on(next func(net.Conn, []byte) error) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.next = next
}

// newDirectProvider returns a provider that sends single calls directly, and the tap of its
// client.
func newDirectProvider(t *testing.T) (*testProvider, *scriptTap) {
	t.Helper()
	w := new(scriptTap)
	o := *testserver.Client(t).Options()
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		return tappedConn{conn, w}, err
	}
	client := goredis.NewClient(&o)
	w.Client = client
	t.Cleanup(func() { _ = client.Close() })
	p, err := newTestProvider(client, &testOptions{Namespace: "direct" + script.NewProviderID(), Lease: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	p.Servers.OwnsClient = true
	t.Cleanup(func() {
		if err := p.Close(); err != nil || connsInUse(client) != 0 {
			t.Errorf("%d connections are kept by a closed provider: %v", connsInUse(client), err)
		}
	})
	h, err := p.NewLock("a").Acquire(t.Context())
	if err == nil {
		err = h.Release(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	p.Servers.AlwaysDirect = true
	return p, w
}

// connsInUse returns how many connections of the client's pool are in use.
func connsInUse(client *goredis.Client) int {
	s := client.PoolStats()
	return int(s.TotalConns - s.IdleConns)
}

// requireFree fails the test if somebody holds the lock.
func requireFree(t *testing.T, p *testProvider, w *scriptTap) {
	t.Helper()
	key := p.Claimer(core.KindLock, "a", 'w', 1).Keys[script.StateKey]
	if v := w.Client.Get(t.Context(), key).Val(); v != "" {
		t.Errorf("%s holds the lock", v)
	}
}

// Whatever happens to a direct call, its caller gets the right result, and the lock is free
// in the end.
func TestDirectCallsWithoutReplies(t *testing.T) {
	p, w := newDirectProvider(t)
	for name, fault := range map[string]func(net.Conn, []byte) error{
		"none":            func(c net.Conn, b []byte) error { _, err := c.Write(b); return err },
		"the request":     func(net.Conn, []byte) error { return nil },
		"the answer":      func(c net.Conn, b []byte) error { _, _ = c.Write(b); return os.ErrDeadlineExceeded },
		"the connection":  func(c net.Conn, b []byte) error { _, _ = c.Write(b); _ = c.Close(); return nil },
		"all connections": func(c net.Conn, _ []byte) error { return c.Close() },
		"only the scripts": func(c net.Conn, b []byte) error {
			w.Client.ScriptFlush(t.Context())
			_, err := c.Write(b)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			w.on(fault)
			h, err := p.NewLock("a").Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := p.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("another acquire: %v", err)
			}
			w.on(fault)
			if err := h.Release(t.Context()); err != nil {
				t.Error(err)
			}
			requireFree(t, p, w)
		})
	}
}

// A direct request that arrives after its hold has ended acquires nothing, whether the
// connection was silent or closed.
func TestDirectCallThatArrivesLate(t *testing.T) {
	p, w := newDirectProvider(t)
	for name, err := range map[string]error{"silent": nil, "cut": net.ErrClosed} {
		t.Run(name, func(t *testing.T) {
			other, dialErr := new(net.Dialer).DialContext(t.Context(), "tcp", w.Client.Options().Addr)
			if dialErr != nil {
				t.Fatal(dialErr)
			}
			defer other.Close()
			var request []byte
			w.on(func(_ net.Conn, b []byte) error {
				request = bytes.Clone(b)
				return err
			})
			h, err := p.NewLock("a").Acquire(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := h.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			reply := make([]byte, 4096)
			if _, err := other.Write(request); err != nil {
				t.Fatal(err)
			}
			if n, err := other.Read(reply); err != nil || !bytes.HasPrefix(reply, []byte("*3\r\n:-1\r\n")) {
				t.Errorf("the server said %q: %v", reply[:n], err)
			}
			requireFree(t, p, w)
		})
	}
}

// A caller whose direct call gets no reply returns soon after it is cancelled.
func TestDirectCallIsCancelled(t *testing.T) {
	p, w := newDirectProvider(t)
	ctx, cancel := context.WithCancel(t.Context())
	var blocked atomic.Bool // Otherwise the retry may be granted before the caller sees the cancellation.
	p.Servers.Blocked = blocked.Load
	defer blocked.Store(false)
	w.on(func(net.Conn, []byte) error { blocked.Store(true); cancel(); return nil })
	if _, err := p.NewLock("a").Acquire(ctx); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// A direct acquire that was executed, but whose reply was lost, is cancelled if it
// cannot be sent again.
func TestDirectCallThatCannotBeRepeated(t *testing.T) {
	p, w := newDirectProvider(t)
	var jam atomic.Bool
	p.Servers.Blocked, p.Servers.Timeout = jam.Load, 200*time.Millisecond
	w.on(func(c net.Conn, b []byte) error {
		_, _ = c.Write(b)
		jam.Store(true)
		return os.ErrDeadlineExceeded
	})
	if _, err := p.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrUnavailable) {
		t.Errorf("an acquire that cannot be sent again: %v", err)
	}
	jam.Store(false)
	key := p.Claimer(core.KindLock, "a", 'w', 1).Keys[script.StateKey]
	for end := time.Now().Add(10 * time.Second); w.Exists(t.Context(), key).Val() != 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("nobody holds the lock, and nobody can get it")
		}
	}
}

// A timedConn counts the requests of direct calls, which it knows by their short deadline.
type timedConn struct {
	net.Conn
	direct *atomic.Int64
}

func (c timedConn) SetWriteDeadline(at time.Time) error {
	if time.Until(at) == 10*time.Millisecond {
		c.direct.Add(1)
	}
	return c.Conn.SetWriteDeadline(at)
}

// withNearServer runs test in virtual time, where no reply is ever slow. The provider has the pool that Open gives it,
// and has found out that its server is near. sendsOnce requires that call makes exactly one request, a direct one.
func withNearServer(t *testing.T, test func(t *testing.T, p *testProvider, srv *testserver.Server, sendsOnce func(call func()))) {
	synctest.Test(t, func(t *testing.T) {
		srv := new(testserver.Server)
		srv.Reply.Store(fmt.Sprintf(":%d\r\n", time.Now().UnixMicro())) // a grant, or a release
		var direct atomic.Int64
		client := goredis.NewClient(&goredis.Options{
			Addr: "127.0.0.1:1", PoolSize: 8, MaxRetries: -1, ContextTimeoutEnabled: true, Protocol: 2, DisableIdentity: true,
			Dialer: func(context.Context, string, string) (net.Conn, error) { return timedConn{srv.Pipe(), &direct}, nil },
		})
		p, err := newTestProvider(client, nil)
		if err != nil {
			t.Fatal(err)
		}
		p.OwnClient(client)
		defer p.Close()
		for range 50 {
			if err := core.Do(t.Context(), p.NewLock("a"), func(context.Context) error { return nil }); err != nil {
				t.Fatal(err)
			}
		}
		test(t, p, srv, func(call func()) {
			synctest.Wait()
			srv.Others.Store(0)
			direct.Store(0)
			call()
			time.Sleep(50 * time.Millisecond)
			if srv.Others.Load() != 1 || direct.Load() != 1 {
				t.Fatalf("%d requests, of which %d are direct", srv.Others.Load(), direct.Load())
			}
		})
	})
}

func TestOneRoundTripEachByDefault(t *testing.T) {
	withNearServer(t, func(t *testing.T, p *testProvider, _ *testserver.Server, sendsOnce func(func())) {
		rw := p.core.NewRWLock("a", p.Claimer(core.KindRWLock, "a", 'r', 0), p.Claimer(core.KindRWLock, "a", 'w', 0))
		permit := p.core.NewSemaphore("a", 3, p.Claimer(core.KindSemaphore, "a", 'r', 3))
		for _, l := range slices.Repeat([]core.Lock{p.NewLock("a"), core.Reader(rw), core.Writer(rw), permit}, 10) {
			var h core.Handle
			var err error
			if sendsOnce(func() { h, err = l.Acquire(t.Context()) }); err != nil {
				t.Fatal(err)
			}
			if sendsOnce(func() { err = h.Release(t.Context()) }); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// An error that the server has replied is the result of a direct call, which is not sent again.
func TestDirectCallThatIsRefused(t *testing.T) {
	withNearServer(t, func(t *testing.T, p *testProvider, srv *testserver.Server, sendsOnce func(func())) {
		srv.Reply.Store("-WRONGTYPE the key holds another kind of value\r\n")
		sendsOnce(func() {
			if _, err := p.NewLock("a").TryAcquire(t.Context()); ReasonOf(err) != WrongType {
				t.Errorf("an acquire of a key with another type: %v", err)
			}
		})
	})
}

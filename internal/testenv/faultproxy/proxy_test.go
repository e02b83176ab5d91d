package faultproxy_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// echo is a server that echoes every line and remembers it.
type echo struct {
	listener net.Listener
	mu       sync.Mutex
	received []string
}

func newEcho(t *testing.T) *echo {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	e := &echo{listener: listener}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { e.serve(conn) })
		}
	})
	t.Cleanup(func() { listener.Close(); running.Wait() })
	return e
}

func (e *echo) serve(conn net.Conn) {
	defer conn.Close()
	lines := bufio.NewScanner(conn)
	for lines.Scan() {
		e.mu.Lock()
		e.received = append(e.received, lines.Text())
		e.mu.Unlock()
		if _, err := fmt.Fprintln(conn, lines.Text()); err != nil {
			return
		}
	}
}

func (e *echo) hasReceived(line string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Contains(e.received, line)
}

// client talks in lines through the proxy.
type client struct {
	*net.TCPConn
	in *bufio.Reader
}

func setUp(t *testing.T) (*faultproxy.Proxy, *echo) {
	t.Helper()
	server := newEcho(t)
	return faultproxy.New(t, server.listener.Addr().String()), server
}

func dial(t *testing.T, p *faultproxy.Proxy) *client {
	t.Helper()
	conn, err := net.Dial("tcp", p.Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &client{conn.(*net.TCPConn), bufio.NewReader(conn)}
}

func (c *client) send(t *testing.T, line string) {
	t.Helper()
	if _, err := io.WriteString(c, line+"\n"); err != nil {
		t.Fatalf("say %q: %v", line, err)
	}
}

func (c *client) receive(within time.Duration) (string, error) {
	if err := c.SetReadDeadline(time.Now().Add(within)); err != nil {
		return "", err
	}
	line, err := c.in.ReadString('\n')
	return strings.TrimSuffix(line, "\n"), err
}

func (c *client) roundTrip(t *testing.T, line string) {
	t.Helper()
	c.send(t, line)
	if got, err := c.receive(10 * time.Second); err != nil || got != line {
		t.Fatalf("sent %q, received %q, %v", line, got, err)
	}
}

// requireSilence fails the test if the client receives anything, or the end, for a moment.
func (c *client) requireSilence(t *testing.T) {
	t.Helper()
	if got, err := c.receive(50 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("received %q, %v; want silence", got, err)
	}
}

// isReset fails the test unless the client's next read reports a reset.
func (c *client) isReset(t *testing.T) {
	t.Helper()
	if got, err := c.receive(10 * time.Second); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("received %q, %v; want a reset", got, err)
	}
}

// refuses fails the test unless a new connection is reset: while it is made, or
// at its first read.
func refuses(t *testing.T, p *faultproxy.Proxy) {
	t.Helper()
	conn, err := net.Dial("tcp", p.Addr())
	if err == nil {
		defer conn.Close()
		_, err = conn.Read(make([]byte, 1))
	}
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("a new connection got %v; want a reset", err)
	}
}

// A condition is polled each tick. The limit only ends a test that hangs.
const (
	hangs = time.Minute
	tick  = time.Millisecond
)

func TestTurnsAreRoundTrips(t *testing.T) {
	p, _ := setUp(t)
	c := dial(t, p)
	for n := range 5 {
		if got := p.Turns(); got != n {
			t.Fatalf("%d turns after %d round trips", got, n)
		}
		c.roundTrip(t, "again")
	}
}

func TestPipelinedRequestsAreOneTurn(t *testing.T) {
	p, _ := setUp(t)
	p.Stall(faultproxy.Down)
	c := dial(t, p)
	// One write and no answer between: one turn, however the lines are read.
	c.send(t, "a\nb\nc")
	p.Resume(faultproxy.Down)
	for _, want := range []string{"a", "b", "c"} {
		if got, err := c.receive(10 * time.Second); got != want {
			t.Fatalf("received %q, %v; want %q", got, err, want)
		}
	}
	if got := p.Turns(); got != 1 {
		t.Errorf("%d turns, want 1", got)
	}
}

func TestStatsCountBothWays(t *testing.T) {
	p, _ := setUp(t)
	dial(t, p).roundTrip(t, "four")
	got := p.Stats()
	want := faultproxy.Stats{Connections: 1, Turns: 1, Chunks: [2]int{1, 1}, Bytes: [2]int{5, 5}}
	if got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestDelayAppliesOncePerRoundTrip(t *testing.T) {
	p, _ := setUp(t)
	p.SetRoundTrip(60 * time.Millisecond)
	c := dial(t, p)
	start := time.Now()
	for range 10 {
		c.send(t, "x") // Ten requests, none waiting for an answer.
	}
	for range 10 {
		if _, err := c.receive(10 * time.Second); err != nil {
			t.Fatal(err)
		}
	}
	took := time.Since(start)
	if took < 60*time.Millisecond {
		t.Errorf("ten pipelined requests took %v, less than the round trip of 60ms", took)
	}
	t.Logf("ten pipelined requests took %v", took)
}

func TestStallKeepsAndResumeDelivers(t *testing.T) {
	for _, way := range []faultproxy.Direction{faultproxy.Up, faultproxy.Down} {
		t.Run(way.String(), func(t *testing.T) {
			p, server := setUp(t)
			c := dial(t, p)
			c.roundTrip(t, "before")
			p.Stall(way)
			c.send(t, "during")
			c.requireSilence(t)
			if way == faultproxy.Down {
				require.Eventually(t, func() bool { return server.hasReceived("during") }, hangs, tick, "the server receives a request although replies are stalled")
			} else if server.hasReceived("during") {
				t.Error("the server received a stalled request")
			}
			p.Resume(way)
			if got, err := c.receive(10 * time.Second); got != "during" {
				t.Fatalf("after the stall: received %q, %v", got, err)
			}
			c.roundTrip(t, "after")
		})
	}
}

func TestBlackHoleHoldsNewConnectionsToo(t *testing.T) {
	p, server := setUp(t)
	p.BlackHole()
	c := dial(t, p)
	c.send(t, "hello")
	c.requireSilence(t)
	if server.hasReceived("hello") {
		t.Error("the server received through a black hole")
	}
	p.Heal()
	if got, err := c.receive(10 * time.Second); got != "hello" {
		t.Fatalf("healed, but received %q, %v", got, err)
	}
}

func TestCutResetsOpenConnectionsOnly(t *testing.T) {
	p, _ := setUp(t)
	c := dial(t, p)
	c.roundTrip(t, "before")
	p.Cut()
	c.isReset(t)
	dial(t, p).roundTrip(t, "a new one")
}

func TestRefuseResetsNewConnectionsOnly(t *testing.T) {
	p, _ := setUp(t)
	old := dial(t, p)
	old.roundTrip(t, "before")
	p.Refuse(true)
	refuses(t, p)
	old.roundTrip(t, "still here")
	p.Refuse(false)
	dial(t, p).roundTrip(t, "welcome")
}

func TestNoServerResetsTheClient(t *testing.T) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free.Close()
	refuses(t, faultproxy.New(t, free.Addr().String()))
}

func TestHookCutsBeforeARequest(t *testing.T) {
	p, server := setUp(t)
	c := dial(t, p)
	c.roundTrip(t, "first")
	p.SetHook(faultproxy.OnRequest("second", faultproxy.Cut))
	c.send(t, "second")
	c.isReset(t)
	if server.hasReceived("second") {
		t.Error("the server received the request that was cut")
	}
	dial(t, p).roundTrip(t, "second") // Once only.
}

func TestHookCutsBehindARequest(t *testing.T) {
	p, server := setUp(t)
	for i := range 50 { // The answer is never there first.
		second := fmt.Sprint("second", i)
		c := dial(t, p)
		p.SetHook(faultproxy.OnRequest(second, faultproxy.ForwardThenCut))
		c.roundTrip(t, "first")
		c.send(t, second)
		c.isReset(t)
		require.Eventually(t, func() bool { return server.hasReceived(second) }, hangs, tick, "the server carries the request out")
	}
}

func TestHookCutsBehindAReply(t *testing.T) {
	p, _ := setUp(t)
	c := dial(t, p)
	p.SetHook(faultproxy.OnReply("last", faultproxy.ForwardThenCut))
	c.roundTrip(t, "first")
	c.roundTrip(t, "last")
	if got, err := c.receive(10 * time.Second); err == nil {
		t.Fatalf("received %q after the last reply", got)
	}
}

func TestHookMutesReplies(t *testing.T) {
	p, server := setUp(t)
	c := dial(t, p)
	c.roundTrip(t, "first")
	p.SetHook(faultproxy.OnReply("", faultproxy.Mute))
	c.send(t, "second")
	c.requireSilence(t)
	c.send(t, "third")
	c.requireSilence(t)
	require.Eventually(t, func() bool { return server.hasReceived("third") }, hangs, tick, "the server receives the requests of a muted client")
	dial(t, p).roundTrip(t, "others are not muted")
}

func TestHookCountsRequests(t *testing.T) {
	p, server := setUp(t)
	p.SetHook(faultproxy.OnNthRequest(3, faultproxy.Cut))
	c := dial(t, p)
	c.roundTrip(t, "one")
	c.roundTrip(t, "two")
	c.send(t, "three")
	c.isReset(t)
	if server.hasReceived("three") {
		t.Error("the third request passed")
	}
}

func TestHookKeepsAReplyBack(t *testing.T) {
	p, server := setUp(t)
	tell := make(chan struct{})
	p.SetHook(func(e faultproxy.Event) faultproxy.Action {
		if e.Direction == faultproxy.Down {
			select {
			case <-tell:
			case <-e.Closed:
			}
		}
		return faultproxy.Forward
	})
	c := dial(t, p)
	c.send(t, "granted")
	require.Eventually(t, func() bool { return server.hasReceived("granted") }, hangs, tick, "the server answers")
	c.requireSilence(t)
	close(tell)
	if got, err := c.receive(10 * time.Second); got != "granted" {
		t.Fatalf("received %q, %v", got, err)
	}
}

func TestEndOfStreamGoesThrough(t *testing.T) {
	p, _ := setUp(t)
	c := dial(t, p)
	c.send(t, "bye")
	if err := c.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	rest, err := io.ReadAll(c.in)
	if err != nil || string(rest) != "bye\n" {
		t.Errorf("received %q, %v after closing our way; want the answer and the end", rest, err)
	}
}

// A large transfer with a client that closes at once must arrive whole.
func TestNothingIsLostAtTheEnd(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	const size = 8 << 20
	var got atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		n, _ := io.Copy(io.Discard, conn)
		got.Store(n)
	})
	p := faultproxy.New(t, listener.Addr().String())
	c := dial(t, p)
	if _, err := c.Write(make([]byte, size)); err != nil {
		t.Fatal(err)
	}
	c.Close()
	running.Wait()
	listener.Close()
	if got.Load() != size {
		t.Errorf("%d of %d bytes arrived", got.Load(), size)
	}
}

func TestCloseWaitsForNobody(t *testing.T) {
	p, _ := setUp(t)
	p.SetHook(func(e faultproxy.Event) faultproxy.Action {
		<-e.Closed
		return faultproxy.Forward
	})
	c := dial(t, p)
	c.send(t, "stuck in a hook")
	p.Stall(faultproxy.Up)
	dial(t, p).send(t, "stuck in a stall")
	require.Eventually(t, func() bool { return p.Stats().Chunks[faultproxy.Up] == 2 }, hangs, tick, "both connections are there")
	p.Close()
	p.Close()
	c.isReset(t)
}

func TestCutAfterEndsWithinAMessage(t *testing.T) {
	p, server := setUp(t)
	c := dial(t, p)
	c.roundTrip(t, "first")
	p.CutAfter(faultproxy.Down, 3)
	c.send(t, "second")
	if err := c.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(c.in); string(got) != "sec" {
		t.Errorf("received %q, %v; want the first 3 bytes of the answer", got, err)
	}
	d := dial(t, p)
	d.send(t, "third")
	d.isReset(t)
	p.CutAfter(faultproxy.Down, -1)
	p.CutAfter(faultproxy.Up, 2)
	e := dial(t, p)
	e.send(t, "fourth")
	e.isReset(t)
	if server.hasReceived("fourth") {
		t.Error("the server received all of a request that was cut")
	}
	p.Heal()
	dial(t, p).roundTrip(t, "everything passes again")
}

func TestSilenceAndHangNew(t *testing.T) {
	p, server := setUp(t)
	older := dial(t, p)
	older.roundTrip(t, "before")
	p.HangNew(true)
	hanging := dial(t, p)
	require.Eventually(t, func() bool { return p.Stats().Connections == 2 }, time.Minute, time.Millisecond)
	hanging.send(t, "lost")
	older.roundTrip(t, "still served")

	p.Silence()
	p.Heal()
	older.send(t, "lost")
	dial(t, p).roundTrip(t, "after")
	for _, c := range []*client{older, hanging} {
		_, err := c.receive(20 * time.Millisecond)
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	}
	require.False(t, server.hasReceived("lost"))
}

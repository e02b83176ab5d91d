// Package testserver has the servers for the tests of this module: the one that the environment
// names, and some faulty ones.
package testserver

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/driver"
)

// Client returns a client of the server that the environment names, whose
// address is not needed for anything else.
func Client(t testing.TB) *goredis.Client {
	t.Helper()
	url := os.Getenv("DISTLOCK_TEST_REDIS")
	if url == "" {
		if os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
			t.Fatal("DISTLOCK_TEST_REDIS is not set")
		}
		t.Skip("DISTLOCK_TEST_REDIS is not set: no server to test with")
	}
	o, err := goredis.ParseURL(url)
	if err != nil {
		t.Fatal(err)
	}
	c := goredis.NewClient(o)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Down returns a client of a server that is down, and a channel that receives for each dial.
func Down(t *testing.T) (*goredis.Client, <-chan struct{}) {
	t.Helper()
	dials := make(chan struct{}, 1000)
	client := goredis.NewClient(&goredis.Options{
		Addr:          "127.0.0.1:1", // The driver looks a name up, if it is one.
		DialerRetries: 1,
		Dialer: func(context.Context, string, string) (net.Conn, error) {
			driver.Signal(dials)
			return nil, &net.OpError{Op: "dial", Err: errors.New("it is down")}
		},
	})
	t.Cleanup(func() { _ = client.Close() })
	return client, dials
}

// Silent returns a client of a server that accepts connections and never replies, and a channel
// of those connections. limit is the client's timeout, or -1 for none.
func Silent(t *testing.T, limit time.Duration, byContext bool) (*goredis.Client, <-chan net.Conn) {
	t.Helper()
	var lc net.ListenConfig
	server, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	client := goredis.NewClient(&goredis.Options{
		Addr: server.Addr().String(), ReadTimeout: limit, WriteTimeout: limit, MaxRetries: -1, ContextTimeoutEnabled: byContext,
	})
	accepted := make(chan net.Conn, 100)
	go func() {
		for conn, err := server.Accept(); err == nil; conn, err = server.Accept() {
			accepted <- conn
		}
		close(accepted)
	}()
	t.Cleanup(func() {
		_ = client.Close()
		_ = server.Close()
		for conn := range accepted {
			_ = conn.Close()
		}
	})
	return client, accepted
}

// A Server replies to every PING and returns an error for everything else. With Mute it is silent
// after the handshake.
type Server struct {
	net.Listener
	Mute      atomic.Bool
	DropNext  atomic.Bool  // silently drop the connection of the next PING
	CloseNext atomic.Bool  // close the connection of the next other command, before its reply
	NoScripts atomic.Bool  // reply NOSCRIPT to EVALSHA
	Reply     atomic.Value // a string: its reply to anything else; default: an error
	Slots     atomic.Value // a string: its reply to CLUSTER SLOTS; default: as to anything else
	Delay     atomic.Int64 // before each reply after the handshake, in nanoseconds
	Pings     atomic.Int64
	Others    atomic.Int64
	SlotsSent atomic.Int64 // how many of the others were answered with Slots
	Tables    atomic.Int64 // how many of the others were COMMAND, which asks for the table of commands
	conns     sync.WaitGroup
}

// New starts a Server that ends with the test.
func New(t *testing.T) *Server {
	t.Helper()
	var lc net.ListenConfig
	l, err := lc.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m := &Server{Listener: l}
	m.conns.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			m.conns.Go(func() { m.serve(c) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		m.conns.Wait()
	})
	return m
}

// Pipe returns a connection to the server that works in virtual time. The Server needs no Listener for that.
func (srv *Server) Pipe() net.Conn {
	client, server := net.Pipe()
	srv.conns.Go(func() { srv.serve(server) })
	return client
}

func (srv *Server) serve(c net.Conn) {
	defer c.Close()
	in, lost := bufio.NewReader(c), false
	line := func() string {
		s, _ := in.ReadString('\n')
		return strings.TrimSpace(s)
	}
	for {
		head := line()
		if head == "" {
			return
		}
		n, _ := strconv.Atoi(strings.TrimPrefix(head, "*"))
		name, last := "", "" // the first and the last word
		for i := range n {
			size, _ := strconv.Atoi(strings.TrimPrefix(line(), "$"))
			word := make([]byte, size+2)
			if _, err := io.ReadFull(in, word); err != nil {
				return
			}
			last = strings.ToLower(string(word[:size]))
			if i == 0 {
				name = last
			}
		}
		reply := "-ERR no such command\r\n"
		switch name {
		case "ping":
			srv.Pings.Add(1)
			lost = lost || srv.DropNext.CompareAndSwap(true, false)
			reply = "+PONG\r\n"
		case "hello", "client":
		default:
			srv.Others.Add(1)
			if name == "command" {
				srv.Tables.Add(1)
			}
			if srv.CloseNext.Swap(false) {
				return
			}
			if fixed, ok := srv.Reply.Load().(string); ok {
				reply = fixed
			}
			if name == "evalsha" && srv.NoScripts.Load() {
				reply = "-NOSCRIPT No matching script\r\n"
			}
			if slots, ok := srv.Slots.Load().(string); ok && last == "slots" {
				srv.SlotsSent.Add(1)
				reply = slots
			}
		}
		if name != "hello" && name != "client" {
			if srv.Mute.Load() || lost {
				continue
			}
			time.Sleep(time.Duration(srv.Delay.Load()))
		}
		_, _ = io.WriteString(c, reply)
	}
}

//go:build unix

// Package tlsfront puts TLS with client certificates in front of servers that have none, and renews all
// certificates under a running provider.
package tlsfront

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/testenv"
)

// A Protocol says what a front must do beyond TLS.
type Protocol int

// The protocols.
const (
	Plain    Protocol = iota
	Postgres          // The client asks for TLS before the handshake.
	Redis             // Replies name the ports of other servers, which become those of their fronts.
)

// A Front has a listener for each server, and the files of a client.
type Front struct {
	Addrs         []string // in the order of the servers
	CA, Cert, Key string   // paths
	Pair          string   // the path of a file with both the certificate and the key

	t        *testing.T
	protocol Protocol
	replies  *strings.Replacer
	running  sync.WaitGroup

	mu     sync.Mutex
	config *tls.Config
	conns  []net.Conn // of clients, since the last cut
}

// New starts a front for the servers at these addresses, until the test ends.
func New(t *testing.T, protocol Protocol, servers ...string) *Front {
	dir := t.TempDir()
	f := &Front{t: t, protocol: protocol,
		CA: filepath.Join(dir, "ca"), Cert: filepath.Join(dir, "cert"), Key: filepath.Join(dir, "key"), Pair: filepath.Join(dir, "pair")}
	f.Renew()
	t.Cleanup(f.running.Wait)
	var listeners []net.Listener
	var ports []string
	for _, server := range servers {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		t.Cleanup(func() { l.Close() })
		listeners = append(listeners, l)
		f.Addrs = append(f.Addrs, l.Addr().String())
		if protocol == Redis {
			ports = append(ports, portReplacements(server, l.Addr().String())...)
		}
	}
	f.replies = strings.NewReplacer(ports...)
	for i, l := range listeners {
		f.running.Go(func() {
			for client, err := l.Accept(); err == nil; client, err = l.Accept() {
				f.running.Go(func() { f.serve(client, servers[i]) })
			}
		})
	}
	return f
}

// portReplacements returns pairs of an address as CLUSTER SLOTS, CLUSTER SHARDS or a sentinel spells it, and the same for its front.
func portReplacements(server, front string) []string {
	host, from, _ := net.SplitHostPort(server)
	_, to, _ := net.SplitHostPort(front)
	number := func(port string) string { return host + "\r\n:" + port + "\r\n" }
	text := func(port string) string { return "$" + strconv.Itoa(len(port)) + "\r\n" + port + "\r\n" }
	field := func(port string) string { return "port\r\n:" + port + "\r\n" }
	return []string{number(from), number(to), field(from), field(to), text(from), text(to)}
}

// serve forwards one connection until either side closes it.
func (f *Front) serve(raw net.Conn, addr string) {
	defer raw.Close()
	f.mu.Lock()
	config := f.config
	f.conns = append(f.conns, raw)
	f.mu.Unlock()
	if f.protocol == Postgres { // After an error the handshake fails too.
		_, _ = io.CopyN(io.Discard, raw, 8)
		_, _ = io.WriteString(raw, "S")
	}
	client := tls.Server(raw, config)
	if client.HandshakeContext(f.t.Context()) != nil {
		return
	}
	server, err := new(net.Dialer).DialContext(f.t.Context(), "tcp", addr)
	if err != nil {
		return
	}
	f.running.Go(func() {
		defer server.Close()
		_, _ = io.Copy(server, client)
	})
	reply := make([]byte, 64<<10)
	for n, err := server.Read(reply); err == nil; n, err = server.Read(reply) {
		_, _ = io.WriteString(client, f.replies.Replace(string(reply[:n])))
	}
}

// Renew replaces the authority and all certificates, in the files and for new connections.
func (f *Front) Renew() {
	c := f.issue()
	pair, err := tls.X509KeyPair([]byte(c.ServerCert), []byte(c.ServerKey))
	require.NoError(f.t, err)
	f.write(f.CA, c.CA)
	f.write(f.Cert, c.ClientCert)
	f.write(f.Key, c.ClientKey)
	f.write(f.Pair, c.ClientCert+c.ClientKey)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.config = &tls.Config{Certificates: []tls.Certificate{pair}, ClientCAs: c.ClientConfig().RootCAs, ClientAuth: tls.RequireAndVerifyClientCert, NextProtos: []string{"h2"}}
}

func (f *Front) issue() *testenv.Certificates {
	c, err := testenv.NewCertificates()
	require.NoError(f.t, err)
	return c
}

func (f *Front) write(path, text string) {
	require.NoError(f.t, os.WriteFile(path, []byte(text), 0o600))
}

// cut closes the connections of all clients.
func (f *Front) cut() {
	f.mu.Lock()
	defer f.mu.Unlock()
	require.NotEmpty(f.t, f.conns, "the client has bypassed the front")
	for _, c := range f.conns {
		c.Close()
	}
	f.conns = nil
}

// CheckRenewal checks that a provider, whose URL names the front and its files, can connect at each step of a renewal.
func (f *Front) CheckRenewal(p core.Provider) {
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	use := func(step string) {
		require.NoError(f.t, core.Do(ctx, p.NewLock(rand.Text()), func(context.Context) error { return nil }), step)
	}
	use("at first")

	next := f.issue()
	f.write(f.Cert, next.ClientCert)
	f.write(f.Pair, next.ClientCert+next.ClientKey[:100])
	f.cut()
	use("the key is not written yet")

	f.Renew()
	f.cut()
	use("all is renewed")

	require.NoError(f.t, os.Remove(f.CA))
	f.cut()
	use("a file is missing")
}

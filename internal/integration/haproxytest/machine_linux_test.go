package haproxytest

import (
	"io"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A machine relays the connections of one client to HAProxy, and can die. Unlike a stalled faultproxy, it then
// acknowledges no packet, not even a keepalive. A socket filter does that without privileges.
type machine struct {
	t        *testing.T
	listener net.Listener

	mu    sync.Mutex
	dead  bool
	conns map[net.Conn]*net.TCPConn // from the client's connection to the one that HAProxy sees
}

func newMachine(t *testing.T, proxy string) *machine {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	m := &machine{t: t, listener: listener, conns: make(map[net.Conn]*net.TCPConn)}
	var relays sync.WaitGroup
	relays.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			if server := m.connect(client, proxy); server != nil {
				relays.Go(func() { m.relay(client, server, client) })
				relays.Go(func() { m.relay(client, client, server) })
			}
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		m.restart()
		relays.Wait()
	})
	return m
}

// connect returns the connection to HAProxy, or closes the client's and returns nil.
func (m *machine) connect(client net.Conn, proxy string) net.Conn {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.dead {
		if server, err := (&net.Dialer{KeepAlive: -1}).Dial("tcp", proxy); err == nil {
			m.conns[client] = server.(*net.TCPConn)
			return server
		}
	}
	_ = client.Close()
	return nil
}

// relay copies one direction of a client's connection, and its end, while the machine lives.
func (m *machine) relay(client net.Conn, to io.Writer, from io.Reader) {
	buffer := make([]byte, 32<<10)
	for running := true; running; {
		n, err := from.Read(buffer)
		m.mu.Lock()
		if !m.dead && err == nil {
			_, err = to.Write(buffer[:n])
		}
		if !m.dead && err != nil {
			m.disconnect(client)
		}
		running = !m.dead && err == nil
		m.mu.Unlock()
	}
}

// disconnect needs m.mu.
func (m *machine) disconnect(client net.Conn) {
	if server := m.conns[client]; server != nil {
		_ = server.Close()
		_ = client.Close()
		delete(m.conns, client)
	}
}

func (m *machine) die() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dead = true
	dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	for _, server := range m.conns {
		socket, err := server.SyscallConn()
		require.NoError(m.t, err)
		require.NoError(m.t, socket.Control(func(fd uintptr) {
			await(m.t, "nothing is left that the kernel would send again", func() bool {
				info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
				require.NoError(m.t, err)
				return info.Unacked == 0
			})
			require.NoError(m.t, unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll))
		}))
	}
}

// restart ends all connections, and accepts new ones.
func (m *machine) restart() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dead = false
	for client := range m.conns {
		m.disconnect(client)
	}
}

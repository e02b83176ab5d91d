package wire

import (
	"net"
	"sync"
	"syscall"
)

// A ConnGroup is the connections to one server. The driver does not return from a read when
// its context is cancelled; closing the group makes it return.
type ConnGroup struct {
	mu     sync.Mutex
	closed bool
	conns  map[*groupConn]struct{}
}

// Add returns c as a connection that ends with the group. If the group has ended already, it
// closes c and returns net.ErrClosed.
func (g *ConnGroup) Add(c net.Conn) (net.Conn, error) {
	member := &groupConn{c, g}
	g.mu.Lock()
	if g.closed {
		g.mu.Unlock()
		_ = c.Close()
		return nil, net.ErrClosed
	}
	if g.conns == nil {
		g.conns = make(map[*groupConn]struct{})
	}
	g.conns[member] = struct{}{}
	g.mu.Unlock()
	if raw, ok := c.(syscall.Conn); ok { // The driver checks the socket to see whether it is closed.
		return syscallConn{member, raw}, nil
	}
	return member, nil
}

// Close closes all connections.
func (g *ConnGroup) Close() {
	g.mu.Lock()
	conns := g.conns
	g.closed = true
	g.conns = nil
	g.mu.Unlock()
	for c := range conns {
		_ = c.Conn.Close()
	}
}

// A groupConn is a member of a ConnGroup.
type groupConn struct {
	net.Conn
	group *ConnGroup
}

// Close implements net.Conn.
func (c *groupConn) Close() error {
	c.group.mu.Lock()
	delete(c.group.conns, c)
	c.group.mu.Unlock()
	return c.Conn.Close()
}

// A syscallConn is a groupConn without TLS. The driver checks its socket to see whether it is closed.
type syscallConn struct {
	*groupConn
	syscall.Conn
}

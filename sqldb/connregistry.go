package sqldb

import (
	"context"
	"database/sql"
	"maps"
	"reflect"
	"sync"
)

// A connRegistry has what a store knows about the server of each connection. database/sql has no way to close
// chosen connections, so one that leads to a former primary is closed when a request gets it.
type connRegistry struct {
	mu     sync.Mutex
	byConn map[any]connState // by the driver's connection
	uses   uint64            // calls of state
}

// A connState is what is known of one connection.
type connState struct {
	server    string   // its identity, if driver.Failover knows of the connection
	left      bool     // that server is not the primary
	successor *history // a primary that may have taken over from its server, or nil
	lastUse   uint64   // connRegistry.uses
}

// maxKnownConns bounds the registry, which does not learn that a connection is closed. Forgetting one that is
// open is safe: with a Failover, it identifies its server again.
const maxKnownConns = 2 * ownConns

// state returns what is known of a connection, and adds one that is new.
func (r *connRegistry) state(conn any) connState {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byConn == nil {
		r.byConn = make(map[any]connState)
	}
	r.uses++
	s := r.byConn[conn]
	s.lastUse = r.uses
	r.byConn[conn] = s
	if len(r.byConn) > maxKnownConns {
		oldest := r.uses
		for _, s := range r.byConn {
			oldest = min(oldest, s.lastUse)
		}
		maps.DeleteFunc(r.byConn, func(_ any, s connState) bool { return s.lastUse == oldest })
	}
	return s
}

// update changes what is known of a connection for which state was called.
func (r *connRegistry) update(conn any, change func(*connState)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.byConn[conn]
	change(&s)
	r.byConn[conn] = s
}

// suspectAll makes each connection compare its server with the primary.
func (r *connRegistry) suspectAll(primary history) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for conn, s := range r.byConn {
		s.successor = &primary
		r.byConn[conn] = s
	}
}

// leaveOthers ends the use of the connections to other servers, and reports whether there was one.
func (r *connRegistry) leaveOthers(server string) (found bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for conn, s := range r.byConn {
		if s.server != "" && s.server != server && !s.left {
			s.left = true
			r.byConn[conn] = s
			found = true
		}
	}
	return found
}

// primaryConn is pool.get for a connection that is not known to lead to a former primary.
func (s *Store) primaryConn(ctx context.Context) (*sql.Conn, error) {
	for {
		conn, err := s.pool.get(ctx)
		if err != nil || s.address == nil {
			return conn, err
		}
		usable, err := s.address.admit(ctx, conn)
		if usable {
			return conn, nil
		}
		discardConn(conn)
		s.pool.put(conn, false)
		if err != nil {
			return nil, err
		}
	}
}

// admit reports whether a request may use a connection of the store. It asks the server once for each
// connection with a Failover, and otherwise once after Follow has found another server.
func (a *address) admit(ctx context.Context, conn *sql.Conn) (bool, error) {
	var key any = conn // A connection that cannot be a key counts as new each time.
	_ = conn.Raw(func(driverConn any) error {
		if reflect.TypeOf(driverConn).Kind() == reflect.Pointer {
			key = driverConn
		}
		return nil
	})
	c := session{Store: a.store, conn: conn}
	switch known := a.conns.state(key); {
	case known.left:
		return false, nil
	case known.successor != nil:
		h, err := c.history(ctx)
		if err != nil || known.successor.succeeds(c.dialect, h) {
			return false, ctx.Err() // Another connection serves the request.
		}
		a.conns.update(key, func(s *connState) { s.successor = nil })
	case known.server == "" && a.failover != nil:
		id, err := c.identity(ctx)
		if err != nil {
			return false, err
		}
		a.conns.update(key, func(s *connState) { s.server = id.server })
		a.failover.Connected(id.server)
	}
	return true, nil
}

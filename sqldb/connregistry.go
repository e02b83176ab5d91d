package sqldb

import (
	"maps"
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
	if len(r.byConn) > maxKnownConns { // Evict the least recently used.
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

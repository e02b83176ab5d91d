package sqldb

import (
	"database/sql"
	"sync"
)

// raisedLimits has each *sql.DB whose limit a pool has raised. It is global because providers
// that share a *sql.DB do not know of each other: each would take the limit that another has raised for the
// program's own, and restore that.
var raisedLimits = limitRegistry{byDB: make(map[*sql.DB]raisedLimit)} //nolint:gochecknoglobals // See above.

// A limitRegistry keeps the limit of a *sql.DB above the program's own by what its pools have added: one for each
// reserved connection, and more during slow logins.
type limitRegistry struct {
	mu   sync.Mutex
	byDB map[*sql.DB]raisedLimit
}

// A raisedLimit has the two parts of the connection limit of one *sql.DB.
type raisedLimit struct {
	added int // by the pools
	own   int // the program's limit
}

// total returns the limit that the *sql.DB should have. 0 means no limit. A limit of 1 stays, because a
// program may depend on it: each connection to SQLite's :memory: is another database.
func (l raisedLimit) total() int {
	if l.own <= 1 {
		return l.own
	}
	return l.own + l.added
}

// add changes what the pools have added to the connection limit of db by n, which may be 0. It sets the limit
// accordingly, and reports whether that has changed.
func (r *limitRegistry) add(db *sql.DB, n int) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	limit := r.byDB[db]
	current := db.Stats().MaxOpenConnections
	if current != limit.total() { // The registry has not set this limit, so the program has.
		limit.own = current
	}
	limit.added += n
	changed = limit.total() != current
	if changed {
		db.SetMaxOpenConns(limit.total())
	}
	if limit.added == 0 {
		delete(r.byDB, db)
	} else {
		r.byDB[db] = limit
	}
	return changed
}

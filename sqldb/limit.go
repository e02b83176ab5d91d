package sqldb

import (
	"database/sql"
	"sync"
)

// raisedLimits has each *sql.DB on which a pool reserves a connection. It is global because providers
// that share a *sql.DB do not know of each other: each would take the limit that another has raised for the
// program's own, and restore that.
var raisedLimits = limitRegistry{byDB: make(map[*sql.DB]raisedLimit)} //nolint:gochecknoglobals // See above.

// A limitRegistry keeps the limit of a *sql.DB above the program's own by one for each pool that reserves
// a connection.
type limitRegistry struct {
	mu   sync.Mutex
	byDB map[*sql.DB]raisedLimit
}

type raisedLimit struct {
	pools int
	own   int // the program's limit
}

// total returns the limit that the *sql.DB should have. 0 means no limit. A limit of 1 stays, because a
// program may depend on it: each connection to SQLite's :memory: is another database.
func (l raisedLimit) total() int {
	if l.own <= 1 {
		return l.own
	}
	return l.own + l.pools
}

// add changes the number of pools by n, which may be 0, and reports whether that has changed the limit.
// A limit other than the last one that add has set is the program's new one.
func (r *limitRegistry) add(db *sql.DB, n int) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l, current := r.byDB[db], db.Stats().MaxOpenConnections
	if current != l.total() {
		l.own = current
	}
	l.pools += n
	if changed = l.total() != current; changed {
		db.SetMaxOpenConns(l.total())
	}
	if r.byDB[db] = l; l.pools == 0 {
		delete(r.byDB, db)
	}
	return changed
}

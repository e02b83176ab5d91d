package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/record"
)

// An address asks, over new connections, which server the address of a store leads to. It implements
// driver.Follower and driver.Primary.
type address struct {
	requests *executor // of the store
	newDB    func() (*sql.DB, error)
	failover *driver.Failover // or nil
	conns    connRegistry     // of the store

	lastHistory  history                   // at the last call of Follow, which is never concurrent
	askedPool    bool                      // Follow has called askPoolAboutAccount
	locksAccount atomic.Bool               // Follow has found that refused logins lock the account
	lastIdentity atomic.Pointer[identity]  // at the last call of Read, or nil
	lastFull     atomic.Pointer[time.Time] // when Read last found no free connection, or nil
	inFlight     atomic.Int32              // checks from which the driver has not returned

	mu     sync.Mutex
	checks *executor // on a *sql.DB that keeps no connection; made by the first check
}

// newAddress returns nil if the options ask for no checks.
func newAddress(e *executor, newDB func() (*sql.DB, error), o Options) (a *address, err error) {
	switch {
	case e.dialect == SQLite && o.Failover != 0:
		return nil, errclass.Invalid("SQLite has no server, and so no use for %v", failoverOption)
	case e.dialect == SQLite, o.NoFollow && o.Failover == 0:
		return nil, nil
	}
	a = &address{requests: e, newDB: newDB}
	e.pool.fetched = a.register
	a.failover, err = driver.NewFailover(o.Failover, a)
	return a, err
}

const failoverOption core.Option = "Failover"

func isFailoverRefused(err error) bool {
	e, ok := errors.AsType[*core.BackendError](err)
	return ok && e.Option == failoverOption
}

func refuseSharedDB() error {
	return errclass.RefuseFailover("each check needs a fresh connection, which the program's own *sql.DB cannot guarantee", "use sqldb.Open with the driver's connector, or a URL")
}

// verify is driver.Failover.Verify. Only a second connection shows a pooler of MySQL.
func (a *address) verify(ctx context.Context) error {
	if a == nil {
		return nil
	}
	if err := a.failover.Verify(ctx); err != nil || a.requests.dialect != MySQL || a.lastIdentity.Load() == nil {
		return err
	}
	return a.failover.Verify(ctx)
}

func (a *address) close() {
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.checks != nil {
		_ = a.checks.close()
		_ = a.checks.pool.db.Close()
	}
}

// checkExecutor returns an executor each of whose requests has a new connection.
func (a *address) checkExecutor() (*executor, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.checks != nil {
		return a.checks, nil
	}
	e := a.requests
	db, err := a.newDB()
	if err != nil {
		return nil, err
	}
	if db == e.pool.db {
		return nil, refuseSharedDB()
	}
	db.SetMaxIdleConns(0) // No connection is used twice.
	checks, err := newExecutor(db, e.dialect, &Options{Table: e.name, NoCreate: !e.create, Args: e.args})
	if err != nil {
		return nil, err
	}
	checks.url = e.url
	checks.warn.Store(e.warn.Load()) // The first marker may create the table.
	checks.pool.direct = true        // A check must not get a connection that an earlier one has dialed.
	a.checks = checks
	return checks, nil
}

// ask calls f with a new connection. After an error f may still run, so the caller must not read what f writes.
func (a *address) ask(ctx context.Context, f func(session) error) error {
	return a.run(ctx, func(checks *executor) error { return checks.explain(checks.runOnce(ctx, locating, f)) })
}

const maxChecksInFlight = 64

var errChecksHang = errclass.New(core.Unreachable, errors.New("the driver does not return from new connections"), "set its connect_timeout")

// run calls check, and returns soon after ctx has ended.
func (a *address) run(ctx context.Context, check func(*executor) error) error {
	checks, err := a.checkExecutor()
	if err != nil {
		return err
	}
	if a.inFlight.Load() >= maxChecksInFlight {
		return errChecksHang
	}
	a.inFlight.Add(1)
	returned := callDriver(ctx, func() {
		defer a.inFlight.Add(-1)
		err = withClass(check(checks))
	})
	if !returned {
		return errChecksHang
	}
	return err
}

// withClass makes an error of the server transient unless it has a class, as package record does.
func withClass(err error) error {
	if err == nil || core.Explain(err).Class != "" {
		return err
	}
	return errclass.New(core.NotReady, err, "")
}

// Follow implements driver.Follower. It opens a new connection, and reports whether the address now leads to a
// primary that may have replaced the previous one. If so, each existing connection is checked against that
// server at its next use.
//
// Follow does nothing once it has found that refused logins lock the account. After a change of the password,
// one check by each process could otherwise lock out every client of that account.
func (a *address) Follow(ctx context.Context) (moved bool, err error) {
	// Ask over a pooled connection whether refused logins lock the account, before risking the first login.
	if a.requests.dialect == MySQL && !a.askedPool {
		a.askedPool = true
		a.askPoolAboutAccount(ctx)
	}
	if a.locksAccount.Load() {
		return false, nil
	}
	var h history
	err = a.ask(ctx, func(c session) (err error) {
		a.locksAccount.CompareAndSwap(false, c.locksAccount(ctx))
		h, err = c.history(ctx)
		return err
	})
	if err != nil {
		return false, err
	}
	same := h.name == a.lastHistory.name && h.timeline == a.lastHistory.timeline
	if h.readOnly || same {
		return false, nil
	}
	a.lastHistory = h
	if !h.mayHavePredecessor(a.requests.dialect) { // This server cannot have replaced another primary.
		return false, nil
	}
	a.conns.suspectAll(h)
	return true, nil
}

// askPoolAboutAccount sets locksAccount without a new login, whose password may be outdated already. The pool
// may lead to a dead server, so the wait for the answer is brief, and each check repeats the question on its own
// connection. The question itself goes on until ctx ends, because a timeout would close the connection of the renewals.
func (a *address) askPoolAboutAccount(ctx context.Context) {
	waiting, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = a.run(waiting, func(*executor) error {
		return a.requests.runOnce(ctx, locating, func(c session) error {
			a.locksAccount.CompareAndSwap(false, c.locksAccount(ctx))
			return ctx.Err()
		})
	})
}

const (
	// markerKey is the row of the marker of driver.Failover. The key of a record begins with a letter.
	markerKey = ".failover"

	// markerVersion is the least version of that row. No sweep, of any release, reads a row that is so young.
	markerVersion = 1 << 62
)

// Read implements driver.Primary. Over a new connection, it asks which server the address leads to, and reads
// the failover marker there.
func (a *address) Read(ctx context.Context) (driver.Sighting, error) {
	var seen driver.Sighting
	last := *cmp.Or(a.lastIdentity.Load(), new(identity))
	dialed := time.Now()
	err := a.ask(ctx, func(c session) error {
		id, err := a.identifyPrimary(ctx, c, last, dialed)
		if err != nil {
			return err
		}
		marker, err := c.readMarkerOrClock(ctx)
		seen = driver.Sighting{Server: id.server, Marker: string(marker.Value), Now: marker.Now}
		return err
	})
	tooManyConnections := slices.Contains([]string{"53300", "1040", "1203", "1226"}, codeOf(err))
	if tooManyConnections { // Make room for the next check.
		a.lastFull.Store(new(time.Now()))
		a.requests.pool.closeIdle()
	}
	if err != nil {
		return driver.Sighting{}, err
	}
	return seen, nil
}

// readMarkerOrClock locates the table if necessary, and reads the failover marker. A missing table is no error,
// because the first write of a marker creates it. The record then has only the server's time.
func (s session) readMarkerOrClock(ctx context.Context) (marker record.Record, err error) {
	if s.sql == nil {
		s.sql, err = s.resolve(ctx)
	}
	if err == nil {
		marker, err = s.readRow(ctx, markerKey)
	}
	if classify(s.dialect, err) == noTable {
		var now int64
		err = s.row(ctx, "SELECT "+s.named.clock, &now)
		marker.Now = s.time(now)
	}
	return marker, err
}

// needsRoom reports whether a request should close its connection, because a check has just found the server full.
// Waiters would otherwise keep it full until every hold has ended.
func (a *address) needsRoom() bool {
	if a == nil {
		return false
	}
	full := a.lastFull.Load()
	return full != nil && time.Since(*full) < 5*time.Second && !a.failover.Holding()
}

// identifyPrimary returns the identity of the server behind c, a connection that was opened after dialed. It fails
// if the server is read-only, or if a pooler is in between. last is the result of a check before dialed, or zero.
func (a *address) identifyPrimary(ctx context.Context, c session, last identity, dialed time.Time) (identity, error) {
	if c.dialect == MySQL && last.server == "" { // The first check looks for ProxySQL, which tells its name.
		var product string
		if err := c.row(ctx, mysqlProduct, &product); err != nil {
			return last, err
		}
		if strings.Contains(product, "ProxySQL") {
			return last, refusePooler()
		}
	}
	id, err := c.identity(ctx)
	if err != nil {
		return id, err
	}
	a.lastIdentity.Store(&id)
	// A pooler makes up the process ID that it announces at the login, and reuses old sessions of the server.
	const toleranceSeconds = 1
	olderThanConn := id.sessionAge > time.Since(dialed).Seconds()+toleranceSeconds
	oldSessionID := c.dialect == MySQL && id.server == last.server && id.session <= last.session // MySQL's IDs grow.
	switch {
	case id.madeUpPID, olderThanConn, oldSessionID:
		return id, refusePooler()
	case id.readOnly:
		return id, errReadOnly
	}
	return id, nil
}

// Mark implements driver.Primary.
func (a *address) Mark(ctx context.Context, seen driver.Sighting, marker string) error {
	return a.run(ctx, func(checks *executor) error { return swapMarker(ctx, checks, seen, marker) })
}

// swapMarker replaces the failover marker that a check has seen. It does nothing, and returns nil, if the address
// leads to another server by now, or if another process has changed the marker.
func swapMarker(ctx context.Context, e *executor, seen driver.Sighting, marker string) error {
	inserts := seen.Marker == ""
	if err := e.requireKey(ctx, inserts); err != nil {
		return err
	}
	_, err := e.do(ctx, writing, func(c session) error {
		id, err := c.identity(ctx)
		if err != nil || id.server != seen.Server {
			return err
		}
		old, err := c.readRow(ctx, markerKey)
		if err != nil || string(old.Value) != seen.Marker {
			return err
		}
		// Sweeps read only rows with low versions. markerVersion is so high that they never reach the marker.
		_, _, err = c.swap(ctx, markerKey, old, record.Record{Version: max(old.Version+1, markerVersion), Value: []byte(marker)})
		return err
	})
	return err
}

// LeaveOthers implements driver.Primary.
func (a *address) LeaveOthers(server string) {
	if a.conns.leaveOthers(server) {
		a.requests.pool.closeIdle() // One that has never been used would later end the new holds.
	}
}

// register makes Follow aware of a connection, which may stay unused until the address has moved.
func (a *address) register(conn *sql.Conn) { a.conns.state(connKey(conn)) }

// connKey identifies the driver's connection behind conn across its uses. One that is no pointer may not be
// valid as the key of a map, and counts as new each time.
func connKey(conn *sql.Conn) any {
	var key any = conn
	_ = conn.Raw(func(driverConn any) error {
		if reflect.TypeOf(driverConn).Kind() == reflect.Pointer {
			key = driverConn
		}
		return nil
	})
	return key
}

// admit reports whether a request may use a connection of the store, which must not lead to a former primary. It
// queries the connection in only two cases: once after Follow has found another server, and, with the option
// Failover, at its first use.
func (a *address) admit(ctx context.Context, conn *sql.Conn) (bool, error) {
	key := connKey(conn)
	c := session{database: a.requests.database, conn: conn}
	switch known := a.conns.state(key); {
	case known.left: // Its server is known not to be the primary.
		return false, nil
	case known.successor != nil: // A new primary has appeared, which may have replaced this connection's server.
		h, err := c.history(ctx)
		if err != nil || known.successor.succeeds(c.dialect, h) {
			return false, ctx.Err() // Unless ctx has ended, the caller tries another connection.
		}
		a.conns.update(key, func(s *connState) { s.successor = nil })
	case known.server == "" && a.failover != nil: // The Failover must learn the server of each new connection.
		id, err := c.identity(ctx)
		if err != nil {
			return false, err
		}
		a.conns.update(key, func(s *connState) { s.server = id.server })
		a.failover.Connected(id.server)
	}
	return true, nil
}

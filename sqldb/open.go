package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// Open is like [New], for a provider that makes its own connections, as one from a URL does. Only such a provider
// can check where its address leads; see [Options].Failover. Each call of the connector must dial one address, and
// not borrow from a pool. Close closes the connections, but not the connector.
//
// Open does I/O only with Options.Failover, to refuse a server on which that cannot work. An outage is no error.
func Open(ctx context.Context, connector driver.Connector, d Dialect, opts *Options) (*Provider, error) {
	if connector == nil {
		return nil, &core.Error{Op: "open", Err: errclass.Invalid("there is no connector")}
	}
	return open(ctx, func() (*sql.DB, error) { return sql.OpenDB(limitedConnector{connector}), nil }, d, *cmp.Or(opts, new(Options)), nil)
}

// driverGrace is how long a driver may take to return once its context has ended.
const driverGrace = 250 * time.Millisecond

// callDriver calls f, and reports whether f has returned within driverGrace of the end of ctx. lib/pq ignores the context
// while it logs in. The goroutine of f is then left behind until that connection ends, and the caller must not read what f writes.
func callDriver(ctx context.Context, f func()) bool {
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		f()
	}()
	select {
	case <-returned:
		return true
	case <-ctx.Done():
	}
	select {
	case <-returned:
		return true
	case <-time.After(driverGrace):
		return false
	}
}

// A limitedConnector ends each login with its context, even that of lib/pq, and hides the connector's Close.
type limitedConnector struct{ driver.Connector }

// Connect implements driver.Connector. A connection that arrives too late is closed.
func (c limitedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	var conn driver.Conn
	var err error
	returned := callDriver(ctx, func() {
		conn, err = c.Connector.Connect(ctx)
		if err == nil && ctx.Err() != nil {
			_ = conn.Close()
			err = ctx.Err()
		}
	})
	if !returned {
		return nil, ctx.Err()
	}
	return conn, err
}

// The connections of a *sql.DB that a provider has made.
const (
	ownIdleConns = 2  // that stay open for a minute without use; any others close after spareTime
	usualConns   = 4  // under a light load
	ownConns     = 16 // at most
)

// open returns a provider that makes its own connections, and closes them with itself. It calls newDB for its
// requests, and may call it again for the checks of its address. u has the secrets that no error may show, or is nil.
func open(ctx context.Context, newDB func() (*sql.DB, error), d Dialect, o Options, u *lockurl.URL) (*Provider, error) {
	db, err := openOwnDB(newDB, d, o.MaxConns)
	if err != nil {
		return nil, err
	}
	o.CloseDB = true
	store, err := NewStore(db, d, &o)
	if err == nil {
		store.url = u
		store.pool.private = true
		store.address, err = newAddress(store.executor, newDB, o)
	}
	if err != nil {
		db.Close()
		return nil, &core.Error{Op: "open", Err: err}
	}
	p, err := newProvider(store, &o)
	if err != nil {
		db.Close()
		return nil, err
	}
	// Nobody else has db, so it too must be closed if the provider is garbage collected.
	record.CloseWhenCollected(p.Provider, func() {
		_ = store.Close()
		_ = db.Close()
	})
	if err := store.address.verify(ctx); err != nil {
		_ = p.Close()
		return nil, &core.Error{Op: "open", Err: err}
	}
	return p, nil
}

// openOwnDB calls newDB, and sets the limits of the connection pool. maxConns is Options.MaxConns.
func openOwnDB(newDB func() (*sql.DB, error), d Dialect, maxConns int) (*sql.DB, error) {
	conns := cmp.Or(maxConns, ownConns)
	if conns < 2 || conns > ownConns {
		return nil, errclass.Invalid("%v is %d; it must be from 2 to %d", core.Option("MaxConns"), conns, ownConns)
	}
	db, err := newDB()
	if err != nil {
		return nil, err
	}
	if d == SQLite {
		conns = 1 // Several connections would wait for each other by polling.
	}
	db.SetMaxOpenConns(conns)
	db.SetMaxIdleConns(ownIdleConns)
	db.SetConnMaxIdleTime(time.Minute)
	return db, nil
}

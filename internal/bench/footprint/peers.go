//go:build linux

package footprint

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"cirello.io/pglock"
	"github.com/bsm/redislock"
	_ "github.com/jackc/pgx/v5/stdlib" // for pglock and pg_advisory_lock
	goredis "github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/compare"
)

// A peer is a client of another library in the idle service. That service needs tries, and holds that outlast
// a lease, and the peers of package compare have neither.
type peer struct {
	// lock takes a lock. Without wait it returns errBusy if the lock is held.
	lock        func(ctx context.Context, name string, wait bool) (*peerHold, error)
	closeClient func() error
}

var errBusy = errors.New("the lock is held")

// A peerHold is a lock that a peer holds.
type peerHold struct {
	release func() error
	renew   func(context.Context) error // nil if the library or the connection keeps the lock
}

// keep renews the hold, if that is needed, until ctx ends or a renewal fails.
func (h *peerHold) keep(ctx context.Context) error {
	if h.renew == nil {
		return nil
	}
	for {
		if err := sleep(ctx, peerLease/3); err != nil {
			return err
		}
		if err := h.renew(ctx); err != nil {
			return err
		}
	}
}

// openPeer opens one client.
type openPeer func(backends.Endpoint) (peer, error)

func (open openPeer) replica(_ context.Context, at backends.Endpoint) (replica, error) {
	return open(at)
}

// locks opens a client for the orders. The peer must wait in its server, because the pause of a retry is ignored.
func (open openPeer) locks(_ context.Context, at backends.Endpoint, _ time.Duration) (compare.Acquire, func() error, error) {
	p, err := open(at)
	return func(ctx context.Context, name string) (func() error, error) {
		h, err := p.lock(ctx, name, true)
		if err != nil {
			return nil, err
		}
		return h.release, nil
	}, p.closeClient, err
}

// peerLease is distlock's default lease. Like distlock, a leader renews it after each third.
const peerLease = 15 * time.Second

func (p peer) lead(ctx context.Context, term func(context.Context) error) error {
	h, err := p.lock(ctx, leaderLock, true)
	if err != nil {
		return err
	}
	leading, ctx := errgroup.WithContext(ctx)
	leading.Go(func() error { return term(ctx) })
	leading.Go(func() error { return h.keep(ctx) })
	err = leading.Wait()
	return errors.Join(err, h.release())
}

// loop tries the job's lock once in each period. Unlike distlock, it leaves no standby to take over a run that fails.
func (p peer) loop(ctx context.Context, j *job, run func(context.Context) error) error {
	for {
		due := time.Now().Truncate(j.period)
		if err := p.tryJob(ctx, j, due, run); err != nil {
			return err
		}
		if err := sleep(ctx, time.Until(due.Add(j.period))); err != nil {
			return err
		}
	}
}

func (p peer) tryJob(ctx context.Context, j *job, due time.Time, run func(context.Context) error) error {
	h, err := p.lock(ctx, j.name, false)
	if errors.Is(err, errBusy) {
		return nil
	}
	if err != nil {
		return err
	}
	// A replica that had to wait for a connection of its pool gets the lock after the run of another.
	if j.begun.Swap(due.Unix()) != due.Unix() {
		err = run(ctx)
	}
	return errors.Join(err, h.release())
}

func (p peer) close() error { return p.closeClient() }

// sessionLocks are the statements for a lock that belongs to a connection. Each takes the lock's name, and returns
// whether it succeeded.
type sessionLocks struct{ wait, try, release string }

func openAdvisoryLock(at backends.Endpoint) (peer, error) {
	return sessionLocks{
		wait:    "SELECT true FROM pg_advisory_lock(hashtext($1))",
		try:     "SELECT pg_try_advisory_lock(hashtext($1))",
		release: "SELECT pg_advisory_unlock(hashtext($1))",
	}.open("pgx", backends.PostgresURL(at.Access))
}

func openGetLock(at backends.Endpoint) (peer, error) {
	return sessionLocks{
		wait:    "SELECT GET_LOCK(?, 86400)",
		try:     "SELECT GET_LOCK(?, 0)",
		release: "SELECT RELEASE_LOCK(?)",
	}.open("mysql", mariadbDSN(at))
}

// mariadbDSN lets a statement with arguments take one round trip.
func mariadbDSN(at backends.Endpoint) string {
	return fmt.Sprintf("%s@tcp(%s)/%s?interpolateParams=true", at.User, at.Addrs[0], at.Place)
}

// open returns a peer with a pool of 8 connections.
func (l sessionLocks) open(driver, dsn string) (peer, error) {
	db, err := openPool(driver, dsn, 8)
	if err != nil {
		return peer{}, err
	}
	lock := func(ctx context.Context, name string, wait bool) (*peerHold, error) {
		conn, err := db.Conn(ctx)
		if err != nil {
			return nil, err
		}
		statement := l.try
		if wait {
			statement = l.wait
		}
		var ok bool
		if err = conn.QueryRowContext(ctx, statement, name).Scan(&ok); err == nil && !ok {
			err = errBusy
		}
		if err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		return &peerHold{release: func() error {
			_, err := conn.ExecContext(ctx, l.release, name)
			return errors.Join(err, conn.Close())
		}}, nil
	}
	return peer{lock, db.Close}, nil
}

// openPool returns a pool that keeps all connections that it opens.
func openPool(driver, dsn string, size int) (*sql.DB, error) {
	db, err := sql.Open(driver, dsn)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
	return db, nil
}

// openPglock has the library's own heartbeats and waits, on a pool of 16 connections.
func openPglock(at backends.Endpoint) (peer, error) {
	db, err := openPool("pgx", backends.PostgresURL(at.Access), 16)
	if err != nil {
		return peer{}, err
	}
	locks, err := pglock.UnsafeNew(db, pglock.WithLeaseDuration(peerLease), pglock.WithHeartbeatFrequency(peerLease/3))
	if err == nil {
		err = locks.TryCreateTable()
	}
	if err != nil {
		return peer{}, errors.Join(err, db.Close())
	}
	lock := func(ctx context.Context, name string, wait bool) (*peerHold, error) {
		var opts []pglock.LockOption
		if !wait {
			opts = append(opts, pglock.FailIfLocked())
		}
		l, err := locks.AcquireContext(ctx, name, opts...)
		if errors.Is(err, pglock.ErrNotAcquired) {
			return nil, errBusy
		}
		if err != nil {
			return nil, err
		}
		return &peerHold{release: l.Close}, nil
	}
	return peer{lock, db.Close}, nil
}

// openRedislock has the default pool of go-redis. A standby tries once a second.
func openRedislock(at backends.Endpoint) (peer, error) {
	client := goredis.NewClient(&goredis.Options{Addr: at.Addrs[0]})
	locks := redislock.New(client)
	lock := func(ctx context.Context, name string, wait bool) (*peerHold, error) {
		for {
			l, err := locks.Obtain(ctx, name, peerLease, nil)
			switch {
			case err == nil:
				return &peerHold{
					release: func() error { return l.Release(ctx) },
					renew:   func(ctx context.Context) error { return l.Refresh(ctx, peerLease, nil) },
				}, nil
			case !errors.Is(err, redislock.ErrNotObtained):
				return nil, err
			case !wait:
				return nil, errBusy
			}
			if err := sleep(ctx, time.Second); err != nil {
				return nil, err
			}
		}
	}
	return peer{lock, client.Close}, nil
}

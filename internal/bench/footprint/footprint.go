//go:build linux

// Package footprint counts what locks cost their server: connections, logins, lines of log, commits and bytes written.
//
// There are two workloads, an idle service and a lock for each order. Each library has a new server for each
// workload, and all figures are that server's own counters. So several libraries can be measured side by side.
package footprint

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/compare"
)

// Replicas is the number of clients in both workloads. Each has its own connections, as a process would.
const Replicas = 4

// A Subject is one library on one kind of server, and has a column in the table.
type Subject struct {
	Name  string // in flags and in the names of tests
	Title string // in the docs

	backend string // the name in package backends, which makes the URL
	start   func(context.Context) (server, error)

	// openReplica and openLocks open one replica of the idle service, and one of the service with orders.
	openReplica func(context.Context, backends.Endpoint) (replica, error)
	openLocks   func(context.Context, backends.Endpoint, time.Duration) (compare.Acquire, func() error, error)
}

// Subjects returns distlock on each backend, each followed by its peer.
func Subjects() []Subject {
	ours := func(backend, title string, start func(context.Context) (server, error)) Subject {
		return Subject{
			Name: backend, Title: title, backend: backend, start: start,
			openReplica: openDistlock, openLocks: compared("postgres", compare.Ours).Open,
		}
	}
	// A peer has the same kind of server as distlock beside it.
	peer := func(beside Subject, name string, open openPeer) Subject {
		return Subject{
			Name: name, Title: "`" + name + "`", backend: beside.backend, start: beside.start,
			openReplica: open.replica, openLocks: compared(beside.backend, name).Open,
		}
	}
	advisory := ours("postgres", "advisory locks", startPostgres)
	table := ours("table", "table in PostgreSQL", startPostgres)
	mariadb := ours("mysql", "table in MariaDB", startMariaDB)
	redis := ours("redis", "Redis", startRedis)
	getLock := peer(mariadb, "GET_LOCK", openGetLock)
	getLock.openLocks = openPeer(openGetLock).locks // Package compare does not measure MariaDB.
	return []Subject{
		advisory, peer(advisory, "pg_advisory_lock", openAdvisoryLock),
		table, peer(table, "pglock", openPglock),
		mariadb, getLock,
		redis, peer(redis, "redislock", openRedislock),
	}
}

// compared returns a library of package compare, or the zero value if that backend has none of that name.
func compared(backend, name string) compare.Library {
	for _, b := range compare.Backends() {
		i := slices.IndexFunc(b.Libraries, func(l compare.Library) bool { return l.Name == name })
		if b.Name == backend && i >= 0 {
			return b.Libraries[i]
		}
	}
	return compare.Library{}
}

// A Size says how long to measure.
type Size struct {
	Period  time.Duration // of the jobs; whole seconds that divide a minute
	Periods int           // how many are counted, after the service has started
	Holds   int           // of each caller in the burst of orders
	Rest    time.Duration // from the end of the burst until the connections are counted
}

// Full is the size for docs/scale.md.
func Full() Size {
	return Size{Period: time.Minute, Periods: 2, Holds: 100, Rest: 15 * time.Second}
}

func (s Size) check() error {
	switch {
	case s.Period < 5*runTime: // The second half of a period must be quiet.
		return fmt.Errorf("a period of %v is too short for runs of %v", s.Period, runTime)
	case s.Period%time.Second != 0 || time.Minute%s.Period != 0:
		return fmt.Errorf("the period must be whole seconds that divide a minute, not %v", s.Period)
	case s.Periods < 1 || s.Holds < 1:
		return errors.New("the numbers of periods and of holds must be at least 1")
	}
	return nil
}

// A Result has the figures of one subject.
type Result struct {
	Subject
	Server  Description
	Service Service
	Orders  Orders
}

// Measure runs the idle service on all subjects at once, and then the orders. It stops at the first error.
func Measure(ctx context.Context, subjects []Subject, size Size) ([]Result, error) {
	if err := size.check(); err != nil {
		return nil, err
	}
	results := make([]Result, len(subjects))
	for i, s := range subjects {
		results[i].Subject = s
	}
	err := onNewServers(ctx, results, func(ctx context.Context, r *Result, s server, at backends.Endpoint) (err error) {
		r.Service, err = measureService(ctx, r.Subject, s, at, size)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("idle service: %w", err)
	}
	var oneBurst sync.Mutex
	err = onNewServers(ctx, results, func(ctx context.Context, r *Result, s server, at backends.Endpoint) (err error) {
		r.Orders, err = measureOrders(ctx, r.Subject, s, at, size, &oneBurst)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("orders: %w", err)
	}
	return results, nil
}

// onNewServers starts a server for each result, and then calls measure for all of them side by side.
func onNewServers(ctx context.Context, results []Result, measure func(context.Context, *Result, server, backends.Endpoint) error) (err error) {
	var servers []server
	defer func() {
		for _, s := range servers {
			err = errors.Join(err, s.close())
		}
	}()
	// A server that starts needs much CPU time, so all start before any is measured.
	for i := range results {
		r := &results[i]
		s, err := r.start(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", r.Name, err)
		}
		servers = append(servers, s)
		r.Server = s.describe()
	}
	all, ctx := errgroup.WithContext(ctx)
	for i, s := range servers {
		r := &results[i]
		all.Go(func() error {
			at, err := r.endpoint(s)
			if err == nil {
				err = measure(ctx, r, s, at)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", r.Name, err)
			}
			return nil
		})
	}
	return all.Wait()
}

// endpoint returns how the subject's clients reach a server.
func (s Subject) endpoint(to server) (backends.Endpoint, error) {
	b := backends.Named(s.backend)
	access := b.Default
	access.Addrs = []string{to.addr()}
	url, err := b.URL(access)
	return backends.Endpoint{URL: url, Access: access}, err
}

// sleep pauses for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

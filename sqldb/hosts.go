package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
)

// A host is one of several in a URL of PostgreSQL.
type host struct {
	address string
	open    func() (*sql.DB, error) // for this host alone, whatever its role
}

// severalHosts returns the hosts of a URL, or nil unless the driver gets a list.
func severalHosts(u *lockurl.URL, connect func(*lockurl.URL) (*sql.DB, error)) (hosts []host) {
	var names, ports []string
	for _, address := range u.Hosts {
		name, port := lockurl.SplitHost(address)
		names = append(names, name)
		ports = append(ports, port)
	}
	names = strings.Split(cmp.Or(u.Query.Get("host"), strings.Join(names, ","), os.Getenv("PGHOST"), u.Query.Get("hostaddr")), ",")
	if len(names) < 2 {
		return nil
	}
	if u.Query.Has("port") || cmp.Or(ports...) == "" {
		ports = strings.Split(cmp.Or(u.Query.Get("port"), os.Getenv("PGPORT")), ",")
	}
	for i, name := range names {
		port := cmp.Or(ports[min(i, len(ports)-1)], "5432")
		hosts = append(hosts, host{address: net.JoinHostPort(name, port), open: func() (*sql.DB, error) {
			one := *u
			one.Hosts = u.Hosts[:min(len(u.Hosts), 1)] // The parameters override it.
			one.Query = maps.Clone(u.Query)
			one.Query.Del("hostaddr")
			one.Query.Set("host", name)
			one.Query.Set("port", port)
			one.Query.Set("target_session_attrs", "any")
			return connect(&one)
		}})
	}
	return hosts
}

// describeHosts adds the role of each host to a report, and warns unless at most one is known to be a primary.
func describeHosts(ctx context.Context, db *database, hosts []host, r *core.Report) {
	if hosts == nil {
		return
	}
	limit := backgroundConnectTimeout
	if deadline, ok := ctx.Deadline(); ok { // A host that hangs must not fail the whole report.
		limit = time.Until(deadline) * 3 / 4
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ids := make([]identity, len(hosts))
	errs := make([]error, len(hosts))
	var asking sync.WaitGroup
	for i, h := range hosts {
		asking.Go(func() { ids[i], errs[i] = h.identify(ctx, db) })
	}
	asking.Wait()

	var states []string
	primaries := make(map[string]string) // an address of each server
	for i, h := range hosts {
		state := "primary"
		switch {
		case isFailoverRefused(errs[i]): // as by CockroachDB, all of whose nodes may write
			state = "hides its role"
		case errs[i] != nil:
			state = "does not answer"
			r.Warnf("%s cannot be asked whether it is the primary: %v", h.address, db.scrub(errs[i]))
		case ids[i].readOnly:
			state = "standby"
		default:
			primaries[ids[i].server] = h.address
		}
		states = append(states, h.address+" "+state)
	}
	r.Facts["hosts"] = strings.Join(states, ", ")
	if len(primaries) > 1 {
		r.Warnf("%s are each a primary, and the locks of one exclude nobody on another: stop the former primary, or make it a standby",
			strings.Join(slices.Sorted(maps.Values(primaries)), " and "))
	}
}

func (h host) identify(ctx context.Context, shared *database) (identity, error) {
	db, err := h.open()
	if err != nil {
		return identity{}, err
	}
	defer db.Close()
	if err := db.PingContext(ctx); err != nil { // identity would take a refused login for a refused question.
		return identity{}, err
	}
	return session{database: shared, conn: db}.identity(ctx)
}

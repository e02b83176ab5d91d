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

// severalHosts returns the hosts of a URL of PostgreSQL, or nil if it has fewer than two.
func severalHosts(u *lockurl.URL, connect func(*lockurl.URL) (*sql.DB, error)) (hosts []host) {
	names, ports := hostsAndPorts(u)
	if len(names) < 2 {
		return nil
	}
	for i, name := range names {
		port := cmp.Or(ports[min(i, len(ports)-1)], "5432") // The last port applies to all further hosts.
		hosts = append(hosts, host{
			address: net.JoinHostPort(name, port),
			open:    func() (*sql.DB, error) { return connect(withOneHost(u, name, port)) },
		})
	}
	return hosts
}

// hostsAndPorts returns the two lists that the driver gets. The parameters host and port override the addresses in
// the URL, which override the environment. Each list has at least one element, which may be "".
func hostsAndPorts(u *lockurl.URL) (names, ports []string) {
	for _, address := range u.Hosts {
		name, port := lockurl.SplitHost(address)
		names = append(names, name)
		ports = append(ports, port)
	}
	nameList := cmp.Or(u.Query.Get("host"), strings.Join(names, ","), os.Getenv("PGHOST"), u.Query.Get("hostaddr"))
	noAddressHasPort := cmp.Or(ports...) == ""
	if u.Query.Has("port") || noAddressHasPort {
		ports = strings.Split(cmp.Or(u.Query.Get("port"), os.Getenv("PGPORT")), ",")
	}
	return strings.Split(nameList, ","), ports
}

// withOneHost returns a copy of u that connects only to that host, whether it is a primary or a standby.
func withOneHost(u *lockurl.URL, name, port string) *lockurl.URL {
	one := *u
	one.Hosts = u.Hosts[:min(len(u.Hosts), 1)] // The parameters override it.
	one.Query = maps.Clone(u.Query)
	one.Query.Del("hostaddr")
	one.Query.Set("host", name)
	one.Query.Set("port", port)
	one.Query.Set("target_session_attrs", "any")
	return &one
}

// identifyHosts asks all hosts concurrently who they are. It returns an identity and an error for each.
func identifyHosts(ctx context.Context, db *database, hosts []host) ([]identity, []error) {
	limit := 10 * time.Second
	// Keep a quarter of the caller's time, so that a host that hangs does not fail the whole health report.
	if deadline, ok := ctx.Deadline(); ok {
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
	return ids, errs
}

// describeHosts adds the role of each host to a report. It warns of a host that does not answer, and of several
// primaries.
func describeHosts(ctx context.Context, db *database, hosts []host, r *core.Report) {
	if hosts == nil {
		return
	}
	ids, errs := identifyHosts(ctx, db, hosts)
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

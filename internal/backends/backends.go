//go:build unix

// Package backends describes each backend once, for the tests, the benchmarks and the torture: how to start
// its servers, what its URL is, what it supports, and how it fails. Each backend has a file here. One of package distlock
// is named in [All]. For one of distlock/internal/catalog, make generate writes the call of NAMEBackend.
// The catalog supplies its Name, Title and Large, and [Services] gives it to the test environment.
//
// The package talks to servers through package testenv, and imports no large driver: [Open] has those only
// with the build tag alldrivers.
package backends

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/distlock/distlock-go/internal/testenv/faultproxy"
)

// All returns the backends, in the order of the tables in the docs.
func All() []Backend {
	return slices.Concat(
		[]Backend{redisBackend(), postgresBackend(), tableBackend(), fileBackend(), redlockBackend()},
		catalogBackends(),
		[]Backend{mysqlBackend(), clusterBackend()},
	)
}

// Named returns the backend with that name. It panics if there is none.
func Named(name string) Backend {
	all := All()
	i := slices.IndexFunc(all, func(b Backend) bool { return b.Name == name })
	if i < 0 {
		panic(fmt.Sprintf("backends: there is no backend %q", name))
	}
	return all[i]
}

// A Backend describes a store, and one way to keep locks in it.
type Backend struct {
	Name     string // in flags and in the names of tests
	Title    string // in the docs
	Provider string // as distlock doctor reports it; "" is the Name

	Quick    bool // make test covers it.
	Large    bool // Only distlock/all has its driver, unless the build tag "no" + Name leaves it out.
	Exports  bool // Its holds can be exported.
	Unlisted bool // Its server knows the keys of locks, and not their names.

	// BypassesProxies says that a client learns the addresses from the servers, and then connects to them directly.
	BypassesProxies bool

	// Lease is a hold's lease by default, or 0 if a hold lasts as long as its process or session.
	Lease time.Duration

	// Collected is a part of what distlock gc prints while nothing is old enough to be removed.
	Collected string

	// Hosts is the number of addresses that a URL needs: 0 without a server.
	Hosts int

	// Default is how a client logs in to servers with the zero [Config]. It has no Dir and no Addrs.
	Default Access

	// URL returns the URL for an access, and writes the files that the URL names.
	URL func(Access) (string, error)

	// start starts servers, adds them to the deployment, and changes its Access where that differs from Default.
	start func(context.Context, *Deployment, Config) error

	// shared returns a URL for the servers that tests share, given the values of the variables of
	// package testenv. It is nil if .ci/run has no such servers.
	shared func(value func(variable string) string) string

	Mistakes Mistakes
	Bench    *Bench   // nil: make chart and make scale leave it out
	Torture  *Torture // nil: package torture has a file for it, or leaves it out
}

// An Access is what a client is told about its servers. A backend ignores what it has no use for.
type Access struct {
	Dir            string   // a directory for lock files, and for the files that the URL names
	Addrs          []string // host:port of each server
	Proxied        bool     // The addresses are those of proxies, which the client must not bypass.
	User, Password string
	Place          string // the database, namespace or other name that must exist at the server
	TLS            bool
	CA             string // the file of the authority to trust; "" trusts those of the system
}

// A Bench says how a backend is measured.
type Bench struct {
	Heading string // in the comparison with other libraries; "" is the Title
	Servers string // what the comparison runs on
	Members int    // see [Config]
	Crowds  bool   // processes on one name compete for one record, so make scale measures them
	Fewer   int    // divides the numbers of holds and waiters of make scale; 0 is 1
}

// A Torture says how a backend with leases is tortured. Its servers have [Config.Faulty].
type Torture struct {
	// FaultEvery is the usual time between two faults of the servers, who need some of it to recover.
	FaultEvery time.Duration

	// Lease must outlast most elections. If it is 0, package torture has a file with all further details.
	Lease time.Duration

	// Settings are URL parameters, each followed by the values of which a process draws one.
	Settings [][]string

	// Observe has the URL parameters of the client that looks for what is left at the end.
	Observe string

	// Throttles are the replies with which an HTTP service refuses a client that is too fast. If there are any, the servers are
	// behind a proxy that sends them, delays requests, drops replies, and answers 500 after a write.
	Throttles []faultproxy.Reply
}

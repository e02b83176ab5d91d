// Package mongodb keeps locks in a collection of MongoDB. On a replica set they survive a failover:
//
//	locks, err := mongodb.New(client.Database("app"), nil)
//
// or, with a client of the provider's own,
//
//	locks, err := mongodb.Open(ctx, "mongodb://a,b,c/app?replicaSet=rs0", nil)
//
// Each object is one document, and each change is one conditional replacement of it. Package record
// has the protocol, and says what a hold depends on. The user needs the actions find, insert, update,
// remove and changeStream on the collection, which the first request creates.
//
// # Failover
//
// Whatever the client or the URL sets, every command goes to the primary, and a write counts once a majority
// has it in its journal. Reading a lock is such a write too. So no election loses a grant, and a
// primary that has been replaced without knowing it can neither grant a lock nor return an old
// state. Only List may show an old state.
//
// A hold survives a leader election of the cluster that takes less than about two thirds of its lease, because
// holds are renewed after each third. By default that is 20 s, for elections that take about 12 s.
//
// The members have different clocks. A waiter takes over from a dead holder after it has seen the
// lease unrenewed for its whole duration, which depends on none of them. A process that tries only once
// relies on the clock of the primary or of its mongos, and allows for [Options].ClockSkew. So does a wait
// whose deadline comes before the end of the lease. Short-lived processes add up the times for which they have watched.
//
// # Waiting
//
// While a provider has waiters, and for 200 ms afterwards, it keeps one change stream on the collection
// open. The stream occupies one connection of the client's pool, and carries every change of every lock in it.
// A standalone server has no change streams; there waiters poll, as they do while the stream is down. They also poll
// in a sharded cluster, whose streams delay an event until every shard has written something later: for up to 10 s.
//
// Each poll is a write. On a standalone server the observer gets one [core.EventDegraded] unless
// [Options].Polling is set.
//
// # Costs and errors
//
// An acquire and its release take two commands, and three for a name that the process has not used.
// Renewals that are due together share one command. A TTL index deletes no lock, because the
// documents contain no date.
//
// A wrong password or a missing role fails at once, with an error that matches fs.ErrPermission. An
// untrusted certificate fails once the driver has given up looking for a server: by default after 2
// s, or 5 s with a client passed to [New]. A balancer that asks for optional client certificates,
// and has no server behind it, counts as a denied login until the provider has reached a server
// once.
//
// # Sessions and transactions
//
// A session in the caller's context is ignored. A lock is never part of a transaction: others see it at
// once, and an abort does not undo it.
package mongodb

import (
	"cmp"
	"context"
	"strings"
	"time"
	"unicode/utf8"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/core/record"
)

const (
	// DefaultDatabase is the database of a URL that names none.
	DefaultDatabase = "distlock"

	// DefaultCollection is the name of the collection, unless Options.Collection is set.
	DefaultCollection = "distlock_records"

	defaultClockSkew = 500 * time.Millisecond
)

// Options change how a provider works. The zero value, and nil, mean the defaults. Only Collection
// must be the same in all processes that share locks.
type Options struct {
	// Collection is the name of the collection, which must have nothing but locks in it. A capped or
	// time series collection, a view, and a collection with a collation are refused.
	// Default: [DefaultCollection].
	Collection string

	// Lease is how long a hold, or a place in the queue, outlives its process. Holds are renewed after
	// each third of it, so it should be at least twice as long as an election. Default: 30 s, at least 100 ms.
	Lease time.Duration

	// MaxHold limits how long a hold is renewed; see [core.Terms]. Default: 0, no limit.
	MaxHold time.Duration

	// ClockSkew is by how much the clocks of the servers may differ from each other. A process that
	// tries only once gets the lock of a dead holder that much later. The clocks of the clients do not
	// matter. Default: 500 ms, at most one hour.
	ClockSkew time.Duration

	// Polling makes waiters poll, so that the provider opens no change stream. Set it if the client's
	// pool has no connection to spare.
	Polling bool

	// Poll sets how often waiters read the document of an object while there is no change stream; see
	// [record.Options]. Default: 50 ms.
	Poll time.Duration

	// FIFO serves all waiters in order of arrival, which needs more requests; see [record.Options].
	FIFO bool

	// Retention is how long an unused document is kept; see [record.Options]. Default: 24 h.
	Retention time.Duration

	// Owner identifies this process to others; see [core.Owner]. Default: [core.ThisProcess].
	Owner core.Owner

	// Observer receives the events of the provider. Default: none.
	Observer core.Observer
}

// common returns the options that package record has too.
func (o Options) common() *record.Options {
	return new(option.Merge(record.Options{}, &o))
}

// newDriver returns the driver. It uses Collection and Polling of the options, unless a URL sets them.
func newDriver(o Options) record.Driver[*Provider] {
	return record.Driver[*Provider]{
		Name:   "mongodb",
		Syntax: lockurl.Scheme{Names: []string{"mongodb", srvScheme}, Escape: escape, PublicUser: true},
		Parse: func(u *lockurl.URL, common []lockurl.Param) (record.Connector, error) {
			t, err := parseURL(u, common, o)
			return t.connect, err
		},
		Common: commonOptions,
		Wrap:   func(p *record.Provider, _ record.Store) *Provider { return &Provider{p} },
	}
}

// withCollection returns the options with the name of the collection, or an error that matches core.ErrInvalid.
func (o Options) withCollection(database string) (Options, error) {
	o.Collection = cmp.Or(o.Collection, DefaultCollection)
	switch namespace := database + "." + o.Collection; {
	case database == "" || len(database) > 63 || strings.ContainsAny(database, "/\\. \"$\x00"):
		return o, lockurl.Invalid(`the name of the database must have 1 to 63 bytes, and no space or any of / \ . " $`)
	case isServerDatabase(database):
		return o, lockurl.Invalid("the database %s belongs to the server; choose another one, in a URL by the parameter database", database)
	case strings.ContainsAny(o.Collection, "$\x00") || o.Collection[0] == '.' || strings.HasPrefix(o.Collection, "system."):
		return o, lockurl.Invalid(`the name of the collection must have no "$", and must not begin with "." or "system."`)
	case len(namespace) > 235 || !utf8.ValidString(namespace):
		return o, lockurl.Invalid("the names of the database and the collection must be valid UTF-8, and together shorter than 235 bytes")
	}
	return o, nil
}

func commonOptions(o *record.Options) option.Set {
	return option.Of(o).With(
		option.Lease(&o.Lease).WithDefault(30*time.Second),
		option.ClockSkew(&o.ClockSkew).WithDefault(defaultClockSkew).WithLimits(0, time.Hour),
	)
}

func isServerDatabase(name string) bool {
	return name == "admin" || name == "config" || name == "local"
}

// A Provider makes locks, reader-writer locks and semaphores in a collection. It implements
// [core.Provider], [core.Inspector], [core.Breaker] and [core.Checker].
//
// Its Location names the collection, and the servers of a URL. Its Close disconnects the client only if the
// provider was opened by a URL.
type Provider struct {
	*record.Provider
}

// New returns a provider that keeps its locks in db; nil options are the defaults. It does no I/O. The
// error matches [core.ErrInvalid] and says what is not valid.
//
// The provider uses the client's servers, credentials, TLS settings, monitors and pool, and changes none of
// them. The client must stay connected until the provider is closed, which does not disconnect it. Renewals
// wait for a connection like any other command, so the program must not exhaust the pool for most of a lease.
func New(db *mongo.Database, opts *Options) (*Provider, error) {
	opts = cmp.Or(opts, new(Options))
	return newDriver(*opts).New(opts.common(), func(common record.Options) (record.Store, error) {
		if db == nil {
			return nil, lockurl.Invalid("the database is nil")
		}
		o, err := opts.withCollection(db.Name())
		if err != nil {
			return nil, err
		}
		return newStore(db, o.Collection, common.Lease).watchingUnless(o.Polling), nil
	})
}

// cleanupTimeout bounds the commands that free a cursor or the sessions. A server that does not get
// them frees those by itself later.
const cleanupTimeout = 500 * time.Millisecond

// disconnect closes a client. Its context has no deadline, because with one the driver would spin until
// all connections are idle.
func disconnect(client *mongo.Client) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer time.AfterFunc(cleanupTimeout, cancel).Stop()
	_ = client.Disconnect(ctx) // It fails only if the client is already disconnected.
}

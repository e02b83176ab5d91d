package mongodb

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/record"
)

// Scheme returns the scheme of MongoDB's connection strings, mongodb://user:password@host,host/database
// and mongodb+srv://user:password@name/database.
//
// The locks are in the database that the parameter database names, or else the path, or else in
// [DefaultDatabase]. A path such as /admin, which names a database of the server, only says where the user is
// defined. These parameters set the fields of [Options]: collection, polling and
// the common ones ([option.All]). The driver's parameters go to the driver, but those for read
// preference, read concern, write concern and retries of writes do not affect the locks. Like the driver, the
// provider ignores other parameters, and [Provider.Check] warns of them. But a misspelling of the
// provider's own is an error. The files of certificates and keys are read again for each new connection.
func Scheme() lockurl.Scheme { return newDriver(Options{}).Scheme() }

const srvScheme = "mongodb+srv"

// Open returns a provider with a client of its own, for a URL as [Scheme] describes it. The URL's parameters
// take precedence over opts, which may be nil. Open resolves the name of a mongodb+srv: URL, and does not wait
// for a server: [Provider.Check] does. No error shows the password.
func Open(ctx context.Context, url string, opts *Options) (*Provider, error) {
	opts = cmp.Or(opts, new(Options))
	return newDriver(*opts).Open(ctx, url, opts.common())
}

// A target is a URL that has been validated.
type target struct {
	url      *lockurl.URL // with only the driver's parameters
	database string
	opts     Options  // of which only Collection and Polling count
	ignored  []string // the parameters that neither the provider nor the driver knows, if they may be shown
}

// parseURL validates a URL without contacting a server or a resolver.
func parseURL(u *lockurl.URL, common []lockurl.Param, o Options) (t target, err error) {
	if u.Relative() || len(u.Hosts) == 0 {
		return t, lockurl.Invalid("the server is missing; write mongodb://host:27017/database")
	}
	if name, port := lockurl.SplitHost(u.Hosts[0]); u.Scheme == srvScheme && (len(u.Hosts) > 1 || port != "" || strings.ContainsAny(name, "/:")) {
		return t, lockurl.Invalid("a mongodb+srv: URL has one host name and no port; list servers in a mongodb: URL")
	}
	u.Path = cmp.Or(u.Path, "/") // The driver wants a slash before the parameters.
	t = target{url: u, database: u.Path[1:]}
	if t.database == "" || t.database == "$external" || isServerDatabase(t.database) {
		t.database = DefaultDatabase
	}
	params := append([]lockurl.Param{lockurl.Text("database", &t.database), lockurl.Text("collection", &o.Collection), lockurl.Bool("polling", &o.Polling)}, common...)
	if err := u.Take(params...); err != nil {
		return t, err
	}
	plain := *u // A mongodb: URL, which the driver validates without a DNS lookup.
	plain.Scheme, plain.Query = "mongodb", maps.Clone(u.Query)
	for _, name := range slices.Sorted(maps.Keys(u.Query)) {
		switch lower := strings.ToLower(name); {
		case u.Scheme == srvScheme && slices.Contains(strings.Fields(srvParams), lower):
			plain.Query.Del(name)
		case slices.Contains(strings.Fields(driverParams), lower):
		case lower == "password", u.Sensitive(name) && meantForUs(name, params):
			return t, lockurl.Invalid(`a parameter is unknown; the password belongs before the hosts: mongodb://user:password@host/database`)
		case meantForUs(name, params):
			return t, lockurl.Invalid("unknown parameter %q; %s: URLs take %s, and the options of MongoDB's Go driver", name, u.Scheme, lockurl.Names(params))
		case !u.Sensitive(name):
			t.ignored = append(t.ignored, name)
		}
	}
	client := options.Client().ApplyURI(plain.Encode())
	if err := client.Validate(); err != nil {
		return t, lockurl.Invalid("%v", err)
	}
	if size := client.MaxPoolSize; size != nil && *size == 1 {
		o.Polling = true // A change stream would occupy the only connection.
	}
	t.opts, err = o.withCollection(t.database)
	return t, err
}

// selectionTimeout returns how long one request waits for a primary, unless the URL says otherwise: by default 2 s.
// With the driver's 30 s, an attempt on a server that is down would take its requests' whole timeouts.
func selectionTimeout(lease time.Duration) time.Duration {
	return min(max(lease/15, 2*time.Second), 30*time.Second)
}

// connect returns a store with a new client.
func (t target) connect(ctx context.Context, o record.Options) (record.Store, error) {
	client, opts, err := t.newClient(ctx, o.Lease)
	if err != nil {
		return nil, err
	}
	s := newStore(client.Database(t.database), t.opts.Collection, o.Lease)
	s.url = t.url
	s.ignoredParams = t.ignored
	s.clientOptions = opts
	return s.watchingUnless(t.opts.Polling), nil
}

func (t target) newClient(ctx context.Context, lease time.Duration) (*mongo.Client, *options.ClientOptions, error) {
	if ctx.Err() != nil {
		return nil, nil, ctx.Err()
	}
	// The driver's DNS lookups take no context. If ctx ends first, they end with the resolver's timeout.
	resolved := make(chan *options.ClientOptions, 1)
	go func() {
		resolved <- options.Client().SetAppName("distlock").SetServerSelectionTimeout(selectionTimeout(lease)).ApplyURI(t.url.Encode())
	}()
	select {
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	case opts := <-resolved:
		rereadTLSFiles(opts, t.url)
		client, err := mongo.Connect(opts)
		if _, ok := errors.AsType[*net.DNSError](err); ok {
			return nil, nil, connectionError(err, urlTLSHints())
		} else if err != nil {
			return nil, nil, lockurl.Invalid("%v", err)
		}
		return client, opts, nil
	}
}

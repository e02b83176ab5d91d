package redis

import (
	"cmp"
	"context"
	"crypto/tls"
	"math"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/credfile"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/redis/internal/server"
)

// Scheme returns the scheme of the URLs that [Open] takes, and of those with mode=redlock:
//
//	redis://[user:password@]a,b,c/[db]?mode=redlock
//
// With mode=redlock each host is a server of a [RedLock]. The parameters namespace, lease,
// max_hold, claim, wait_lease, token_retention, timeout, allow_eviction and raw_names set the
// fields of [Options]; the user and the parameters db, protocol, pool, ca, cert, key, server_name, insecure
// and those of go-redis, such as skip_verify, apply to each server. Opening such a URL fails if all servers disagree with it about TLS, and not if they are down.
func Scheme() lockurl.Scheme {
	return lockurl.Scheme{
		Names: []string{"redis", "rediss", "valkey", "valkeys", "unix", "redis+sentinel", "rediss+sentinel", "valkey+sentinel", "valkeys+sentinel"},
		Parse: func(u *lockurl.URL, common lockurl.Options) (lockurl.Opener, error) {
			opts := &Options{Owner: common.Owner, Observer: common.Observer}
			if u.Query.Get("mode") == "redlock" {
				return parseRedLockURL(u, opts)
			}
			t, err := parseTarget(u, opts)
			return func(ctx context.Context) (core.Provider, error) { return openTarget(ctx, t) }, err
		},
	}
}

// A target is a deployment and the options for it, as a URL gives them.
type target struct {
	mode             string // "", "cluster", "sentinel"
	network          string
	addrs            []string
	user, password   string
	sentinelUser     string
	sentinelPassword string
	sentinelTLS      string // true, false, or "" for the same as the servers
	master           string
	db, protocol     int
	pool             int
	driver           driverSettings
	tls              *tls.Config                   // as at the start; nil without TLS
	tlsFiles         *credfile.Source[*tls.Config] // nil if the URL names no file
	opts             Options
}

// parseURL parses the URL of a deployment. Its errors match core.ErrInvalid, and show no password.
func parseURL(rawURL string, opts *Options) (*target, error) {
	u, err := Scheme().ParseURL(rawURL)
	if err != nil {
		return nil, err
	}
	t, err := parseTarget(u, opts)
	return t, u.Scrub(err)
}

func parseTarget(u *lockurl.URL, opts *Options) (*target, error) {
	t := &target{pool: 8, opts: *cmp.Or(opts, new(Options))}
	ofDriver := u.Query.Has("addr") || u.Query.Has("master_name")
	err := t.parse(u, append(optionParams(&t.opts),
		lockurl.Int("replica_acks", &t.opts.ReplicaAcks, 0, math.MaxInt32),
		option.Duration("replica_timeout", &t.opts.ReplicaTimeout),
		lockurl.Bool("quarantine", &t.opts.Quarantine),
		lockurl.Duration("failover", &t.opts.Failover),
		lockurl.Bool("no_follow", &t.opts.NoFollow),
	)...)
	if err == nil && ofDriver {
		t.expectFirstName()
	}
	return t, err
}

// parseRedLockURL splits a URL with mode=redlock into the options and a URL for each server.
func parseRedLockURL(u *lockurl.URL, opts *Options) (lockurl.Opener, error) {
	if u.Scheme == "unix" || len(u.Hosts) == 0 {
		return nil, lockurl.Invalid("mode=redlock needs the servers as hosts, as in redis://a:6379,b:6379,c:6379/?mode=redlock")
	}
	server := lockurl.URL{Scheme: u.Scheme, User: u.User, Path: u.Path, Query: url.Values{}}
	params := append([]lockurl.Param{textParam("mode", new(string))}, optionParams(opts)...)
	for _, name := range append(tuningParams(u), "db", "protocol", "pool", "ca", "cert", "key", "server_name", "insecure", "skip_verify") {
		params = append(params, lockurl.Param{Name: name, Set: func(value string) error {
			server.Query.Set(name, value)
			return nil
		}})
	}
	if slices.Contains(u.Query["namespace"], "") {
		return nil, lockurl.Invalid("parameter namespace is empty")
	}
	if err := u.Apply(params...); err != nil {
		return nil, err
	}
	var servers []string
	for _, host := range u.Hosts {
		server.Hosts = []string{host}
		servers = append(servers, server.Encode())
	}
	return func(ctx context.Context) (core.Provider, error) {
		if err := checkRedLockTLS(ctx, servers); err != nil {
			return nil, err
		}
		return OpenRedLock(servers, opts)
	}, nil
}

// checkRedLockTLS finds a mistake that a RedLock, which connects only later, would take for an outage.
func checkRedLockTLS(ctx context.Context, servers []string) error {
	var addrs []string
	var config *tls.Config
	for _, s := range servers {
		if t, err := parseServer(s); err == nil { // OpenRedLock reports an error.
			addrs, config = append(addrs, t.addrs...), t.tls
		}
	}
	return server.Explainer(explain).CheckTLS(ctx, addrs, config, nil)
}

// parseServer parses one server of a RedLock: a URL, or host:port.
func parseServer(server string) (*target, error) {
	if server = lockurl.Clean(server); !strings.Contains(server, "://") {
		if strings.Contains(server, "@") {
			return nil, lockurl.Invalid("an address has an @; write redis://user:password@host:port")
		}
		if _, _, err := net.SplitHostPort(server); err != nil {
			return nil, lockurl.Invalid("an address is neither a URL, such as redis://host:port, nor host:port")
		}
		server = "redis://" + server
	}
	u, err := Scheme().ParseURL(server)
	if err != nil {
		return nil, err
	}
	if len(u.Hosts) > 1 || u.Query.Get("mode") == "redlock" {
		return nil, lockurl.Invalid("pass each server of a RedLock as a string of its own, and without a mode")
	}
	t := &target{}
	if err = t.parse(u); err == nil && t.mode != "" {
		err = lockurl.Invalid("a server of a RedLock has no mode of its own")
	}
	return t, u.Scrub(err)
}

// optionParams returns the parameters for the options that a Provider and a RedLock both have.
func optionParams(o *Options) []lockurl.Param {
	return append(o.common().Params(textParam("namespace", &o.Namespace)),
		option.Duration("claim", &o.Claim),
		option.Duration("wait_lease", &o.WaitLease),
		option.Duration("token_retention", &o.TokenRetention),
		option.Duration("timeout", &o.Timeout),
		lockurl.Bool("allow_eviction", &o.AllowEviction),
		lockurl.Bool("raw_names", &o.RawNames),
	)
}

// textParam is lockurl.Text, but an empty value means the default.
func textParam(name string, to *string) lockurl.Param {
	return lockurl.Param{Name: name, Set: func(value string) error {
		*to = value
		return nil
	}}
}

// maxPool bounds the pool size, because the driver allocates the pool up front. By default
// Redis accepts no more connections than this.
const maxPool = 10_000

// parse reads what a URL says about the connection. options are the further parameters that it may have.
func (t *target) parse(u *lockurl.URL, options ...lockurl.Param) error {
	if err := translateDriverURL(u); err != nil {
		return err
	}
	if err := t.takeTuning(u); err != nil {
		return err
	}
	t.protocol, t.user = 3, u.User.Username()
	t.password, _ = u.User.Password()
	scheme, bySentinel := strings.CutSuffix(u.Scheme, "+sentinel")
	var files credfile.TLS
	secure := &tls.Config{MinVersion: tls.VersionTLS12}
	if scheme == "rediss" || scheme == "valkeys" {
		t.tls = secure
	}
	for _, name := range []string{"ca", "cert", "key", "server_name", "insecure"} {
		if u.Query.Has(name) && t.tls == nil {
			return lockurl.Invalid("the parameter %q needs a rediss URL", name)
		}
	}
	hasDB := u.Query.Has("db")
	if err := u.Apply(append(slices.Concat(options, files.Params()),
		textParam("mode", &t.mode),
		textParam("master", &t.master),
		textParam("sentinel_user", &t.sentinelUser),
		textParam("sentinel_password", &t.sentinelPassword),
		lockurl.Choice("sentinel_tls", &t.sentinelTLS, map[string]string{"true": "true", "false": "false"}),
		lockurl.Int("db", &t.db, 0, math.MaxInt32),
		lockurl.Int("protocol", &t.protocol, 2, 3),
		lockurl.Int("pool", &t.pool, 1, maxPool),
		textParam("server_name", &secure.ServerName),
		lockurl.Bool("insecure", &secure.InsecureSkipVerify),
	)...); err != nil {
		return err
	}
	path := strings.Trim(u.Path, "/")
	if bySentinel {
		if t.mode = cmp.Or(t.mode, "sentinel"); t.mode != "sentinel" {
			return lockurl.Invalid("a %s: URL has no other mode", u.Scheme)
		}
		if t.master == "" {
			t.master, path, _ = strings.Cut(path, "/")
		}
	}
	if err := t.parseHosts(u); err != nil {
		return err
	}
	if path != "" && t.network != "unix" {
		switch db, err := strconv.Atoi(path); {
		case err != nil || db < 0:
			return lockurl.Invalid("the path of the URL is %q; it must be the number of a database", u.Path)
		case db != 0 && hasDB:
			return lockurl.Invalid("the URL has a database in its path and another one in the parameter db")
		case db != 0:
			t.db = db
		}
	}
	err := t.check()
	if err != nil || files == (credfile.TLS{}) {
		return err
	}
	if t.tlsFiles, err = files.Load(secure); err == nil {
		t.tls = t.tlsFiles.Current()
	}
	return err
}

// parseHosts sets the network and the addresses. The default port depends on the mode.
func (t *target) parseHosts(u *lockurl.URL) error {
	if u.Scheme == "unix" {
		if len(u.Hosts) > 0 || !strings.HasPrefix(u.Path, "/") {
			return lockurl.Invalid("a unix URL must have a path and no host, as in unix:///run/redis.sock")
		}
		t.network, t.addrs = "unix", []string{u.Path}
		return nil
	}
	if len(u.Hosts) == 0 {
		return lockurl.Invalid("the server is missing; write %s://host/", u.Scheme)
	}
	defaultPort := "6379"
	if t.mode == "sentinel" {
		defaultPort = "26379"
	}
	t.network = "tcp"
	for _, host := range u.Hosts {
		name, port := lockurl.SplitHost(host)
		if strings.HasPrefix(name, "/") {
			return lockurl.Invalid("a Unix socket is written unix:///run/redis.sock")
		}
		t.addrs = append(t.addrs, net.JoinHostPort(name, cmp.Or(port, defaultPort)))
	}
	return nil
}

// check finds parameters that contradict each other.
func (t *target) check() error {
	switch watched := t.mode == "sentinel"; {
	case t.mode == "redlock":
		return lockurl.Invalid("mode=redlock is for distlock.Open and for Scheme; here, call OpenRedLock with a string for each server")
	case t.mode != "" && t.mode != "cluster" && !watched:
		return lockurl.Invalid("the mode %q is not cluster, sentinel or redlock", t.mode)
	case t.mode == "" && len(t.addrs) > 1:
		return lockurl.Invalid("the URL has %d hosts; the parameter mode must say what they are: cluster, sentinel or redlock", len(t.addrs))
	case t.mode == "cluster" && t.db != 0:
		return lockurl.Invalid("a cluster has only the database 0")
	case watched && t.master == "":
		return lockurl.Invalid("mode=sentinel needs the parameter master, the name by which the sentinels know it")
	case !watched && t.master+t.sentinelUser+t.sentinelPassword != "":
		return lockurl.Invalid("the parameters master, sentinel_user and sentinel_password need mode=sentinel")
	case t.sentinelTLS != "" && (!watched || t.tls == nil):
		return lockurl.Invalid("the parameter sentinel_tls needs mode=sentinel and a rediss URL")
	}
	return nil
}

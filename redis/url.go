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
// With mode=redlock each host is a server of a [RedLock]. The parameters namespace, claim, wait_lease,
// token_retention, timeout, allow_eviction, raw_names and the common ones ([option.All]) set the
// fields of [Options]; the user and the parameters db, protocol, pool, ca, cert, key, server_name, insecure
// and those of go-redis, such as skip_verify, apply to each server. Opening such a URL fails if all servers
// disagree with it about TLS, and not if they are down.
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
	mode             string   // "", "cluster", "sentinel"
	network          string   // "tcp" or "unix"
	addrs            []string // of the server, of some nodes of the cluster, or of the sentinels
	user             string
	password         string
	sentinelUser     string
	sentinelPassword string
	sentinelTLS      string // true, false, or "" for the same as the servers
	master           string // the name by which the sentinels know the master
	db               int
	protocol         int // the version of RESP
	pool             int // connections for each server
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

// parseTarget parses the URL of a server, a cluster or a master behind Sentinel. Its parameters override opts,
// which may be nil.
func parseTarget(u *lockurl.URL, opts *Options) (*target, error) {
	t := &target{pool: 8}
	if opts != nil {
		t.opts = *opts
	}
	params := append(optionParams(&t.opts),
		lockurl.Int("replica_acks", &t.opts.ReplicaAcks, 0, math.MaxInt32),
		option.Duration("replica_timeout", &t.opts.ReplicaTimeout),
		lockurl.Bool("quarantine", &t.opts.Quarantine),
		lockurl.Duration("failover", &t.opts.Failover),
		lockurl.Bool("no_follow", &t.opts.NoFollow),
	)
	goRedisSyntax := u.Query.Has("addr") || u.Query.Has("master_name") // parse removes these parameters.
	if err := t.parse(u, params...); err != nil {
		return t, err
	}
	if goRedisSyntax {
		t.expectFirstName() // go-redis expects the name of the first host in all TLS certificates.
	}
	return t, nil
}

// parseRedLockURL splits a URL with mode=redlock into the options and a URL for each server.
func parseRedLockURL(u *lockurl.URL, opts *Options) (lockurl.Opener, error) {
	if u.Scheme == "unix" || len(u.Hosts) == 0 {
		return nil, lockurl.Invalid("mode=redlock needs the servers as hosts, as in redis://a:6379,b:6379,c:6379/?mode=redlock")
	}
	if slices.Contains(u.Query["namespace"], "") {
		return nil, lockurl.Invalid("parameter namespace is empty")
	}

	// The parameters of locks go into opts, and those of the connection into the URL of every server.
	server := lockurl.URL{Scheme: u.Scheme, User: u.User, Path: u.Path, Query: url.Values{}}
	params := []lockurl.Param{textParam("mode", new(string))} // The caller has read the mode already.
	params = append(params, optionParams(opts)...)
	params = append(params, forwardConnectionParams(u, server.Query)...)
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

// forwardConnectionParams returns parameters that copy what u says about a connection to another query.
func forwardConnectionParams(u *lockurl.URL, to url.Values) (params []lockurl.Param) {
	names := append(tuningParams(u), "db", "protocol", "pool", "ca", "cert", "key", "server_name", "insecure", "skip_verify")
	for _, name := range names {
		params = append(params, lockurl.Param{Name: name, Set: func(value string) error {
			to.Set(name, value)
			return nil
		}})
	}
	return params
}

// checkRedLockTLS finds a mistake that a RedLock, which connects only later, would take for an outage.
func checkRedLockTLS(ctx context.Context, servers []string) error {
	var addrs []string
	var config *tls.Config
	for _, s := range servers {
		if t, err := parseServer(s); err == nil { // OpenRedLock reports an error.
			addrs = append(addrs, t.addrs...)
			config = t.tls // All servers have the same.
		}
	}
	return server.Explainer(explain).CheckTLS(ctx, addrs, config, nil)
}

// parseServer parses one server of a RedLock: a URL, or host:port.
func parseServer(server string) (*target, error) {
	server = lockurl.Clean(server)
	if !strings.Contains(server, "://") {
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
	err = t.parse(u)
	if err == nil && t.mode != "" {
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

// parse fills t with what a URL says about the connection, and changes u on the way. options are the further
// parameters that the URL may have.
func (t *target) parse(u *lockurl.URL, options ...lockurl.Param) error {
	// First the parameters of go-redis, so that only those of this package remain.
	if err := translateDriverURL(u); err != nil {
		return err
	}
	if err := t.takeTuning(u); err != nil {
		return err
	}

	t.user = u.User.Username()
	t.password, _ = u.User.Password()
	hasDBParam := u.Query.Has("db")
	tlsFiles, err := t.parseParams(u, options)
	if err != nil {
		return err
	}
	dbInPath, err := t.parseSentinelScheme(u)
	if err != nil {
		return err
	}
	if err := t.parseHosts(u); err != nil {
		return err
	}
	if err := t.parseDatabase(u, dbInPath, hasDBParam); err != nil {
		return err
	}
	if err := t.check(); err != nil {
		return err
	}
	return t.loadTLSFiles(tlsFiles)
}

// parseParams turns TLS on if the scheme asks for it, and applies the URL's parameters: those of the connection,
// and options. It returns the certificate files that they name.
func (t *target) parseParams(u *lockurl.URL, options []lockurl.Param) (credfile.TLS, error) {
	var files credfile.TLS
	tlsConfig := &tls.Config{MinVersion: tls.VersionTLS12}
	scheme := strings.TrimSuffix(u.Scheme, "+sentinel")
	if scheme == "rediss" || scheme == "valkeys" {
		t.tls = tlsConfig
	}
	for _, name := range []string{"ca", "cert", "key", "server_name", "insecure"} {
		if u.Query.Has(name) && t.tls == nil {
			return files, lockurl.Invalid("the parameter %q needs a rediss URL", name)
		}
	}

	t.protocol = 3 // the default
	connection := []lockurl.Param{
		textParam("mode", &t.mode),
		textParam("master", &t.master),
		textParam("sentinel_user", &t.sentinelUser),
		textParam("sentinel_password", &t.sentinelPassword),
		lockurl.Choice("sentinel_tls", &t.sentinelTLS, map[string]string{"true": "true", "false": "false"}),
		lockurl.Int("db", &t.db, 0, math.MaxInt32),
		lockurl.Int("protocol", &t.protocol, 2, 3),
		lockurl.Int("pool", &t.pool, 1, maxPool),
		textParam("server_name", &tlsConfig.ServerName),
		lockurl.Bool("insecure", &tlsConfig.InsecureSkipVerify),
	}
	err := u.Apply(slices.Concat(options, files.Params(), connection)...)
	return files, err
}

// parseSentinelScheme sets the mode and the master for a URL such as redis+sentinel://hosts/MASTER/db. For any URL,
// it returns the part of the path that is left to name a database.
func (t *target) parseSentinelScheme(u *lockurl.URL) (dbInPath string, err error) {
	path := strings.Trim(u.Path, "/")
	if !strings.HasSuffix(u.Scheme, "+sentinel") {
		return path, nil
	}
	if t.mode != "" && t.mode != "sentinel" {
		return "", lockurl.Invalid("a %s: URL has no other mode", u.Scheme)
	}
	t.mode = "sentinel"
	if t.master != "" { // A parameter has named the master.
		return path, nil
	}
	t.master, dbInPath, _ = strings.Cut(path, "/")
	return dbInPath, nil
}

// parseDatabase sets the database that the path of the URL names, if any.
func (t *target) parseDatabase(u *lockurl.URL, dbInPath string, hasDBParam bool) error {
	if dbInPath == "" || t.network == "unix" { // The path of a unix URL is the socket.
		return nil
	}
	db, err := strconv.Atoi(dbInPath)
	if err != nil || db < 0 {
		return lockurl.Invalid("the path of the URL is %q; it must be the number of a database", u.Path)
	}
	if db == 0 { // That is the default, which the parameter db may override.
		return nil
	}
	if hasDBParam {
		return lockurl.Invalid("the URL has a database in its path and another one in the parameter db")
	}
	t.db = db
	return nil
}

// loadTLSFiles adds the certificates in the files, if there are any, to the TLS configuration.
func (t *target) loadTLSFiles(files credfile.TLS) error {
	if files == (credfile.TLS{}) {
		return nil
	}
	source, err := files.Load(t.tls)
	if err != nil {
		return err
	}
	t.tlsFiles = source
	t.tls = source.Current()
	return nil
}

// parseHosts sets the network and the addresses. The default port depends on the mode.
func (t *target) parseHosts(u *lockurl.URL) error {
	if u.Scheme == "unix" {
		if len(u.Hosts) > 0 || !strings.HasPrefix(u.Path, "/") {
			return lockurl.Invalid("a unix URL must have a path and no host, as in unix:///run/redis.sock")
		}
		t.network = "unix"
		t.addrs = []string{u.Path}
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
	sentinelMode := t.mode == "sentinel"
	sentinelModeWithTLS := sentinelMode && t.tls != nil
	hasSentinelParams := t.master != "" || t.sentinelUser != "" || t.sentinelPassword != ""
	switch {
	case t.mode == "redlock":
		return lockurl.Invalid("mode=redlock is for distlock.Open and for Scheme; here, call OpenRedLock with a string for each server")
	case t.mode != "" && t.mode != "cluster" && !sentinelMode:
		return lockurl.Invalid("the mode %q is not cluster, sentinel or redlock", t.mode)
	case t.mode == "" && len(t.addrs) > 1:
		return lockurl.Invalid("the URL has %d hosts; the parameter mode must say what they are: cluster, sentinel or redlock", len(t.addrs))
	case t.mode == "cluster" && t.db != 0:
		return lockurl.Invalid("a cluster has only the database 0")
	case sentinelMode && t.master == "":
		return lockurl.Invalid("mode=sentinel needs the parameter master, the name by which the sentinels know it")
	case hasSentinelParams && !sentinelMode:
		return lockurl.Invalid("the parameters master, sentinel_user and sentinel_password need mode=sentinel")
	case t.sentinelTLS != "" && !sentinelModeWithTLS:
		return lockurl.Invalid("the parameter sentinel_tls needs mode=sentinel and a rediss URL")
	}
	return nil
}

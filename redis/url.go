package redis

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A target is what a URL says.
type target struct {
	mode             string // "", "cluster", "sentinel"
	network          string
	addrs            []string
	user, password   string
	sentinelUser     string
	sentinelPassword string
	sentinelTLS      string // true, false, or as the servers
	master           string
	db, protocol     int
	pool             int
	tls              *tls.Config
	opts             Options
}

// parseURL reads the URL of a deployment.
func parseURL(rawURL string, opts *Options) (*target, error) {
	t := &target{pool: 8}
	if opts != nil {
		t.opts = *opts
	}
	q, err := t.parse(rawURL)
	if err != nil {
		return nil, err
	}
	for name, values := range q {
		known, err := t.option(name, values[0])
		if err != nil {
			return nil, err
		}
		if !known {
			return nil, wire.Invalid("the URL has an unknown parameter %q", name)
		}
	}
	return t, nil
}

// parseServer reads what names one server of a RedLock: a URL, or host:port.
func parseServer(server string) (*target, error) {
	if !strings.Contains(server, "://") {
		if strings.Contains(server, "@") {
			return nil, wire.Invalid("an address has an @; write redis://user:password@host:port")
		}
		if _, _, err := net.SplitHostPort(server); err != nil {
			return nil, wire.Invalid("an address is neither a URL, such as redis://host:port, nor host:port")
		}
		server = "redis://" + server
	}
	t := &target{}
	q, err := t.parse(server)
	switch {
	case err != nil:
		return nil, err
	case t.mode != "":
		return nil, wire.Invalid("a server of a RedLock has no mode of its own")
	}
	for name := range q {
		return nil, wire.Invalid("the URL of one server has the parameter %q, which is unknown or an option of them all", name)
	}
	return t, nil
}

// parse reads what a URL says of the connection, and returns the parameters that are
// left. Its errors match core.ErrInvalid, and quote nothing of what comes before an @.
func (t *target) parse(rawURL string) (url.Values, error) {
	t.network, t.protocol = "tcp", 3
	// The standard parser knows no lists of hosts with ports, so they are cut out.
	scheme, rest, ok := strings.Cut(rawURL, "://")
	if !ok {
		return nil, wire.Invalid("the URL has no scheme; it should begin with redis://, rediss:// or unix://")
	}
	end := strings.IndexAny(rest, "/?#")
	if end < 0 {
		end = len(rest)
	}
	if strings.ContainsAny(rest[end:], "@#") {
		return nil, wire.Invalid("the URL has a # or, after the hosts, an @; is a character of the user or the password not percent-encoded?")
	}
	authority := rest[:end]
	at := strings.LastIndexByte(authority, '@')
	hosts := authority[at+1:]
	u, err := url.Parse(scheme + "://" + authority[:at+1] + "host" + rest[end:])
	if err != nil {
		return nil, wire.Invalid("the URL cannot be parsed; is a character of the user or the password not percent-encoded?")
	}
	if u.User != nil {
		t.user = u.User.Username()
		t.password, _ = u.User.Password()
	}
	if err := t.parseScheme(u, hosts); err != nil {
		return nil, err
	}
	q, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return nil, wire.Invalid("the parameters of the URL cannot be parsed")
	}
	for name, values := range q {
		if len(values) != 1 {
			return nil, wire.Invalid("the parameter %q is given %d times", name, len(values))
		}
		known, err := t.connection(name, values[0])
		if err != nil {
			return nil, err
		}
		if known {
			delete(q, name)
		}
	}
	return q, t.complete()
}

func (t *target) parseScheme(u *url.URL, hosts string) error {
	switch u.Scheme {
	case "redis":
	case "rediss":
		t.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	case "unix":
		t.network, t.addrs = "unix", []string{u.Path}
		if hosts != "" || u.Path == "" {
			return wire.Invalid("a unix URL must have a path and no host, as in unix:///run/redis.sock")
		}
		return nil
	default:
		return wire.Invalid("the scheme %q is not redis, rediss or unix", u.Scheme)
	}
	for host := range strings.SplitSeq(hosts, ",") {
		if host == "" {
			return wire.Invalid("a host of the URL is empty")
		}
		t.addrs = append(t.addrs, host)
	}
	if db := strings.Trim(u.Path, "/"); db != "" {
		var err error
		if t.db, err = strconv.Atoi(db); err != nil || t.db < 0 {
			return wire.Invalid("the path of the URL is %q; it must be the number of a database", u.Path)
		}
	}
	return nil
}

// mostPool bounds the pool, whose size the driver allocates at once.
const mostPool = 10_000

// connection reads a parameter of the connection, if it is one.
func (t *target) connection(name, value string) (known bool, err error) {
	switch name {
	case "mode":
		t.mode = value
	case "master":
		t.master = value
	case "sentinel_user":
		t.sentinelUser = value
	case "sentinel_password":
		t.sentinelPassword = value
	case "sentinel_tls":
		if t.sentinelTLS = value; value != "true" && value != "false" {
			return true, wire.Invalid("the parameter sentinel_tls=%q is neither true nor false", value)
		}
	case "db":
		if t.db != 0 {
			return true, wire.Invalid("the URL has a database in its path and another one in the parameter db")
		}
		t.db, err = strconv.Atoi(value)
	case "protocol":
		t.protocol, err = strconv.Atoi(value)
	case "pool":
		if t.pool, err = strconv.Atoi(value); err == nil && (t.pool < 1 || t.pool > mostPool) {
			return true, wire.Invalid("the pool has %d connections; it must have at least 1 and at most %d", t.pool, mostPool)
		}
	case "ca", "server_name", "insecure":
		return true, t.secure(name, value)
	default:
		return false, nil
	}
	return true, misspelt(name, value, err)
}

// option reads a parameter that stands for one of Options, if it is one.
func (t *target) option(name, value string) (known bool, err error) {
	switch name {
	case "namespace":
		t.opts.Namespace = value
	case "lease":
		t.opts.Lease, err = time.ParseDuration(value)
	case "max_hold":
		t.opts.MaxHold, err = time.ParseDuration(value)
	case "claim":
		t.opts.Claim, err = time.ParseDuration(value)
	case "wait_lease":
		t.opts.WaitLease, err = time.ParseDuration(value)
	case "token_retention":
		t.opts.TokenRetention, err = time.ParseDuration(value)
	case "replica_acks":
		t.opts.ReplicaAcks, err = strconv.Atoi(value)
	case "replica_timeout":
		t.opts.ReplicaTimeout, err = time.ParseDuration(value)
	case "quarantine":
		if t.opts.Quarantine, err = strconv.ParseBool(value); err != nil {
			return true, wire.Invalid("the parameter quarantine=%q is neither true nor false", value)
		}
	case "allow_eviction":
		if t.opts.AllowEviction, err = strconv.ParseBool(value); err != nil {
			return true, wire.Invalid("the parameter allow_eviction=%q is neither true nor false", value)
		}
	case "timeout":
		t.opts.Timeout, err = time.ParseDuration(value)
	default:
		return false, nil
	}
	return true, misspelt(name, value, err)
}

// misspelt returns an error that also says how to write the value.
func misspelt(name, value string, err error) error {
	if err == nil {
		return nil
	}
	return wire.Invalid("the parameter %s=%q of the URL is not valid: a duration is written as 15s, a number in digits", name, value)
}

func (t *target) secure(name, value string) error {
	if t.tls == nil {
		return wire.Invalid("the parameter %q needs a rediss URL", name)
	}
	switch name {
	case "server_name":
		t.tls.ServerName = value
	case "insecure":
		on, err := strconv.ParseBool(value)
		if err != nil {
			return wire.Invalid("the parameter insecure=%q is neither true nor false", value)
		}
		t.tls.InsecureSkipVerify = on
	case "ca":
		pem, err := os.ReadFile(value)
		if err != nil {
			return wire.Invalid("the certificates to trust cannot be read: %v", err)
		}
		t.tls.RootCAs = x509.NewCertPool()
		if !t.tls.RootCAs.AppendCertsFromPEM(pem) {
			return wire.Invalid("the file %q has no PEM certificate", value)
		}
	}
	return nil
}

// complete fills in ports and finds contradictions.
func (t *target) complete() error {
	port := "6379"
	switch {
	case t.mode == "sentinel":
		port = "26379"
		if t.master == "" {
			return wire.Invalid("mode=sentinel needs the parameter master, the name by which the sentinels know it")
		}
	case t.mode == "cluster":
		if t.db != 0 {
			return wire.Invalid("a cluster has only the database 0")
		}
	case t.mode != "":
		return wire.Invalid("the mode %q is not cluster or sentinel", t.mode)
	case len(t.addrs) > 1:
		return wire.Invalid("the URL has %d hosts; the parameter mode must say what they are: cluster or sentinel", len(t.addrs))
	}
	if t.mode != "sentinel" && t.master+t.sentinelUser+t.sentinelPassword != "" {
		return wire.Invalid("the parameters master, sentinel_user and sentinel_password need mode=sentinel")
	}
	if t.sentinelTLS != "" && (t.mode != "sentinel" || t.tls == nil) {
		return wire.Invalid("the parameter sentinel_tls needs mode=sentinel and a rediss URL")
	}
	if t.protocol != 2 && t.protocol != 3 || t.db < 0 {
		return wire.Invalid("protocol is %d (2 or 3), db %d (0 or more)", t.protocol, t.db)
	}
	if t.network == "unix" {
		return nil
	}
	for i, addr := range t.addrs {
		_, given, err := net.SplitHostPort(addr)
		if err != nil {
			t.addrs[i] = net.JoinHostPort(strings.Trim(addr, "[]"), port)
		} else if _, err := strconv.ParseUint(given, 10, 16); err != nil {
			return wire.Invalid("a port of the URL is not a number up to 65535")
		}
	}
	return nil
}

// onePool makes the driver send pipelines by the same connections as all else. It would
// have up to ten more for them.
const onePool = -1

// client returns a client that does not retry by itself, observes deadlines, and soon
// gives up on a dead network.
func (t *target) client() goredis.UniversalClient {
	timeout, dial := t.timeouts()
	switch t.mode {
	case "cluster":
		return goredis.NewClusterClient(&goredis.ClusterOptions{
			Addrs: slices.Clone(t.addrs), Username: t.user, Password: t.password, OnConnect: t.onConnect(), TLSConfig: t.tls, Protocol: t.protocol,
			MaxRetries: -1, ContextTimeoutEnabled: true, PoolSize: t.pool, PipelinePoolSize: onePool,
			DialTimeout: dial, ReadTimeout: timeout, WriteTimeout: timeout, PoolTimeout: timeout,
		})
	default:
		return goredis.NewClient(&goredis.Options{
			Network: t.network, Addr: t.addrs[0], Username: t.user, Password: t.password, OnConnect: t.onConnect(), DB: t.db, TLSConfig: t.tls, Protocol: t.protocol,
			MaxRetries: -1, ContextTimeoutEnabled: true, PoolSize: t.pool, PipelinePoolSize: onePool,
			DialTimeout: dial, ReadTimeout: timeout, WriteTimeout: timeout, PoolTimeout: timeout,
		})
	}
}

// timeouts returns those of a call and of a new connection.
func (t *target) timeouts() (call, dial time.Duration) {
	call = cmp.Or(t.opts.Timeout, 5*time.Second)
	return call, min(call, 3*time.Second)
}

// server returns the client for one server of a RedLock. Its timeouts are those of
// the calls, this package resends what may be resent, and the pool has the driver's
// default size unless the URL says otherwise.
func (t *target) server() *goredis.Client {
	return goredis.NewClient(&goredis.Options{
		Network: t.network, Addr: t.addrs[0], Username: t.user, Password: t.password, OnConnect: t.onConnect(), DB: t.db, TLSConfig: t.tls, Protocol: t.protocol,
		PoolSize: t.pool, ContextTimeoutEnabled: true, MaxRetries: -1, DialerRetries: 1,
	})
}

// onConnect returns what logs in a user without a password, or nil: the driver logs
// nobody in without one, and would leave the connection to the default user.
func (t *target) onConnect() func(context.Context, *goredis.Conn) error {
	if t.user == "" || t.password != "" {
		return nil
	}
	return func(ctx context.Context, conn *goredis.Conn) error { return conn.AuthACL(ctx, t.user, "").Err() }
}

package redis

import (
	"cmp"
	"errors"
	"maps"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core/lockurl"
)

// This file takes the URLs of go-redis: those of ParseURL, ParseClusterURL and ParseFailoverURL.

// driverSettings are the parameters of go-redis that apply to a provider's own client. Zero is the default.
type driverSettings struct {
	clientName      string
	dialTimeout     time.Duration
	connMaxIdleTime time.Duration // negative: no limit
	connMaxLifetime time.Duration // negative: no limit
}

// translateDriverURL rewrites what a URL of go-redis says about servers, logins and TLS in the terms of this package.
func translateDriverURL(u *lockurl.URL) error {
	renameParam(u.Query, "skip_verify", "insecure")
	for _, addr := range u.Query["addr"] { // go-redis names further hosts by this parameter.
		host, port, _ := net.SplitHostPort(addr)
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || host == "" {
			return lockurl.Invalid("parameter addr must be host:port")
		}
		u.Hosts = append(u.Hosts, addr)
	}
	if u.Query.Has("master_name") {
		if err := translateFailoverURL(u); err != nil {
			return err
		}
	}

	// Further hosts are the nodes of a cluster, unless the URL says otherwise.
	impliesMode := u.Query.Has("mode") || u.Query.Get("master") != "" || strings.HasSuffix(u.Scheme, "+sentinel")
	if u.Query.Has("addr") && !impliesMode {
		u.Query.Set("mode", "cluster")
	}
	u.Query.Del("addr")
	return nil
}

// translateFailoverURL rewrites a Sentinel URL from the syntax of go-redis's ParseFailoverURL to that of this package.
func translateFailoverURL(u *lockurl.URL) error {
	// In go-redis, the URL's user is for the sentinels, and parameters have the login of the servers. Here it is the
	// other way round.
	if u.User != nil {
		password, _ := u.User.Password()
		u.Query.Add("sentinel_user", u.User.Username())
		u.Query.Add("sentinel_password", password)
	}
	var user, password string
	if err := u.Take(textParam("username", &user), textParam("password", &password)); err != nil {
		return err
	}
	u.User = url.UserPassword(user, password)

	// The default port of go-redis is 6379 even for a sentinel, where this package would choose 26379.
	for i, host := range u.Hosts {
		name, port := lockurl.SplitHost(host)
		u.Hosts[i] = net.JoinHostPort(name, cmp.Or(port, "6379"))
	}
	renameParam(u.Query, "master_name", "master")
	u.Query.Set("mode", cmp.Or(u.Query.Get("mode"), "sentinel"))
	return nil
}

// renameParam moves the values of a parameter to another name. An empty parameter is dropped.
func renameParam(query url.Values, from, to string) {
	if query.Get(from) != "" {
		query[to] = append(query[to], query[from]...)
	}
	query.Del(from)
}

// expectFirstName expects the name of the first host in the certificates of all servers, as go-redis does, unless
// the URL has server_name. Nodes and masters often announce addresses that their certificate does not have.
func (t *target) expectFirstName() {
	if t.tls != nil && t.tls.ServerName == "" {
		t.tls = t.tls.Clone()
		t.tls.ServerName, _, _ = net.SplitHostPort(t.addrs[0])
	}
}

// driverAccepts reports whether one of the driver's parsers takes a parameter. They all take an empty value. So a
// URL works with whatever version of go-redis the program has.
func driverAccepts(name, value string) bool {
	probe := "rediss://host/?" + url.Values{name: {value}}.Encode()
	_, single := goredis.ParseURL(probe)
	_, cluster := goredis.ParseClusterURL(probe)
	_, failover := goredis.ParseFailoverURL(probe)
	return single == nil || cluster == nil || failover == nil
}

// tuningParams returns the names of the URL's parameters that tune a client of go-redis.
func tuningParams(u *lockurl.URL) []string {
	notTuning := []string{"db", "protocol", "skip_verify", "master_name", "username", "password"}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(u.Query)), func(name string) bool {
		return slices.Contains(notTuning, name) || !driverAccepts(name, "")
	})
}

// takeTuning removes from u the parameters that tune a client of go-redis, and sets those that apply to locks.
func (t *target) takeTuning(u *lockurl.URL) error {
	query, err := extractTuning(u)
	if err != nil {
		return err
	}
	// go-redis parses the values, so that they mean the same as for the application's client.
	parsed, err := goredis.ParseURL("redis://host/?" + query.Encode())
	if err != nil {
		return lockurl.Invalid("%v", err)
	}
	t.driver = driverSettings{
		clientName:      parsed.ClientName,
		dialTimeout:     max(parsed.DialTimeout, 0), // "No timeout", which is negative, becomes the default.
		connMaxIdleTime: parsed.ConnMaxIdleTime,
		connMaxLifetime: parsed.ConnMaxLifetime,
	}
	if parsed.PoolSize > 0 {
		t.pool = min(parsed.PoolSize, maxPool)
	}
	if parsed.MaxActiveConns > 0 { // It caps the pool, or gives the size if there is none yet.
		t.pool = min(cmp.Or(t.pool, maxPool), parsed.MaxActiveConns)
	}
	return nil
}

// extractTuning validates the parameters that tune a client of go-redis, removes them from u, and returns those
// that apply to locks. The others are for the application's commands: its retries, buffers, read timeouts and reads
// from replicas do not suit locks.
func extractTuning(u *lockurl.URL) (url.Values, error) {
	applying := []string{
		"client_name", "dial_timeout", "pool_size", "max_active_conns",
		"conn_max_idle_time", "idle_timeout", "conn_max_lifetime", "max_conn_age",
	}
	query := make(url.Values)
	for _, name := range tuningParams(u) {
		values := u.Query[name]
		u.Query[name] = values[len(values)-1:] // If a parameter is repeated, go-redis takes the last value.
		err := u.Take(lockurl.Param{Name: name, Set: func(value string) error {
			if !driverAccepts(name, value) {
				return errors.New("a value that go-redis takes for it") // Take reports this as what is expected.
			}
			if slices.Contains(applying, name) {
				query.Set(name, value)
			}
			return nil
		}})
		if err != nil {
			return nil, err
		}
	}
	return query, nil
}

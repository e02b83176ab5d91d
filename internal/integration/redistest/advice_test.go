//go:build unix

package redistest

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/testenv"
	"github.com/distlock/distlock-go/redis"
)

// A constructor is one way to get a provider.
type constructor struct {
	name      string
	redLock   bool
	ownClient bool // The program has a client, and no URL.
}

// An access is what a program tells a constructor.
type access struct {
	addr, user, password string
	tls                  *tls.Config // of an own client; a URL gets rediss:
	query                string      // of a URL
	clientName           string
	db                   int
	rawNames             bool
	timeout              time.Duration // 0: a minute
}

func eachConstructor(t *testing.T, f func(*testing.T, constructor)) {
	for _, c := range []constructor{
		{name: "Open"},
		{name: "New", ownClient: true},
		{name: "distlock.Open"},
		{name: "OpenRedLock", redLock: true},
		{name: "NewRedLock", redLock: true, ownClient: true},
		{name: "distlock.Open RedLock", redLock: true},
	} {
		t.Run(c.name, func(t *testing.T) { f(t, c) })
	}
}

// pick returns the text for a URL, or that for an own client.
func (c constructor) pick(forURL, forClient string) string {
	if c.ownClient {
		return forClient
	}
	return forURL
}

func (a access) url() string {
	scheme := "redis://"
	if a.tls != nil {
		scheme = "rediss://"
	}
	if a.password != "" {
		scheme += url.UserPassword(a.user, a.password).String() + "@"
	}
	return fmt.Sprintf("%s%s/%d?client_name=%s%s", scheme, a.addr, a.db, a.clientName, a.query)
}

func (c constructor) open(ctx context.Context, a access, client *goredis.Client) (core.Provider, error) {
	o := &redis.Options{Lease: 10 * time.Minute, Timeout: cmp.Or(a.timeout, time.Minute), RawNames: a.rawNames}
	whole := fmt.Sprintf("%s&lease=%v&timeout=%v&raw_names=%t", a.url(), o.Lease, o.Timeout, o.RawNames)
	switch c.name {
	case "Open":
		return redis.Open(ctx, a.url(), o)
	case "New":
		return redis.New(client, o)
	case "distlock.Open":
		return distlock.Open(ctx, whole)
	case "OpenRedLock":
		return redis.OpenRedLock([]string{a.url()}, o)
	case "NewRedLock":
		return redis.NewRedLock([]goredis.UniversalClient{client}, o)
	}
	return distlock.Open(ctx, whole+"&mode=redlock")
}

// A use is something that a program does with its provider.
type use func(context.Context, core.Provider) error

func (c constructor) try(t *testing.T, a access, f use) error {
	ctx := testContext(t)
	client := goredis.NewClient(&goredis.Options{
		Addr: a.addr, Username: a.user, Password: a.password, TLSConfig: a.tls, ClientName: a.clientName, DB: a.db,
		DialerRetries: 1, ReadTimeout: time.Minute,
	})
	defer client.Close()
	p, err := c.open(ctx, a, client)
	if err != nil {
		return err
	}
	defer p.Close()
	if votes, ok := p.(*redis.RedLock); ok {
		_ = votes.Bootstrap(ctx) // f meets the same error.
	}
	return f(ctx, p)
}

// advice returns the remedy of the error that f must meet.
func (c constructor) advice(t *testing.T, a access, f use) string {
	t.Helper()
	err := c.try(t, a, f)
	require.Error(t, err)
	t.Log(err)
	return core.Explain(err).Fix
}

func lockOnce(ctx context.Context, p core.Provider) error {
	h, err := p.NewLock("order:1").TryAcquire(ctx)
	if err != nil {
		return err
	}
	return h.Release(ctx)
}

func listAll(ctx context.Context, p core.Provider) error {
	_, err := p.(core.Inspector).List(ctx, "")
	return err
}

// checkHealth returns the warnings of Check as the remedy of an error.
func checkHealth(ctx context.Context, p core.Provider) error {
	report, err := p.(core.Checker).Check(ctx)
	if err != nil || len(report.Warnings) == 0 {
		return err
	}
	return &core.BackendError{Class: core.Misconfigured, Err: errors.New("warnings"), Fix: strings.Join(report.Warnings, "\n")}
}

func TestAdviceOnTLS(t *testing.T) {
	t.Parallel()
	server, address, ca := startTLS(t)
	pair, err := tls.LoadX509KeyPair(ca, filepath.Join(filepath.Dir(ca), "key.pem"))
	require.NoError(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	certs, err := testenv.NewCertificates()
	require.NoError(t, err)
	client := certs.ClientConfig()
	cert := filepath.Join(filepath.Dir(ca), "client.pem")
	require.NoError(t, os.WriteFile(cert, []byte(certs.ClientCert+certs.CA+certs.ClientKey), 0o644))
	operator := admin(t, server)
	require.NoError(t, operator.ConfigSet(t.Context(), "tls-ca-cert-file", cert).Err())
	eachConstructor(t, func(t *testing.T, c constructor) {
		a := access{addr: strings.TrimPrefix(address, "rediss://")}
		assert.Contains(t, c.advice(t, a, lockOnce), c.pick("rediss:", "TLSConfig"))
		a.tls = new(tls.Config)
		assert.Contains(t, c.advice(t, a, lockOnce), c.pick("ca=FILE", "TLSConfig.RootCAs"))
		a.tls = &tls.Config{RootCAs: roots}
		a.query = "&ca=" + ca
		require.NoError(t, c.try(t, a, lockOnce))

		require.NoError(t, operator.ConfigSet(t.Context(), "tls-auth-clients", "yes").Err())
		defer operator.ConfigSet(t.Context(), "tls-auth-clients", "no")
		a.tls = &tls.Config{RootCAs: roots, MaxVersion: tls.VersionTLS12} // With 1.3, the end of the connection may overtake the server's reason.
		if c.ownClient {
			assert.Contains(t, c.advice(t, a, lockOnce), "TLSConfig.Certificates")
		}
		a.tls = &tls.Config{RootCAs: roots, Certificates: client.Certificates}
		a.query += "&cert=" + cert + "&key=" + cert
		require.NoError(t, c.try(t, a, lockOnce))
	})
}

// A server without TLS does not reply to a handshake, so each case takes a timeout.
func TestNightlyAdviceOnAServerWithoutTLS(t *testing.T) {
	locktest.Nightly(t)
	t.Parallel()
	addr := start(t, testenv.RedisConfig{}).Addr()
	eachConstructor(t, func(t *testing.T, c constructor) {
		assert.Contains(t, c.advice(t, access{addr: addr, tls: new(tls.Config), timeout: time.Second}, lockOnce), "TLS")
		require.NoError(t, c.try(t, access{addr: addr}, lockOnce))
	})
}

func TestAdviceOnPermissions(t *testing.T) {
	t.Parallel()
	server := start(t, testenv.RedisConfig{})
	operator := admin(t, server)
	eachConstructor(t, func(t *testing.T, c constructor) {
		grant := func(rules ...string) { setUser(t, operator, append([]string{"locker"}, rules...)) }
		a := access{addr: server.Addr(), user: "locker", password: "s3cr3t"}
		// follow grants the first command that the advice names.
		follow := func(f use) {
			t.Helper()
			rule := regexp.MustCompile(`\+[a-z|]+`).FindString(c.advice(t, a, f))
			require.NotEmpty(t, rule)
			grant(rule)
			require.NoError(t, c.try(t, a, f))
		}
		grant("reset", "on", ">another")
		assert.Contains(t, c.advice(t, a, lockOnce), "password")
		grant(">s3cr3t")
		assert.Contains(t, c.advice(t, a, lockOnce), "redis.ACL")
		grant(redis.ACL("", false)...)
		require.NoError(t, c.try(t, a, checkHealth))
		follow(listAll)
		a.clientName = "billing"
		follow(lockOnce)
		grant("-info")
		follow(checkHealth)

		a.rawNames = true
		assert.Contains(t, c.advice(t, a, lockOnce), "~PREFIX*")
		grant("~order:*")
		require.NoError(t, c.try(t, a, lockOnce))
	})
}

func TestAdviceOnAReplica(t *testing.T) {
	t.Parallel()
	master := start(t, testenv.RedisConfig{Settings: map[string]string{"repl-diskless-sync-delay": "0"}})
	replica := start(t, testenv.RedisConfig{})
	operator := admin(t, replica)
	replicate(t, operator, master)
	eachConstructor(t, func(t *testing.T, c constructor) {
		for _, readOnly := range []string{"yes", "no"} {
			require.NoError(t, operator.ConfigSet(t.Context(), "replica-read-only", readOnly).Err())
			for _, f := range []use{lockOnce, checkHealth} {
				advice := c.advice(t, access{addr: replica.Addr()}, f)
				assert.Contains(t, advice, "master")
				if c.redLock {
					assert.NotContains(t, advice, "Sentinel")
				}
			}
		}
		require.NoError(t, c.try(t, access{addr: master.Addr()}, lockOnce))
	})
}

func TestAdviceOnACluster(t *testing.T) {
	t.Parallel()
	cluster := testenv.NewRedisCluster(t, testenv.RedisClusterConfig{DownAfter: time.Minute})
	single := access{addr: start(t, testenv.RedisConfig{}).Addr()}
	eachConstructor(t, func(t *testing.T, c constructor) {
		switch {
		case c.redLock:
			for _, node := range cluster.Addrs() {
				for _, f := range []use{lockOnce, checkHealth} {
					assert.Contains(t, c.advice(t, access{addr: node}, f), "RedLock needs independent servers")
				}
			}
		case c.ownClient:
			assert.Contains(t, c.advice(t, access{addr: cluster.Addrs()[0]}, checkHealth), "cluster client")
			require.NoError(t, lockOnClient(t, goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: cluster.Addrs()})))
		default:
			assert.Contains(t, c.advice(t, access{addr: single.addr, query: "&mode=cluster"}, lockOnce), "without mode=cluster")
		}
		if !c.redLock {
			assert.Contains(t, c.advice(t, access{addr: cluster.Addrs()[0], db: 1}, lockOnce), "database 0")
		}
		assert.Contains(t, c.advice(t, access{addr: single.addr, db: 99}, lockOnce), "database")
		require.NoError(t, c.try(t, single, lockOnce))
	})
}

func TestAdviceOnSentinels(t *testing.T) {
	t.Parallel()
	deployment := testenv.NewRedisSentinel(t, testenv.RedisSentinelConfig{Sentinels: 1, DownAfter: time.Minute})
	sentinel := deployment.Addrs()[0]
	master := deployment.Primary.Addr()
	mode := "&mode=sentinel&master=" + deployment.Name
	eachConstructor(t, func(t *testing.T, c constructor) {
		advice := c.advice(t, access{addr: sentinel}, lockOnce)
		if c.redLock {
			assert.Contains(t, advice, "RedLock needs independent servers")
			return
		}
		assert.Contains(t, advice, c.pick("mode=sentinel&master=NAME", "failover client"))
		if !c.ownClient {
			assert.Contains(t, c.advice(t, access{addr: master, query: mode}, lockOnce), "name the sentinels")
			assert.Contains(t, c.advice(t, access{addr: sentinel, query: mode + "x"}, lockOnce), "SENTINEL MASTERS")
			require.NoError(t, c.try(t, access{addr: sentinel, query: mode}, lockOnce))
		}
	})

	operator := goredis.NewClient(&goredis.Options{Addr: sentinel})
	defer operator.Close()
	if err := operator.Do(t.Context(), "acl", "setuser", "default", ">s3cr3t").Err(); err != nil {
		require.ErrorContains(t, err, "unknown command")
		t.Skip("the sentinels of Redis 6.0 have no users")
	}
	for _, c := range []constructor{{name: "Open"}, {name: "distlock.Open"}} {
		assert.Contains(t, c.advice(t, access{addr: sentinel, query: mode}, lockOnce), "sentinel_password")
		require.NoError(t, c.try(t, access{addr: sentinel, query: mode + "&sentinel_password=s3cr3t"}, lockOnce))
	}
	withPassword := func(password string) error {
		return lockOnClient(t, goredis.NewFailoverClient(&goredis.FailoverOptions{
			MasterName: deployment.Name, SentinelAddrs: deployment.Addrs(), SentinelPassword: password, DialerRetries: 1,
		}))
	}
	err := withPassword("")
	assert.Contains(t, core.Explain(err).Fix, "SentinelPassword", err)
	require.NoError(t, withPassword("s3cr3t"))
}

// lockOnClient takes a lock by redis.New, and closes the client.
func lockOnClient(t *testing.T, client goredis.UniversalClient) error {
	defer client.Close()
	p, err := redis.New(client, longLease())
	require.NoError(t, err)
	defer p.Close()
	return lockOnce(testContext(t), p)
}

func TestAdviceOnARedLockURL(t *testing.T) {
	t.Parallel()
	servers := []string{locktest.Refusing(t), locktest.Refusing(t)}
	address := "redis://" + strings.Join(servers, ",") + "/?mode=redlock"
	_, err := redis.Open(t.Context(), address, nil)
	require.ErrorContains(t, err, "call OpenRedLock")
	_, err = redis.OpenRedLock([]string{address}, nil)
	require.ErrorContains(t, err, "a string of its own")
	p, err := redis.OpenRedLock(servers, nil)
	require.NoError(t, err)
	require.NoError(t, p.Close())
}

func TestAURLInTheAddressOfAClientIsNotShown(t *testing.T) {
	t.Parallel()
	bad := []string{"redis://app:s3cr3t@" + locktest.Refusing(t), "redis://app:s3cr3t@" + locktest.Refusing(t)}
	var clients []goredis.UniversalClient
	for _, addr := range []string{start(t, testenv.RedisConfig{}).Addr(), start(t, testenv.RedisConfig{}).Addr(), bad[0], bad[0]} {
		client := goredis.NewClient(&goredis.Options{Addr: addr, DialerRetries: 1})
		defer client.Close()
		clients = append(clients, client)
	}
	_, twice := redis.NewRedLock(clients, nil)
	p, err := redis.NewRedLock(clients[:3], longLease())
	require.NoError(t, err)
	defer p.Close()
	for _, err := range []error{
		twice, p.Bootstrap(t.Context()), checkHealth(t.Context(), p),
		lockOnClient(t, goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: bad, DialerRetries: 1})),
		lockOnClient(t, goredis.NewFailoverClient(&goredis.FailoverOptions{MasterName: "m", SentinelAddrs: bad, DialerRetries: 1})),
	} {
		require.Error(t, err)
		assert.NotContains(t, err.Error(), "s3cr3t")
	}
}

func TestNoConstructorShowsAPassword(t *testing.T) {
	t.Parallel()
	const secret = "s3cr3t"
	down := locktest.Refusing(t)
	server := start(t, testenv.RedisConfig{}).Addr()
	noLogin := start(t, testenv.RedisConfig{Settings: map[string]string{"rename-command auth": "", "rename-command hello": ""}}).Addr()
	eachConstructor(t, func(t *testing.T, c constructor) {
		t.Parallel()
		for _, a := range []access{
			{addr: down, password: secret},
			{addr: server, user: "nobody", password: secret},
			{addr: noLogin, password: secret}, // The server repeats the arguments of an unknown command.
			{addr: noLogin, user: "app", password: secret},
			{addr: "redis://app:" + secret + "@" + down},
			{addr: "app:" + secret + "@" + down},
			{addr: "app:" + secret + "/#? '@" + secret + "@" + down},
			{addr: down + ",password=" + secret},
			{addr: down + " password=" + secret},
			{addr: down + ":" + secret},
			{addr: down, query: "&password=" + secret},
			{addr: down, query: "&sentinel_password=" + secret},
			{addr: down, query: "&protocol=3?password=" + secret},
			{addr: down, query: "&mode=sentinel&master=m?sentinel_password=" + secret},
			{addr: noLogin, query: "&mode=sentinel&master=m&sentinel_password=" + secret, password: secret},
		} {
			a.timeout = 300 * time.Millisecond
			err := c.try(t, a, func(ctx context.Context, p core.Provider) error {
				return errors.Join(lockOnce(ctx, p), listAll(ctx, p), checkHealth(ctx, p))
			})
			require.Error(t, err)
			assert.NotContains(t, fmt.Sprint(err, core.Explain(err)), secret, "%+v", a)
		}
	})
}

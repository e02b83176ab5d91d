package redis

import (
	"cmp"
	"context"
	"net"
	"runtime"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/redis/internal/sentinel"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// This file makes the clients that a provider owns.

// clientOptions returns the options of a client for one server that does not retry by itself, observes deadlines,
// and soon gives up on a dead network.
func (t *target) clientOptions() *goredis.Options {
	timeout, _ := t.timeouts()
	dialTimeout := t.poolDialTimeout()
	return &goredis.Options{
		Network:   t.network,
		Addr:      t.addrs[0],
		DB:        t.db,
		Protocol:  t.protocol,
		TLSConfig: t.tls,
		Dialer:    t.driverDialer(dialTimeout),

		Username:        t.user,
		Password:        t.password,
		OnConnect:       t.onConnect(),
		ClientName:      t.driver.clientName,
		DisableIdentity: true, // The round trip of CLIENT SETINFO at each login can cost a slow process its lease.

		MaxRetries:            -1, // none
		ContextTimeoutEnabled: true,
		DialTimeout:           dialTimeout,
		ReadTimeout:           timeout,
		WriteTimeout:          timeout,

		PoolSize:         t.pool,
		PoolTimeout:      timeout,
		ConnMaxIdleTime:  t.driver.connMaxIdleTime,
		ConnMaxLifetime:  t.driver.connMaxLifetime,
		PipelinePoolSize: wire.NoPipelinePool,
	}
}

// client returns a client with the options o. For a cluster, they are copied to the options of a cluster client.
func (t *target) client(o *goredis.Options) goredis.UniversalClient {
	if t.mode != "cluster" {
		return goredis.NewClient(o)
	}
	return goredis.NewClusterClient(&goredis.ClusterOptions{
		Addrs:     slices.Clone(t.addrs),
		Protocol:  o.Protocol,
		TLSConfig: o.TLSConfig,
		Dialer:    o.Dialer,

		Username:        o.Username,
		Password:        o.Password,
		OnConnect:       o.OnConnect,
		ClientName:      o.ClientName,
		DisableIdentity: o.DisableIdentity,

		MaxRetries:            o.MaxRetries,
		ContextTimeoutEnabled: o.ContextTimeoutEnabled,
		DialTimeout:           o.DialTimeout,
		ReadTimeout:           o.ReadTimeout,
		WriteTimeout:          o.WriteTimeout,

		PoolSize:         o.PoolSize,
		PoolTimeout:      o.PoolTimeout,
		ConnMaxIdleTime:  o.ConnMaxIdleTime,
		ConnMaxLifetime:  o.ConnMaxLifetime,
		PipelinePoolSize: o.PipelinePoolSize,

		// Every command for this client has a key. For its policies, go-redis 9.23 would fetch the server's table
		// of commands at the first redirection, and a slow renewal has no time for that round trip.
		DisableRoutingPolicies: true,
	})
}

// redLockClient returns the client for one server of a RedLock. The client uses the timeouts of the
// calls, and the pool has the driver's default size for at least two processors, unless the URL says otherwise. When a
// server becomes slow, the retries of ballots would fill a smaller pool, and leave no connection for a renewal.
func (t *target) redLockClient() *goredis.Client {
	o := t.clientOptions()
	o.DialTimeout = cmp.Or(t.driver.dialTimeout, slowDialTimeout)
	o.Dialer = t.driverDialer(o.DialTimeout)
	o.DialerRetries = 1
	o.PoolSize = cmp.Or(o.PoolSize, 10*max(2, runtime.GOMAXPROCS(0)))
	o.ReadTimeout = 0
	o.WriteTimeout = 0
	o.PoolTimeout = 0
	o.ReadBufferSize = 8 << 10 // The driver's 32 KiB each would outweigh a thousand holds.
	o.WriteBufferSize = 8 << 10
	return goredis.NewClient(o)
}

// slowDialTimeout lets a busy process connect with TLS, for which it waits twice. No caller waits so long: the
// driver dials in the background, and keeps the connection for the next call.
const slowDialTimeout = 10 * time.Second

// poolDialTimeout returns the timeout for dialing a connection for calls.
func (t *target) poolDialTimeout() time.Duration {
	if t.opts.Timeout == 0 && t.driver.dialTimeout == 0 {
		return slowDialTimeout
	}
	_, dial := t.timeouts()
	return dial
}

// dialer returns a dialer that reads the files of the URL again for each connection.
func (t *target) dialer(timeout time.Duration) sentinel.DialFunc {
	if t.tlsFiles == nil {
		return sentinel.NewDialer(timeout, t.tls)
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		secure := t.tlsFiles.Current().Clone()
		secure.ServerName = t.tls.ServerName // see expectFirstName
		return sentinel.NewDialer(timeout, secure)(ctx, network, addr)
	}
}

// driverDialer is dialer, or nil for the driver's own if the URL names no file.
func (t *target) driverDialer(timeout time.Duration) sentinel.DialFunc {
	if t.tlsFiles == nil {
		return nil
	}
	return t.dialer(timeout)
}

// timeouts returns the timeouts for a call and for dialing.
func (t *target) timeouts() (call, dial time.Duration) {
	call = cmp.Or(t.opts.Timeout, 5*time.Second)
	return call, min(call, cmp.Or(t.driver.dialTimeout, 3*time.Second))
}

// onConnect returns a callback that authenticates a user without a password, or nil. The
// driver does not authenticate without a password, and would leave the connection to the
// default user.
func (t *target) onConnect() func(context.Context, *goredis.Conn) error {
	if t.user == "" || t.password != "" {
		return nil
	}
	return func(ctx context.Context, conn *goredis.Conn) error { return conn.AuthACL(ctx, t.user, "").Err() }
}

package redis

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/address"
	"github.com/distlock/distlock-go/redis/internal/sentinel"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// Open connects to the deployment that a URL names and returns a provider with a
// client of its own, which Close closes. Open asks the server, so that it can
// report a wrong address or password. Errors match core.ErrInvalid or
// core.ErrUnavailable, and never contain the password.
//
//	redis://[user:password@]host[:port][/db]
//	rediss://...                                     the same over TLS
//	unix:///path/to/socket?db=0
//	redis://host,host,host/?mode=cluster             some nodes of a cluster
//	redis://host,host/db?mode=sentinel&master=NAME   some sentinels of a master
//	redis+sentinel://host,host/NAME[/db]             the same
//
// valkey: and valkeys: mean the same as redis: and rediss:. White space and quotes around
// the URL are ignored.
//
// The user and the password are for the servers; sentinel_user and sentinel_password are for
// the sentinels. With sentinel_tls=false, connections to the sentinels do not use TLS even
// if connections to the servers do. [ACL] lists the permissions that the sentinel user
// needs. More parameters:
//
//	namespace, lease, max_hold, claim, wait_lease, token_retention, replica_acks,
//	replica_timeout, quarantine, allow_eviction, raw_names, timeout, failover, no_follow
//	                           as in [Options], which they override
//	db                         the database, where the path cannot name it
//	protocol                   the version of RESP, 2 or 3; default 3
//	pool                       connections per server; default 8
//	ca                         a file of certificates to trust, instead of the system's
//	cert, key                  the files of a client certificate
//	server_name                the name in the server's certificate
//	insecure                   true: accept any certificate; for tests only
//
// The files are read again for each new connection.
//
// The URLs of go-redis's ParseURL, ParseClusterURL and ParseFailoverURL work too, and a single host that turns
// out to be a node of a cluster needs no mode. Of their further parameters these apply: client_name, skip_verify,
// dial_timeout (up to timeout), conn_max_idle_time, conn_max_lifetime, and pool_size and max_active_conns (unless
// there is pool). The others, such as read_timeout, max_retries and read_only, are for the application's
// commands, and are only checked. Any other parameter is an error, and so is a URL without a host.
// As in go-redis, the first host of such a URL is the default of server_name.
func Open(ctx context.Context, rawURL string, opts *Options) (*Provider, error) {
	t, err := parseURL(rawURL, opts)
	if err != nil {
		return nil, driver.OpError("open", "", err)
	}
	p, err := openTarget(ctx, t)
	return p, driver.OpError("open", "", err)
}

// openTarget returns a provider if the deployment replies.
func openTarget(ctx context.Context, t *target) (*Provider, error) {
	open, secure := openDirect, t.tls
	if t.mode == "sentinel" {
		open, secure = openWatched, t.tlsOfSentinels()
	}
	p, err := open(t)
	if err != nil {
		return nil, err
	}
	if err = p.failover.Verify(ctx); err == nil {
		err = p.server.CheckConnection(ctx)
	}
	if err == nil {
		return p, nil
	}
	_ = p.Close()
	if t.mode == "" && t.db == 0 && t.network == "tcp" && goredis.HasErrorPrefix(err, "MOVED") {
		cluster := *t
		cluster.mode = "cluster"
		cluster.expectFirstName()
		return openTarget(ctx, &cluster)
	}
	if e, ok := errors.AsType[*TroubleError](err); ok && e.class() == core.Unreachable && t.network != "unix" {
		err = cmp.Or(server.Explainer(explain).CheckTLS(ctx, t.addrs, secure, e.Err), err)
	}
	return nil, err
}

func (t *target) tlsOfSentinels() *tls.Config {
	if t.sentinelTLS == "false" {
		return nil
	}
	return t.tls
}

func openDirect(t *target) (*Provider, error) {
	if t.mode == "cluster" && t.opts.Failover != 0 {
		return nil, address.RefuseCluster()
	}
	o := t.clientOptions()
	addr, err := t.attachAddress(o, t.dialer(o.DialTimeout))
	if err != nil {
		return nil, err
	}
	c := t.client(o)
	p, err := newProvider(c, &t.opts, addr)
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	p.server.OwnClient(c)
	return p, nil
}

// attachAddress returns what checks the address of the client with the options o, or nil if nothing does. dial
// makes the connections of the checks.
func (t *target) attachAddress(o *goredis.Options, dial sentinel.DialFunc) (*address.Address, error) {
	follows := t.mode == "" && !t.opts.NoFollow
	if !follows && t.opts.Failover == 0 {
		return nil, nil
	}
	addr := &address.Address{Options: *t.clientOptions(), Dial: dial, Explain: explain}
	var err error
	if addr.Failover, err = driver.NewFailover(t.opts.Failover, addr); err != nil {
		return nil, err
	}
	addr.Attach(o)
	return addr, nil
}

// openWatched opens a provider for the master that the sentinels report. The provider
// follows failovers.
func openWatched(t *target) (*Provider, error) {
	if t.opts.Failover != 0 && len(slices.Compact(slices.Sorted(slices.Values(t.addrs)))) < 3 {
		return nil, errclass.RefuseFailover("the URL names fewer than three sentinels, and a majority must confirm the master",
			"name each sentinel by an address of its own, and the same ones in all processes")
	}
	timeout, dial := t.timeouts()
	dialSentinel := t.dialer(dial)
	if t.tlsOfSentinels() == nil {
		dialSentinel = sentinel.NewDialer(dial, nil)
	}
	quiet := address.NoHandoffs()
	var backend Provider // The provider without its Ref; set before the first connection is made.
	watch := sentinel.New(sentinel.Config{
		Master: t.master, Addrs: t.addrs,
		Sentinel: goredis.Options{
			Username: t.sentinelUser, Password: t.sentinelPassword, Dialer: dialSentinel, MaxRetries: -1, ContextTimeoutEnabled: true,
			DialTimeout: dial, DialerRetries: 1, ReadTimeout: timeout, WriteTimeout: timeout, PoolTimeout: timeout, MaintNotificationsConfig: quiet,
		},
		Dial:  t.dialer(t.poolDialTimeout()),
		Moved: func() { backend.server.MasterChanged() },
		Refused: func(err error) {
			ev := core.Event{Type: core.EventDegraded, Err: err}
			if err == nil {
				ev.Type = core.EventRecovered
			}
			backend.engine.Observe(context.Background(), ev)
		},
	})
	onConnect := watch.Verify
	if login := t.onConnect(); login != nil {
		onConnect = func(ctx context.Context, c *goredis.Conn) error {
			if err := login(ctx, c); err != nil {
				return err
			}
			return watch.Verify(ctx, c)
		}
	}
	o := t.clientOptions()
	o.Addr = wire.FailoverAddr
	o.Dialer = watch.Dial
	o.TLSConfig = nil // The dialer has it.
	o.OnConnect = onConnect
	o.MaintNotificationsConfig = quiet
	addr, err := t.attachAddress(o, watch.DialConfirmed)
	if err != nil {
		_ = watch.Close()
		return nil, err
	}
	client := goredis.NewClient(o)
	own := sentinelClient{client, watch}
	p, err := newProvider(client, &t.opts, addr)
	if err != nil {
		_ = own.Close()
		return nil, err
	}
	backend = Provider{engine: p.engine, server: p.server}
	p.server.OwnClient(own)
	p.server.TrackReleases()
	return p, nil
}

// A sentinelClient is a client and the sentinel watch that finds its master. They are closed
// together.
type sentinelClient struct {
	client          *goredis.Client
	*sentinel.Watch // Check calls its Warnings method.
}

func (c sentinelClient) Close() error { return errors.Join(c.client.Close(), c.Watch.Close()) }

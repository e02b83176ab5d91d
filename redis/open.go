package redis

import (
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
//	namespace, claim, wait_lease, token_retention, replica_acks,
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
// The common parameters ([option.All]) override the fields of [Options] too.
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
	open := openDirect
	if t.mode == "sentinel" {
		open = openWithSentinels
	}
	p, err := open(t)
	if err != nil {
		return nil, err
	}
	err = p.verify(ctx)
	if err == nil {
		return p, nil
	}
	_ = p.Close()

	// A single host that redirects to another one is a node of a cluster, so start again with a cluster client.
	mayBeCluster := t.mode == "" && t.db == 0 && t.network == "tcp"
	if mayBeCluster && goredis.HasErrorPrefix(err, "MOVED") {
		cluster := *t
		cluster.mode = "cluster"
		cluster.expectFirstName()
		return openTarget(ctx, &cluster)
	}
	if tlsErr := t.findTLSMistake(ctx, err); tlsErr != nil {
		return nil, tlsErr
	}
	return nil, err
}

// verify checks that the deployment suits Options.Failover, if that is set, and that the server replies.
func (p *Provider) verify(ctx context.Context) error {
	if err := p.failover.Verify(ctx); err != nil {
		return err
	}
	return p.server.CheckConnection(ctx)
}

// findTLSMistake returns a better error than err if the hosts only seem unreachable, because they disagree with the
// URL about TLS. Otherwise it returns nil.
func (t *target) findTLSMistake(ctx context.Context, err error) error {
	trouble, ok := errors.AsType[*TroubleError](err)
	if !ok || trouble.class() != core.Unreachable || t.network == "unix" {
		return nil
	}
	config := t.tls
	if t.mode == "sentinel" {
		config = t.tlsOfSentinels()
	}
	return server.Explainer(explain).CheckTLS(ctx, t.addrs, config, trouble.Err)
}

func (t *target) tlsOfSentinels() *tls.Config {
	if t.sentinelTLS == "false" {
		return nil
	}
	return t.tls
}

// openDirect returns a provider with its own client for one server or a cluster. It does no I/O.
func openDirect(t *target) (*Provider, error) {
	if t.mode == "cluster" && t.opts.Failover != 0 {
		return nil, address.RefuseCluster() // The option Failover does not work on a cluster.
	}
	options := t.clientOptions()
	failoverCheck, err := t.attachFailoverCheck(options, t.dialer(options.DialTimeout))
	if err != nil {
		return nil, err
	}
	client := t.client(options)
	p, err := newProvider(client, &t.opts, failoverCheck)
	if err != nil {
		_ = client.Close()
		return nil, err
	}
	p.server.OwnClient(client)
	return p, nil
}

// attachFailoverCheck returns the periodic check of whether the address has come to lead to another master, or nil
// if the options ask for none. It changes the client's options, so that the check can close the connections to a
// former master. dial makes the connections of the check itself.
func (t *target) attachFailoverCheck(options *goredis.Options, dial sentinel.DialFunc) (*address.Address, error) {
	followsSingleServer := t.mode == "" && !t.opts.NoFollow
	if !followsSingleServer && t.opts.Failover == 0 {
		return nil, nil
	}
	check := &address.Address{Options: *t.clientOptions(), Dial: dial, Explain: explain}
	failover, err := driver.NewFailover(t.opts.Failover, check) // nil without the option
	if err != nil {
		return nil, err
	}
	check.Failover = failover
	check.Attach(options)
	return check, nil
}

// openWithSentinels opens a provider for the master that the sentinels report. The provider follows failovers.
func openWithSentinels(t *target) (*Provider, error) {
	distinctSentinels := slices.Compact(slices.Sorted(slices.Values(t.addrs)))
	if t.opts.Failover != 0 && len(distinctSentinels) < 3 {
		return nil, errclass.RefuseFailover("the URL names fewer than three sentinels, and a majority must confirm the master",
			"name each sentinel by an address of its own, and the same ones in all processes")
	}

	// The watch notifies the provider, which does not exist yet. listener is filled in below, before the first
	// connection is made. It is a copy without the Ref, so that a forgotten provider can be garbage collected.
	listener := new(Provider)
	watch := t.newSentinelWatch(listener)
	options := t.masterOptions(watch)
	failoverCheck, err := t.attachFailoverCheck(options, watch.DialConfirmed)
	if err != nil {
		_ = watch.Close()
		return nil, err
	}
	client := goredis.NewClient(options)
	clientAndWatch := sentinelClient{client, watch}
	p, err := newProvider(client, &t.opts, failoverCheck)
	if err != nil {
		_ = clientAndWatch.Close()
		return nil, err
	}
	*listener = Provider{engine: p.engine, server: p.server}
	p.server.OwnClient(clientAndWatch)
	p.server.TrackReleases()
	return p, nil
}

// newSentinelWatch returns the watch that asks the sentinels for the master. It tells listener of each new master,
// and of sentinels that refuse SUBSCRIBE.
func (t *target) newSentinelWatch(listener *Provider) *sentinel.Watch {
	return sentinel.New(sentinel.Config{
		Master:   t.master,
		Addrs:    t.addrs,
		Sentinel: t.sentinelOptions(),
		Dial:     t.dialer(t.poolDialTimeout()),
		Moved:    func() { listener.server.MasterChanged() },
		Refused: func(err error) {
			ev := core.Event{Type: core.EventDegraded, Err: err}
			if err == nil { // No sentinel refuses any more.
				ev.Type = core.EventRecovered
			}
			listener.engine.Observe(context.Background(), ev)
		},
	})
}

// sentinelOptions returns the options of the clients for the sentinels, which have their own login, and may lack TLS.
func (t *target) sentinelOptions() goredis.Options {
	timeout, dialTimeout := t.timeouts()
	dial := t.dialer(dialTimeout)
	if t.tlsOfSentinels() == nil {
		dial = sentinel.NewDialer(dialTimeout, nil)
	}
	return goredis.Options{
		Username:                 t.sentinelUser,
		Password:                 t.sentinelPassword,
		Dialer:                   dial,
		DialerRetries:            1,
		MaxRetries:               -1, // none
		ContextTimeoutEnabled:    true,
		DialTimeout:              dialTimeout,
		ReadTimeout:              timeout,
		WriteTimeout:             timeout,
		PoolTimeout:              timeout,
		MaintNotificationsConfig: address.NoHandoffs(),
	}
}

// masterOptions returns the options of a client that connects to whichever master the sentinels name. The watch
// verifies each new connection, after the login.
func (t *target) masterOptions(watch *sentinel.Watch) *goredis.Options {
	options := t.clientOptions()
	options.Addr = wire.FailoverAddr // only a placeholder
	options.Dialer = watch.Dial
	options.TLSConfig = nil // The dialer sets up TLS.
	options.MaintNotificationsConfig = address.NoHandoffs()
	login := t.onConnect()
	options.OnConnect = func(ctx context.Context, conn *goredis.Conn) error {
		if login != nil {
			if err := login(ctx, conn); err != nil {
				return err
			}
		}
		return watch.Verify(ctx, conn)
	}
	return options
}

// A sentinelClient is a client and the sentinel watch that finds its master. They are closed
// together.
type sentinelClient struct {
	client          *goredis.Client
	*sentinel.Watch // Check calls its Warnings method.
}

func (c sentinelClient) Close() error { return errors.Join(c.client.Close(), c.Watch.Close()) }

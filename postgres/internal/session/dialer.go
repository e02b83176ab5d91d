package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A Config says how the connections of a provider are opened and monitored. postgres.Options
// describes the fields of the same names.
type Config struct {
	// ConnConfig returns a copy of the driver's configuration for each connection.
	ConnConfig func(context.Context) (*pgx.ConnConfig, error)

	// AfterConnect and BeforeClose are the hooks of a pgxpool.Config. Each may be nil.
	AfterConnect func(context.Context, *pgx.Conn) error
	BeforeClose  func(*pgx.Conn)

	Owner          core.Owner
	PingInterval   time.Duration
	PingTimeout    time.Duration
	BriefTimeout   time.Duration // takes the place of PingTimeout in the limits that end no hold
	ServerTimeout  time.Duration
	ConnectTimeout time.Duration
	TokenSequence  string
	NoCreate       bool
	RequireToken   bool
	AllowPooler    bool
	HashSample     *HashSample // or nil
	Identify       bool        // each connection reads Facts.Identity, for driver.Failover

	SilenceLimit        time.Duration // the server ends a session that is silent for this long, if it can; 0: never
	RequireSilenceLimit bool          // a server that cannot do that is refused

	OptionParams []string // the URL parameters of distlock, which the server does not know

	CommonFlag int64         // the notify flag that is set whenever any other one is
	LazyDelay  time.Duration // how long a lazy op waits for others to share its round trip
}

// safeSilence returns for how long a session trusts its locks, from the last request that the server has confirmed.
// The rest of ServerTimeout is a margin for a busy process; see monitor.run.
func (c *Config) safeSilence() time.Duration { return c.ServerTimeout * 2 / 3 }

// A Dialer opens connections to the primary.
type Dialer struct {
	Config

	recoveryHidden atomic.Bool // the server has refused identitySQL; see readIdentity

	mu     sync.Mutex
	newest Facts  // of the connection with the greatest timeline so far
	hosts  int    // how many are in the last configuration
	chosen string // the address of the last connection, or "" if two primaries were found since
}

// Connect opens a connection for a session: it checks that a lock taken there excludes others, and
// finds the source of tokens. That takes two round trips after the login.
func (d *Dialer) Connect(ctx context.Context) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.ConnectTimeout)
	defer cancel()
	c, err := d.Open(ctx)
	if err != nil {
		return nil, err
	}
	if err := prepareForSession(ctx, c); err != nil {
		c.Close()
		return nil, Unavailable(err)
	}
	return c, nil
}

// prepareForSession makes an open connection ready to be taken over by a Session.
func prepareForSession(ctx context.Context, c *Conn) error {
	if err := c.checkDedicated(ctx); err != nil {
		return err
	}
	if err := prepareTokens(ctx, c); err != nil {
		return err
	}
	return c.pg.SyncConn(ctx) // pgx requires this before the socket is used directly.
}

// Open opens a connection to the primary. If the configuration names several hosts it dials all at
// once. So a host that hangs causes little delay, and a former primary that has come back is
// recognized by its timeline.
//
// Once a primary has replied, the other hosts get one more second, unless that primary was chosen
// before. They never get more than half of the connect timeout.
func (d *Dialer) Open(ctx context.Context) (*Conn, error) {
	d.mu.Lock()
	chosen := d.chosen
	d.mu.Unlock()
	return d.open(ctx, chosen, min(time.Second, d.ConnectTimeout/2))
}

// Primary dials all hosts again, and returns the facts of the primary.
func (d *Dialer) Primary(ctx context.Context) (Facts, error) {
	c, err := d.open(ctx, "", d.ConnectTimeout/2)
	if err != nil {
		return Facts{}, err
	}
	defer c.Close()
	return c.Facts, nil
}

// open dials all hosts, and returns a connection to the primary. Once one primary has replied, open waits up to
// grace for the other hosts, in case one of them is a newer primary. known is the address that was chosen
// before, or ""; if a primary replies there, open stops waiting at once.
func (d *Dialer) open(ctx context.Context, known string, grace time.Duration) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, d.ConnectTimeout)
	defer cancel()
	config, err := d.ConnConfig(ctx)
	if err != nil {
		return nil, Unavailable(err)
	}
	hosts := eachHost(&config.Config)
	if d.Identify && len(hosts) > 1 { // Options.Failover is set.
		return nil, errclass.RefuseFailover("with several hosts, a process may reach only a former primary", "name one address that moves to the new primary")
	}
	primaries, err := d.dialPrimaries(ctx, *config, hosts, known, grace)
	var c *Conn
	if err == nil {
		c, err = choose(ctx, primaries)
	}
	d.recordChoice(len(hosts), c, err)
	return c, err
}

// recordChoice remembers the number of hosts and the chosen primary, so that the next dial need not wait for the
// other hosts. After two primaries were found, it must wait for them again.
func (d *Dialer) recordChoice(hosts int, chosen *Conn, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hosts = hosts
	switch {
	case err == nil:
		d.chosen = chosen.address
	case errors.Is(err, ErrTwoPrimaries):
		d.chosen = ""
	}
}

// dialPrimaries dials all hosts at once, and returns a connection to each primary that replies in time. The
// remaining dials are cancelled when grace has passed since the first primary replied, or as soon as a primary
// replies at known, the address that was chosen before. If there is no primary, it returns the most informative
// error.
func (d *Dialer) dialPrimaries(
	ctx context.Context, config pgx.ConnConfig, hosts []*pgconn.Config, known string, grace time.Duration,
) (primaries []*Conn, err error) {
	ctx, cancelRest := context.WithCancel(ctx)
	defer cancelRest()
	type result struct {
		conn *Conn
		err  error
	}
	results := make(chan result, len(hosts))
	for _, host := range hosts {
		go func() {
			c, err := d.dialCurrentPrimary(ctx, config, host)
			results <- result{c, err}
		}()
	}
	var failed []error
	for range hosts {
		r := <-results
		if r.err != nil {
			failed = append(failed, r.err)
			continue
		}
		if r.conn.address == known {
			cancelRest()
		}
		primaries = append(primaries, r.conn)
		if len(primaries) == 1 {
			time.AfterFunc(grace, cancelRest)
		}
	}
	if len(primaries) == 0 {
		return nil, slices.MinFunc(failed, func(a, b error) int { return errorRank(a) - errorRank(b) })
	}
	return primaries, nil
}

// dialCurrentPrimary opens a connection to one host, and refuses a standby or a known former primary.
func (d *Dialer) dialCurrentPrimary(ctx context.Context, config pgx.ConnConfig, host *pgconn.Config) (*Conn, error) {
	c, err := d.dial(ctx, config, host)
	if err != nil {
		return nil, err
	}
	if err := d.CheckTimeline(c.Facts); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// choose returns the connection to the newest primary, which has the greatest timeline, and closes the others.
// Each other connection must lead to a former primary, or to the chosen server under another address. Otherwise
// two processes could choose different servers and both hold one lock, so choose closes all and returns an
// error.
func choose(ctx context.Context, primaries []*Conn) (best *Conn, err error) {
	best = slices.MaxFunc(primaries, func(a, b *Conn) int { return cmp.Compare(a.Timeline, b.Timeline) })
	for _, c := range primaries {
		if c == best {
			continue
		}
		if err == nil && !c.Older(best.Facts) {
			err = best.checkSharedLocks(ctx, c)
		}
		c.Close()
	}
	if err != nil {
		best.Close()
		return nil, err
	}
	return best, nil
}

// errorRank orders errors by how much they explain: a server that replies says more than one
// that does not, and a primary more than a standby.
func errorRank(err error) int {
	switch {
	case errors.Is(err, ErrStandby):
		return 1
	case SQLState(err) == "" && !errors.Is(err, ErrPooler):
		return 2
	}
	return 0
}

// eachHost returns a configuration for each host, with its fallbacks: TLS and none.
func eachHost(config *pgconn.Config) (all []*pgconn.Config) {
	for _, route := range routes(config) {
		if slices.ContainsFunc(all, func(c *pgconn.Config) bool { return c.Host == route.Host && c.Port == route.Port }) {
			continue
		}
		// pgx keeps a client certificate only for the TLS settings that Copy has made for the same configuration.
		c := config.Copy()
		own := slices.DeleteFunc(routes(c), func(r *pgconn.FallbackConfig) bool { return r.Host != route.Host || r.Port != route.Port })
		c.Host = route.Host
		c.Port = route.Port
		c.TLSConfig = own[0].TLSConfig
		c.Fallbacks = own[1:]
		all = append(all, c)
	}
	return all
}

func address(host *pgconn.Config) string {
	return net.JoinHostPort(host.Host, strconv.Itoa(int(host.Port)))
}

// dial opens a connection to one host, runs the user's hook, and sets the connection up. It refuses a standby,
// and any other server that does not suit the options.
//
// The hook runs before any statement of this library. So a role that the hook sets applies to all of them, and the
// library's settings override any of the hook's that would break a lock. As in pgxpool, BeforeClose is called
// unless the hook has failed.
func (d *Dialer) dial(ctx context.Context, config pgx.ConnConfig, host *pgconn.Config) (*Conn, error) {
	config.Config = *host
	dialed := time.Now()
	conn, err := pgx.ConnectConfig(ctx, &config)
	if err != nil {
		return nil, d.connectError(ctx, host, err)
	}
	if d.AfterConnect != nil {
		if err := d.AfterConnect(ctx, conn); err != nil {
			_ = conn.Close(ctx)
			return nil, Unavailable(fmt.Errorf("AfterConnect: %w", err))
		}
	}
	c := NewConn(conn.PgConn(), Facts{}, &d.Config)
	c.address = address(host)
	c.pgx = conn
	c.tracer = config.Tracer
	proxied := d.AllowPooler || hasSessionProxy(host.Host)
	if err := d.prepare(ctx, c, proxied, dialed); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// prepare checks and sets up a connection whose dial began at dialed. For proxied, see Conn.setUp.
func (d *Dialer) prepare(ctx context.Context, c *Conn, proxied bool, dialed time.Time) error {
	if err := d.checkAfterHook(ctx, c.pgx); err != nil {
		return err
	}
	if err := d.HashSample.check(ctx, c.pg); err != nil {
		return err
	}
	start := time.Now()
	if err := c.setUp(ctx, proxied); err != nil {
		return err
	}
	c.roundTrip = time.Since(start)
	return d.identify(ctx, c, dialed)
}

// checkAfterHook refuses or undoes what the user's AfterConnect has left that would break fencing tokens.
func (d *Dialer) checkAfterHook(ctx context.Context, conn *pgx.Conn) error {
	const idle = 'I'
	if conn.PgConn().TxStatus() != idle {
		return errclass.Invalid("AfterConnect has left a transaction open, so no fencing token would be committed: commit it in the hook")
	}
	if d.AfterConnect != nil {
		// Undo a SET ROLE of the hook if only the login role may use the token sequence or the table of values.
		// Programs written for releases that did not call the hook rely on the login role's rights.
		sql := fmt.Sprintf(loginRoleSQL, quoteLiteral(quoteSequence(d.TokenSequence)), quoteLiteral(valueTable(d.TokenSequence)))
		if err := conn.PgConn().Exec(ctx, sql).Close(); err != nil {
			return Unavailable(err)
		}
	}
	return nil
}

// CheckTimeline refuses a server that is behind one to which this provider has connected.
func (d *Dialer) CheckTimeline(f Facts) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if f.Older(d.newest) {
		return fmt.Errorf("%w: a former primary is back, on timeline %d; this process has seen timeline %d: stop it, or make it a standby",
			core.ErrUnavailable, f.Timeline, d.newest.Timeline)
	}
	d.newest = f
	return nil
}

// hasSessionProxy reports whether the service of that host has a proxy in front of each server that
// gives each client its own session, but another process id. The pooler of the service has another
// host name: https://neon.com/docs/connect/connection-pooling
func hasSessionProxy(host string) bool {
	return strings.HasSuffix(host, ".neon.tech") && !strings.Contains(host, "-pooler.")
}

// A Host is the state of one host of the configuration.
type Host struct {
	Address string
	Facts   Facts
	Err     error // the host is unreachable, or is not a primary
}

// ProbeHosts asks each host whether it is the primary, and on which timeline. It waits for all of
// them, or until ctx ends. The results are in the order of the configuration.
func (d *Dialer) ProbeHosts(ctx context.Context) ([]Host, error) {
	config, err := d.ConnConfig(ctx)
	if err != nil {
		return nil, Unavailable(err)
	}
	configs := eachHost(&config.Config)
	all := make([]Host, len(configs))
	var probes sync.WaitGroup
	for i, c := range configs {
		c.ValidateConnect = nil // A standby must be reported as such.
		probes.Go(func() {
			all[i].Address = address(c)
			conn, err := d.dial(ctx, *config, c)
			all[i].Err = err
			if err == nil {
				all[i].Facts = conn.Facts
				conn.Close()
			}
		})
	}
	probes.Wait()
	return all, nil
}

// SeveralHosts reports whether the last configuration named more than one host.
func (d *Dialer) SeveralHosts() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hosts > 1
}

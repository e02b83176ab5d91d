package postgres

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/postgres/internal/session"
	"github.com/distlock/distlock-go/postgres/internal/waiting"
)

// Options configures a [Provider]. A zero field takes its default; nil Options means all
// defaults.
type Options struct {
	// Namespace keeps applications that share a database apart, but only with the
	// default key encoding. Default: "distlock". It must not contain a zero byte.
	Namespace string

	// Keys determines how names are mapped to advisory lock keys. Default: [Hashed].
	Keys KeyScheme

	// Observer receives events. Default: none.
	Observer core.Observer

	// Owner identifies the holder to others. It is the application_name of each connection, truncated
	// to 63 bytes. Default: [core.ThisProcess].
	Owner core.Owner

	// MaxHolds is the maximum number of concurrent holds of the provider, over all names; an acquire
	// beyond it fails with [ErrTooManyHolds]. It protects the server, whose lock table is shared by
	// all clients: when the table is full, they all fail. The table has max_locks_per_transaction *
	// (max_connections + max_prepared_transactions) entries, 6400 by default. Default: 2048.
	MaxHolds int

	// HoldsPerSession is the maximum number of holds on one connection before another is opened.
	// Each statement costs the server time in proportion to the locks of its session. Default: 512.
	HoldsPerSession int

	// MaxWaiters is the maximum number of connections on which acquires wait at the server, one for
	// each contended name. Waits for further names use notifications and slow polling, and take
	// turns on these connections: a wait that is new, or has had no connection for a WaitSlice,
	// replaces the wait that has lasted longest. The observer gets core.EventDegraded when polling
	// begins, and core.EventRecovered a WaitSlice after it has ended.
	//
	// A lock that was granted after a wait may keep its connection. Plan for 2*MaxWaiters + 4
	// connections besides those that HoldsPerSession calls for. The provider keeps more only
	// while it holds many locks for which other processes have queued, and logs that.
	//
	// Default: 8, but a provider that has one such wait opens no further connection while three quarters of the
	// connections of the server, the database or the role are in use. A value that is set applies until the server is full.
	MaxWaiters int

	// MaxQueue limits how many processes wait in the server's queue for a lock while its holder does
	// not change. Any further process closes the connection on which it waited, unless that is in
	// use, and checks again after three to six slices. Use it for a lock that very many processes
	// wait for, as in leader election. If the queue is empty when the lock becomes free, the lock
	// stays free until the next check. With a limit, standbys wait in that queue too; see WaitSlice.
	// Default: 0, which is no limit.
	MaxQueue int

	// WaitSlice is the longest time for which one statement waits at the server;
	// it is then sent again, at the end of the queue. A waiting statement holds a
	// snapshot: it keeps VACUUM from removing dead rows and makes CREATE INDEX
	// CONCURRENTLY wait. For strict order of arrival at that price, make it longer than
	// any wait; each slice varies by up to an eighth. Default: 5 s, at most 20 days.
	//
	// By default, the standbys of elections and jobs listen and poll instead, so that they are not logged as slow
	// statements. If WaitSlice is set, they wait at the server too, and take over at once also after a crash.
	WaitSlice time.Duration

	// PingInterval is how long a connection may be idle before it is pinged, and PingTimeout is how
	// long any reply may take. When both have passed, the holds of the connection are lost. The sum
	// may be two thirds of ServerTimeout. Defaults: 2 s, and the rest of those two thirds, which is 8 s, and at least 3 s.
	// However long that default is, a try or a release without a deadline ends after 3 s + ConnectTimeout.
	//
	// After 200 ms without a reply, or a fifteenth of a PingTimeout that is set, a new connection is opened. If the old one is
	// still silent by then, attempts move to the new one.
	PingInterval time.Duration
	PingTimeout  time.Duration

	// ServerTimeout is the time after which the server drops a client that has disappeared without
	// closing its connection, and frees its locks. Each session sets TCP keepalive and
	// tcp_user_timeout from it. Default: 15 s. It has no effect on Unix sockets, which do not need
	// it. A server that does not run Linux lacks tcp_user_timeout, and relies on the keepalives alone.
	ServerTimeout time.Duration

	// EndSilentSessions makes the server end a session that has sent nothing for ServerTimeout. Set it behind
	// a proxy such as HAProxy, which answers the server's keepalives for a machine that has died. The price is
	// that a process which is paused for about that long loses its locks too. A waiter's time counts from the end of its
	// statement, which takes up to a WaitSlice. It does not cover [AcquireTx].
	//
	// A connection to a server before PostgreSQL 14 fails with an error that matches errors.ErrUnsupported.
	// Failover implies this option on later servers, with at least 15 s. Default: false.
	EndSilentSessions bool

	// ConnectTimeout bounds the opening of a connection. Default: the
	// connect_timeout of the connection string, or else 10 s.
	ConnectTimeout time.Duration

	// IdleTimeout is the time after which a connection that holds nothing is closed. If there are more than twice
	// MaxWaiters besides those that the holds need, the rest close after a PingInterval. Default: 1 min for one such
	// connection, and a PingInterval for all others, so that a burst of waits leaves none behind.
	IdleTimeout time.Duration

	// TokenSequence is the sequence that generates fencing tokens, as schema.name. All processes must
	// use the same one. Default: "public.distlock_token".
	TokenSequence string

	// NoCreate prevents the provider from creating a missing sequence. The sequence is also not
	// created if the role is not a member of the owner of the schema or of the database; [TokenSQL]
	// returns the statements for such a member to run. Until there is a sequence, tokens come from
	// the server's clock, and go back if the clock is set back. An existing sequence is used, and is
	// advanced to the server's time (see [TokenSQL]) if the role has the privilege.
	NoCreate bool

	// RequireToken makes it an error if the sequence cannot generate a token. The sequence is then
	// created even if this role will own it, in which case the role cannot be dropped before the
	// sequence. Without RequireToken, holds have the token 0 while there is a sequence that the role
	// may not use, and the observer gets core.EventDegraded.
	RequireToken bool

	// AllowPooler allows a proxy such as PgBouncer between this process and the server. The proxy
	// must be in session mode: in transaction or statement mode, several clients share one session,
	// and locks give no mutual exclusion. A connection fails with [ErrPooler] when it detects that
	// its session is shared.
	AllowPooler bool

	// Failover keeps one holder across a failover or a restart of the server: each ends all holds, and pauses
	// grants for this long, as the first use does. Set it in all processes to 11 s plus the time in which a change
	// of the address reaches all of them; usually 20 s. A provider that holds or waits then opens a connection every
	// 3 s, and loses its holds after 10 s without one. [github.com/distlock/distlock-go/core/driver.Failover] has the conditions.
	// It needs one host, no pooler, and the table of values, and does not cover [AcquireTx]. Default: 0, off.
	Failover time.Duration

	// NoFollow turns off the check by which a provider leaves a former primary that still serves its connections.
	// The check opens a connection every 20 to 25 s while the provider holds or waits. Several hosts are
	// checked after every ten pings.
	NoFollow bool
}

const (
	defaultWaitSlice     = 5 * time.Second
	defaultServerTimeout = 15 * time.Second
	briefTimeout         = 3 * time.Second // see session.Config.BriefTimeout
)

// longestWaitSlice is within the longest lock_timeout of a server, 2^31-1 ms, even with the eighth by
// which a slice may be longer.
const longestWaitSlice = 20 * 24 * time.Hour

// withDefaults returns a copy of o, which may be nil, with the defaults filled in, or an error that matches
// core.ErrInvalid. connectTimeout is that of the connection string, or 0.
func (o *Options) withDefaults(connectTimeout time.Duration) (*Options, error) {
	c := *cmp.Or(o, new(Options))
	c.Namespace = cmp.Or(c.Namespace, defaultNamespace)
	c.Owner = cmp.Or(c.Owner, core.ThisProcess())
	c.MaxHolds = cmp.Or(c.MaxHolds, 2048)
	c.HoldsPerSession = cmp.Or(c.HoldsPerSession, 512)
	c.MaxWaiters = cmp.Or(c.MaxWaiters, 8)
	c.WaitSlice = cmp.Or(c.WaitSlice, defaultWaitSlice)
	c.PingInterval = cmp.Or(c.PingInterval, 2*time.Second)
	c.ServerTimeout = cmp.Or(c.ServerTimeout, defaultServerTimeout)
	// A ping interval and its timeout may together take two thirds of ServerTimeout; see validate. The default
	// uses all of that: 15 s * 2/3 - 2 s = 8 s.
	c.PingTimeout = cmp.Or(c.PingTimeout, max(briefTimeout, c.ServerTimeout*2/3-c.PingInterval))
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, connectTimeout, 10*time.Second)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, time.Minute)
	c.TokenSequence = cmp.Or(c.TokenSequence, session.DefaultTokenSequence)
	if err := option.Of(&c).Complete(); err != nil {
		return &c, err
	}
	return &c, c.validate()
}

// validate returns an error for the first option that is out of range. The defaults have been filled in.
func (o *Options) validate() error {
	schema, name, _ := strings.Cut(o.TokenSequence, ".")
	switch {
	case strings.Contains(o.Namespace, "\x00"):
		return errclass.Invalid("the namespace contains a zero byte")
	case o.Keys < Hashed || o.Keys > HashTextExtended:
		return errclass.Invalid("there is no key scheme %d", o.Keys)
	case o.MaxHolds < 1 || o.HoldsPerSession < 1:
		return errclass.Invalid("at most %d holds, %d on a connection; both must be at least 1", o.MaxHolds, o.HoldsPerSession)
	case o.MaxWaiters < 0:
		return errclass.Invalid("at most %d waiters; that must not be negative", o.MaxWaiters)
	case o.MaxQueue < 0:
		return errclass.Invalid("at most %d in a queue; that must not be negative", o.MaxQueue)
	case o.WaitSlice < time.Millisecond || o.WaitSlice > longestWaitSlice:
		return errclass.Invalid("a wait slice of %v; it must be from 1ms to %v", o.WaitSlice, longestWaitSlice)
	case o.PingInterval < time.Millisecond || o.PingTimeout < time.Millisecond:
		return errclass.Invalid("pings every %v, with a reply within %v; both must be at least 1ms", o.PingInterval, o.PingTimeout)
	case o.ServerTimeout < 2*time.Second || o.ServerTimeout > time.Hour:
		return errclass.Invalid("a server timeout of %v; it must be from 2s to 1h", o.ServerTimeout)
	case o.PingInterval > o.ServerTimeout || o.PingTimeout > o.ServerTimeout || o.PingInterval+o.PingTimeout > o.ServerTimeout*2/3:
		// Each is also compared alone, because the sum may overflow.
		return errclass.Invalid("a connection is given up after %v and the server keeps its locks for %v; "+
			"the former must be at most two thirds of the latter, so that a holder stops before another can begin",
			o.PingInterval+o.PingTimeout, o.ServerTimeout)
	case o.ConnectTimeout < 0 || o.IdleTimeout < 0:
		return errclass.Invalid("a timeout is negative")
	case o.Failover != 0 && o.AllowPooler:
		return session.RefusePooler()
	case schema == "" || name == "" || strings.ContainsAny(o.TokenSequence, "\x00\""):
		return errclass.Invalid("the token sequence %q must be named as schema.name, without quotes", o.TokenSequence)
	}
	return nil
}

// TokenSQL returns the statements that create the token sequence of that name (empty: the default),
// and let every role use it. The sequence starts at the server's time, so that its tokens are
// greater than those of an earlier one that was dropped. A provider whose role may create the
// sequence runs these statements itself, unless Options.NoCreate is set.
func TokenSQL(sequence string) string { return session.TokenSQL(sequence) }

// sessionConfig returns the configuration of a provider's connections, with the hooks of pool.
// userPingTimeout is the PingTimeout that the user has set, or 0.
func (o *Options) sessionConfig(pool *pgxpool.Config, userPingTimeout time.Duration) session.Config {
	var params []string
	for _, p := range urlParams(o) {
		params = append(params, p.Name)
	}
	return session.Config{
		ConnConfig: func(ctx context.Context) (*pgx.ConnConfig, error) {
			c := pool.ConnConfig.Copy()
			if pool.BeforeConnect != nil {
				if err := pool.BeforeConnect(ctx, c); err != nil {
					return nil, fmt.Errorf("BeforeConnect: %w", err)
				}
			}
			return c, session.CheckNames(&c.Config)
		},
		AfterConnect:        pool.AfterConnect,
		BeforeClose:         pool.BeforeClose,
		Owner:               o.Owner,
		PingInterval:        o.PingInterval,
		PingTimeout:         o.PingTimeout,
		BriefTimeout:        cmp.Or(userPingTimeout, briefTimeout),
		ServerTimeout:       o.ServerTimeout,
		ConnectTimeout:      o.ConnectTimeout,
		TokenSequence:       o.TokenSequence,
		NoCreate:            o.NoCreate,
		RequireToken:        o.RequireToken,
		AllowPooler:         o.AllowPooler,
		Identify:            o.Failover != 0,
		SilenceLimit:        o.silenceLimit(),
		RequireSilenceLimit: o.EndSilentSessions,
		HashSample:          o.Keys.hashSample(),
		OptionParams:        params,
		CommonFlag:          o.commonFlag(),
		LazyDelay:           500 * time.Millisecond,
	}
}

// silenceLimit returns after how long the server should end a silent session, or 0 for never. With Failover
// alone, a short ServerTimeout must not end a paused holder whose last check of the address is still valid.
func (o *Options) silenceLimit() time.Duration {
	switch {
	case o.EndSilentSessions:
		return o.ServerTimeout
	case o.Failover != 0:
		return max(o.ServerTimeout, defaultServerTimeout)
	}
	return 0
}

// commonFlag returns the notify flag that is set whenever any other one is.
func (o *Options) commonFlag() int64 { return hashKey(o.Namespace, "", "", "flag") }

// ErrWaitersBusy is the error of the core.EventDegraded that says that waits poll, because of Options.MaxWaiters.
var ErrWaitersBusy = waiting.ErrNoSession

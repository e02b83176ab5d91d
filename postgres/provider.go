package postgres

import (
	"cmp"
	"context"
	"math"
	"runtime"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
	"github.com/distlock/distlock-go/postgres/internal/waiting"
)

// A Provider creates locks, reader-writer locks and semaphores in one database. It implements
// core.Provider, [core.Inspector], [core.Breaker] and [core.Checker].
type Provider struct {
	opts   *Options
	engine *driver.Engine
	pool   *holds.Pool
	queue  *waiting.Queue
	ref    *driver.Ref
}

var (
	_ core.Provider    = (*Provider)(nil)
	_ core.Inspector   = (*Provider)(nil)
	_ core.Breaker     = (*Provider)(nil)
	_ core.HoldBreaker = (*Provider)(nil)
	_ core.Checker     = (*Provider)(nil)
)

// New returns a provider that opens its own connections with a copy of config, which must come
// from [pgx.ParseConfig]. New does no I/O. An error matches core.ErrInvalid.
//
// The Tracer of config sees each connection, and each statement without its arguments. It
// is called concurrently, and must neither block nor use the connection. OnNotice,
// OnNotification and OnPgError are called while a connection is being set up, and by
// Inspect, Break and Check; not for acquires and releases. The query mode and the statement
// caches are not used.
func New(config *pgx.ConnConfig, opts *Options) (*Provider, error) {
	if config == nil {
		return nil, openError(errclass.Invalid("there is no configuration"))
	}
	return newProvider(&pgxpool.Config{ConnConfig: config.Copy()}, opts)
}

// NewFromPool is like [New], with the configuration of a pool. It uses no connection of the pool:
// a lock would make the connection unavailable to the pool's other users, and they, or the pool's
// limits on connection age, could end the lock. So the provider's connections come on top of the pool's; see Options.MaxWaiters.
//
// BeforeConnect, AfterConnect and BeforeClose are called for each connection of the provider,
// so a fresh password or a SET ROLE applies to it. SET ROLE is undone if only the login role may
// use the token sequence or the table of values. With several hosts, the provider may connect to
// each of them after one call of BeforeConnect. BeforeClose is called unless AfterConnect has
// failed. It must send no statement, because the socket may be closed already, even if IsClosed
// returns false. The limits of the pool, and its hooks for acquiring and releasing a connection, are not used.
//
// For a pool from pgxpool.New2, the connection string is parsed here, which reads the files that it names. An option
// applies if [pgx.ConnConfig] has a field of its name and type, such as DialFunc and Tracer. Any other option, such as
// PasswordProvider, TLSProvider or ValidateConnect, is an error. So are settings that only New2 understands, such as
// PGHOSTADDR, and the login fails if hosts need different passwords. Then pass a second pool from
// [pgxpool.NewWithConfig], which opens no connection while it is unused.
//
// AfterConnect must not take advisory locks or leave a transaction open. A session belongs to its
// login role: after SET ROLE to a role that is not a member of the login role, Break needs
// pg_signal_backend, and Inspect needs pg_read_all_stats to show the age of a hold.
//
// The provider overrides the settings that locks depend on, even if RuntimeParams or AfterConnect
// has set them: timeouts, keepalive, application_name, synchronous_commit, client_min_messages,
// default_transaction_isolation, default_transaction_read_only, row_security, extra_float_digits,
// plan_cache_mode and jit. Before that, a new connection may run a check of the role after AfterConnect,
// and a check of hashtext. A statement_timeout of a few milliseconds can cancel these checks, which fails the call.
//
// For the Tracer, a statement that serves several callers has the first caller's context, and a
// waiting statement has no caller's context.
func NewFromPool(pool *pgxpool.Pool, opts *Options) (*Provider, error) {
	if pool == nil {
		return nil, openError(errclass.Invalid("there is no pool"))
	}
	return newProvider(pool.Config(), opts)
}

// Open is like [New], with a connection string as libpq and pgx accept it: a URL or key=value
// pairs, with several hosts, target_session_attrs, sslmode, Unix sockets, and the environment
// variables of libpq. A URL may also have the parameters of [Scheme], which override opts.
// mode=table is an error: locks in a table come from distlock.Open, or from package sqldb.
// Open connects, so that a mistake is reported here: the error matches
// core.ErrInvalid if the string or an option is wrong, and otherwise core.ErrUnavailable. It is
// not an error if the server is starting or has no free connection: acquires wait until it has
// one. In the database name and the parameters of a URL, "@" must be written %40.
//
// Certificates, keys and the password file are read again for each new connection. While one of
// them is missing or unusable, as during a renewal, the last usable ones serve. With pgx 5.13 or later, a
// client certificate in ~/.postgresql must exist at the start and stay usable, unless sslcert and sslkey name it.
func Open(ctx context.Context, dsn string, opts *Options) (*Provider, error) {
	o := *cmp.Or(opts, new(Options))
	config, err := parseDSN(dsn, &o)
	if err != nil {
		return nil, openError(err)
	}
	return openConfig(ctx, config, &o)
}

// openConfig returns a provider that has connected once, so that a wrong configuration is reported at the start.
func openConfig(ctx context.Context, config *pgxpool.Config, opts *Options) (*Provider, error) {
	p, err := newProvider(config, opts)
	if err != nil {
		return nil, err
	}
	if err := p.pool.Failover.Verify(ctx); err != nil {
		_ = p.Close()
		return nil, openError(err)
	}
	s, err := p.pool.Reserve(ctx) // This opens the first session.
	if session.RetryLater(err) {
		return p, nil // The configuration is right, and the server will have room later.
	}
	if err != nil {
		_ = p.Close()
		return nil, openError(err)
	}
	s.Unreserve()
	return p, nil
}

// newProvider checks the user's options, which may be nil, and assembles a provider. It does no I/O.
func newProvider(config *pgxpool.Config, userOpts *Options) (*Provider, error) {
	config, err := parsedConfig(config)
	if err != nil {
		return nil, openError(err)
	}
	if config.ConnConfig.RuntimeParams["mode"] == "table" {
		return nil, openError(errclass.Invalid("package postgres has only advisory locks, and pgx does not know mode=table; to %s without that parameter", session.TableRemedy))
	}
	opts, err := userOpts.withDefaults(config.ConnConfig.ConnectTimeout)
	if err != nil {
		return nil, openError(err)
	}
	// The engine asks address which server is the primary. That needs the pool, which needs the engine, so
	// address.Pool is set last.
	address := new(holds.Address)
	failover, err := driver.NewFailover(opts.Failover, address)
	if err != nil {
		return nil, openError(err)
	}
	engine, err := newEngine(opts, address, failover)
	if err != nil {
		return nil, openError(err)
	}
	chosen := cmp.Or(userOpts, new(Options)) // Some defaults differ from the same value that is set.
	pool := holds.NewPool(holds.Config{
		Engine:          engine,
		Dialer:          &session.Dialer{Config: opts.sessionConfig(config, chosen.PingTimeout)},
		Observed:        opts.Observer != nil,
		Failover:        failover,
		NoFollow:        opts.NoFollow,
		MaxHolds:        opts.MaxHolds,
		HoldsPerSession: opts.HoldsPerSession,
		MaxWaiters:      opts.MaxWaiters,
		WaitSlice:       opts.WaitSlice,
		IdleTimeout:     opts.IdleTimeout,
		LeaveHeadroom:   chosen.MaxWaiters == 0,
		CloseSurplus:    chosen.IdleTimeout == 0,
	})
	address.Pool = pool
	standbysPoll := chosen.WaitSlice == 0 && chosen.MaxQueue == 0
	p := &Provider{opts: opts, engine: engine, pool: pool, queue: waiting.NewQueue(pool, opts.MaxQueue, standbysPoll)}
	// A provider that is garbage collected gets closed. p.Close as the cleanup would keep p reachable forever,
	// so the cleanup is the Close of a copy, made before p.ref is set.
	backend := *p
	p.ref = engine.NewRef(p, backend.Close)
	return p, nil
}

// newEngine returns the engine of a provider. Unless NoFollow is set, it checks periodically whether address leads
// to a new primary. failover may be nil.
func newEngine(opts *Options, address *holds.Address, failover *driver.Failover) (*driver.Engine, error) {
	var follower driver.Follower
	if !opts.NoFollow {
		follower = address
	}
	return driver.New(option.Merge(driver.Config{
		Backend:      "postgres",
		BoundsItself: true,
		Follower:     follower,
		Failover:     failover,
		// A release in the background gets its reply, or its session ends, within about
		// PingInterval+PingTimeout. The factor and the minimum are a margin.
		GiveBackTimeout: max(10*time.Second, 3*(opts.PingInterval+opts.PingTimeout)),
	}, opts))
}

func openError(err error) error { return driver.OpError("open", "", lockurl.Hide(err)) }

func (p *Provider) newClaimer(kind core.Kind, name string, take session.Opcode) *claimer {
	keys, err := p.opts.keys(kind, name)
	return &claimer{
		object:    holds.Object{Pool: p.pool, Kind: kind, Name: name, Keys: keys, Take: take},
		queue:     p.queue,
		invalid:   err,
		sharesKey: p.opts.Keys != Hashed,
	}
}

// NewLock implements core.LockProvider.
func (p *Provider) NewLock(name string) core.Lock {
	return p.ref.NewLock(name, p.newClaimer(core.KindLock, name, session.OpLock))
}

// NewRWLock implements core.RWLockProvider.
func (p *Provider) NewRWLock(name string) core.RWLock {
	return p.ref.NewRWLock(name, p.newClaimer(core.KindRWLock, name, session.OpRead), p.newClaimer(core.KindRWLock, name, session.OpWrite))
}

// NewSemaphore implements core.SemaphoreProvider.
func (p *Provider) NewSemaphore(name string, limit int) core.Semaphore {
	permits := p.newClaimer(core.KindSemaphore, name, 0)
	permits.object.Limit = min(limit, math.MaxInt32) // No server has room for more.
	return p.ref.NewSemaphore(name, limit, semaphoreClaimer{permits, func() driver.Claimer {
		gate := p.newClaimer(kindGate, name, session.OpLock)
		gate.object.Kind = core.KindSemaphore // in events
		return gate
	}})
}

// Close implements core.Provider. Holds are lost, waits end, and then their connections are closed.
// A running Inspect, Check or Break has a connection of its own, which is closed when that call returns.
func (p *Provider) Close() error {
	err := p.engine.Close()
	p.pool.Stop() // Nobody waits for a connection any more.
	p.queue.Close()
	p.pool.Close()
	return err
}

// Inspect implements core.Inspector. It reports what pg_locks shows: the server
// process of a session, whatever program it belongs to, or a prepared
// transaction. Readers that share a session are one holder.
//
// The server does not record when a lock was granted. Holder.Since is known only if the session
// has been idle since a wait, or since its first second, like the session of distlock run; and
// only to roles that may see the session's statements. Waiter.Since requires PostgreSQL 14 or
// later. The same roles get Holder.SilentSince for a session of this library that has sent nothing for longer than this
// provider's ServerTimeout.
//
// name may also be one that List returns, such as "key 42", unless an object with exactly that
// name is held or waited for.
func (p *Provider) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	return withSnapshot(ctx, p, "inspect", name, driver.CheckName(name), func(s *lockSnapshot) ([]core.Status, error) { return s.inspect(name) })
}

// List implements core.Inspector with a limitation: the server knows keys, not names. It returns
// each key that sessions of this library hold or wait for, under the name "key 42" (or "key 1,
// 2"), if that name begins with prefix. The kind is known if the session has only ever requested
// objects of one kind, and the role may see its statements; otherwise it is empty. Each permit is
// a separate key, and the keys at which waiters queue are listed too. A prefix that cannot begin
// such a name is an error that matches errors.ErrUnsupported, because locks may be held under
// names that begin with it.
func (p *Provider) List(ctx context.Context, prefix string) ([]core.Status, error) {
	return withSnapshot(ctx, p, "list", "", nil, func(s *lockSnapshot) ([]core.Status, error) { return s.list(prefix) })
}

// Break implements core.Breaker by pg_terminate_backend: it ends the sessions that
// hold the object, and with them everything else that they hold. The role must be
// the holders' own, or a member of pg_signal_backend; to end a superuser's session
// it must be a superuser. No holder may be a prepared transaction, which has no
// session and ends by ROLLBACK PREPARED. If one of these conditions is not met,
// nothing is ended, and the error says why and matches core.ErrUnavailable.
//
// [Provider.OtherHolds] returns what else would end. name may be one that List returns, and
// kind may then be empty.
//
// If nobody holds the object, Break ends the session of the first waiter, and returns 0. On
// PostgreSQL 13, a waiter whose process is stopped blocks a semaphore or a reader-writer lock for
// the others; later versions end its session automatically.
func (p *Provider) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	return p.terminate(ctx, kind, name, func(session.Grant) bool { return true })
}

// BreakHolds implements core.HoldBreaker, and works like Break. The server knows sessions, not
// holds: a session that has since released the object and acquired it again is ended too.
func (p *Provider) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	return p.terminate(ctx, kind, name, func(g session.Grant) bool { return driver.Shown(shown, g.Holder().ID) })
}

// OtherHolds returns the other locks that Break would end with the object, because the
// same sessions hold them. They are named as by List.
func (p *Provider) OtherHolds(ctx context.Context, kind core.Kind, name string) ([]core.Status, error) {
	return withSnapshot(ctx, p, "inspect", name, checkBreakable(kind, name), func(s *lockSnapshot) ([]core.Status, error) { return s.otherHolds(kind, name) })
}

func (p *Provider) terminate(ctx context.Context, kind core.Kind, name string, selected func(session.Grant) bool) (int, error) {
	return withSnapshot(ctx, p, "break", name, checkBreakable(kind, name), func(s *lockSnapshot) (int, error) { return s.terminate(ctx, kind, name, selected) })
}

// Check implements core.Checker: it connects, takes and releases a lock, and queries the server's
// state. The facts are its "version", the "timeline" of the cluster, whether there are "tokens"
// ("clock": without a sequence), how far the "sequence" is ahead of the clock if that is more
// than a second, how full the "lock_table" is, and what a "failover" would do. If the configuration names several "hosts",
// each is asked whether it is the primary. An error also matches [ErrPooler], [ErrStandby],
// [ErrAuth] or another cause.
//
// The fact "silent_holders" says when the server ends a silent session. If it never does, the report has advice
// behind a proxy. With Options.Failover, "grants" says that the first acquire will begin a pause.
// If the database has the table of [Fence], "fence" says whether its tokens are ahead of new ones. That is a warning, as is
// a table of fences or values without its key, and what [github.com/distlock/distlock-go/core/pgschema.Check] finds; "publication" names one that would include the missing table of values.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	defer runtime.KeepAlive(p)
	h := &healthCheck{opts: p.opts, failover: p.pool.Failover}
	err := h.run(ctx, p.pool.Dialer, func(name string) (core.Lock, driver.Claimer) {
		c := p.newClaimer(core.KindLock, name, session.OpLock)
		// The test lock has hashed keys in every scheme, because no raw key is sure to be unused.
		c.object.Keys = hashedKeys(p.opts.Namespace, core.KindLock, name)
		c.invalid = nil
		return p.ref.NewLock(name, c), c
	})
	if err != nil {
		return nil, driver.OpError("check", "", err)
	}
	return &h.Report, nil
}

// AcquireTx is like the function [AcquireTx], with the provider's namespace and key scheme.
func (p *Provider) AcquireTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, p.opts, tx, core.KindLock, name, session.TxLock)
}

// TryAcquireTx is like the function [TryAcquireTx], with the provider's namespace and key scheme.
func (p *Provider) TryAcquireTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, p.opts, tx, core.KindLock, name, session.TxTryLock)
}

// AcquireReadTx is like the function [AcquireReadTx], with the provider's namespace and key
// scheme.
func (p *Provider) AcquireReadTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, p.opts, tx, core.KindRWLock, name, session.TxRead)
}

// TryAcquireReadTx is like the function [TryAcquireReadTx], with the provider's namespace and key
// scheme.
func (p *Provider) TryAcquireReadTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, p.opts, tx, core.KindRWLock, name, session.TxTryRead)
}

// AcquireWriteTx is like the function [AcquireWriteTx], with the provider's namespace and key
// scheme.
func (p *Provider) AcquireWriteTx(ctx context.Context, tx Tx, name string) error {
	return acquireTx(ctx, p.opts, tx, core.KindRWLock, name, session.TxWrite)
}

// TryAcquireWriteTx is like the function [TryAcquireWriteTx], with the provider's namespace and
// key scheme.
func (p *Provider) TryAcquireWriteTx(ctx context.Context, tx Tx, name string) error {
	return tryTx(ctx, p.opts, tx, core.KindRWLock, name, session.TxTryWrite)
}

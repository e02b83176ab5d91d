package redis

import (
	"context"
	"runtime"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/redis/internal/address"
	"github.com/distlock/distlock-go/redis/internal/server"
)

// A Provider makes locks, reader-writer locks and semaphores that live in one
// Redis deployment: a server, a master watched by Sentinel, or a cluster. It
// implements core.Provider, core.Inspector, core.Breaker and core.Checker.
type Provider struct {
	engine *driver.Engine
	server *server.Provider
	ref    *driver.Ref

	failover *driver.Failover // or nil
}

var (
	_ core.Provider    = (*Provider)(nil)
	_ core.Inspector   = (*Provider)(nil)
	_ core.Breaker     = (*Provider)(nil)
	_ core.HoldBreaker = (*Provider)(nil)
	_ core.Checker     = (*Provider)(nil)
)

// New returns a provider that uses client, a *redis.Client (also one made by
// NewFailoverClient) or a *redis.ClusterClient of go-redis. The client remains the
// caller's: Close does not close it, and it must stay open until Close has returned.
// New does no I/O. Errors match core.ErrInvalid.
//
// Make one provider for the program, and not one for each request: each has a connection of its own while
// it holds or waits, and asks the server for its settings first.
//
// client may also be a struct that embeds such a client, or has a method Unwrap() redis.UniversalClient. The
// provider then uses the client that is inside now, and calls no method of the wrapper.
//
// Every command goes through the client's hooks, limiter and credentials, in a pipeline, and the
// provider closes no connection of the client. A hook may add a prefix to keys, if every process
// that shares the locks has the same hook. The driver's retries and its client-side cache are
// not used: the provider retries what is safe to retry.
//
// A provider made by [Open] has its own client. That provider is faster when the latency to
// the server is low, and is not affected when the application exhausts its connection pool.
//
// A shared client cannot be made to open a fresh connection. So the provider stays with a former master for as long as
// that serves the client's connections, which ConnMaxLifetime limits, and Options.Failover is refused.
//
// A failover client trusts a single sentinel. In a planned failover it may keep using the
// old master, which still grants locks, for some seconds longer than other clients do, and
// then a lock may have two holders. Check warns of such a client. A provider made by Open
// listens to all sentinels.
//
// # Options of go-redis
//
//   - Hooks: ProcessPipelineHook sees the commands. A pipeline may serve several callers, so its
//     context has none of their values, such as a trace span. SUBSCRIBE goes through no hook. INFO,
//     CONFIG, SCAN and PING to one node of a cluster go through only that node's hooks (OnNewNode). So does
//     the confirmation of Options.ReplicaAcks, with the keys that the cluster's hooks have given to the acquire.
//   - A hook that prefixes keys must change the arguments in place, and its prefix must be fixed:
//     put a tenant into the lock's name. On a cluster the prefix should have no braces, or the
//     provider watches the wrong master for a failover, and with Options.RawNames the names need a
//     hash tag. Options.Namespace is simpler.
//   - Limiter: a request that it refuses is not retried at once, and counts as an unreachable
//     server. A limiter that refuses renewals for a lease ends the holds. After a connection has
//     stopped replying, the provider pings idle connections until one replies, and the limiter
//     counts their timeouts.
//   - The options for credentials, addresses, dialing, TLS and the pool apply, because go-redis
//     makes every connection. The subscription takes one more connection. A client of
//     NewFailoverClient with a StreamingCredentialsProvider is rejected, because go-redis 9.23
//     panics with it.
//   - ReadTimeout, WriteTimeout and ContextTimeoutEnabled apply, and a call also ends after
//     Options.Timeout. So no hold survives replies that take longer than ReadTimeout. An unresponsive connection
//     stays in use until ReadTimeout, or without that and ContextTimeoutEnabled until the system closes it.
//     Such connections can exhaust the pool.
//   - The options for a cluster's hash slots and redirects apply. The provider also reloads the slots
//     while a master does not reply. Since go-redis 9.24, such a reload can wait for that master until ReadTimeout,
//     and the provider learns of a failover that much later than one from Open. With Options.ReplicaAcks a grant
//     takes a second round trip, because a cluster client cannot send WAIT on the connection of the acquire.
//   - ReadOnly, RouteByLatency and RouteRandomly are used only to look up who a holder is. Locks
//     and values are always read and written on the master.
//   - MaxRetries and its backoffs, ClientSideCache, AutoPipelineOptions, ShardPicker,
//     DisableRoutingPolicies and UnstableResp3 are not used.
//   - ReplicaOnly and UseDisconnectedReplicas cannot work: every acquire, and Check, gets the error
//     "read only". A client of NewFailoverClusterClient still uses the master.
//   - A Ring is rejected, because it moves the keys of a failed shard to other shards.
func New(client goredis.UniversalClient, opts *Options) (*Provider, error) {
	p, err := newProvider(client, opts, nil)
	return p, driver.OpError("open", "", err)
}

// newProvider returns a provider on client. failoverCheck notices when the client's address leads to a new master.
// It may be nil, and always is for a client of the program.
func newProvider(client goredis.UniversalClient, opts *Options, failoverCheck *address.Address) (*Provider, error) {
	o, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	if o.Failover != 0 && failoverCheck == nil {
		return nil, errclass.RefuseFailover("each check needs a fresh connection, which the program's own client cannot guarantee",
			"use Open with the client's URL")
	}

	config := o.config()
	config.Latency = opts.newLatency(o.Lease) // opts, unlike o, shows whether the user has set a timeout.
	if failoverCheck != nil {
		config.Failover = failoverCheck.Failover
		config.Follows = true
	}
	backend, err := server.New(unwrapClient(client), config)
	if err != nil {
		return nil, err
	}
	engine, err := o.startEngine(backend, config.Latency, failoverCheck)
	if err != nil {
		return nil, err
	}

	// The engine closes a provider whose Ref has been garbage collected, so the function for that must not reach
	// the Ref.
	p := &Provider{engine: engine, server: backend, failover: config.Failover}
	withoutRef := *p
	p.ref = engine.NewRef(p, withoutRef.Close)
	return p, nil
}

// startEngine makes the engine for a backend, and connects the two with each other and with failoverCheck, which
// may be nil.
func (o *Options) startEngine(
	backend *server.Provider, latency *driver.Latency, failoverCheck *address.Address,
) (*driver.Engine, error) {
	config := o.engineConfig("redis", backend, latency)
	if failoverCheck != nil {
		failoverCheck.Provider = backend
		config.Follower = failoverCheck
		config.Failover = failoverCheck.Failover
	}
	config.BoundsItself = backend.Servers.Bounded // Such calls end soon, whatever the server does.
	// Undoing an abandoned acquire gets a lease, and enough time to cancel a call without a reply twice: at once,
	// and again when that call has timed out.
	config.GiveBackTimeout = max(10*time.Second, o.Lease, 3*o.Timeout)
	engine, err := driver.New(config)
	if err != nil {
		return nil, err
	}
	backend.Start(engine)
	return engine, nil
}

// NewLock implements core.LockProvider.
func (p *Provider) NewLock(name string) core.Lock {
	return p.ref.NewLock(name, p.server.Lock(name))
}

// NewRWLock implements core.RWLockProvider.
func (p *Provider) NewRWLock(name string) core.RWLock {
	return p.ref.NewRWLock(name, p.server.Claimer(core.KindRWLock, name, 'r', 0), p.server.Claimer(core.KindRWLock, name, 'w', 0))
}

// NewSemaphore implements core.SemaphoreProvider.
func (p *Provider) NewSemaphore(name string, limit int) core.Semaphore {
	return p.ref.NewSemaphore(name, limit, p.server.Claimer(core.KindSemaphore, name, 'r', limit))
}

// Close implements io.Closer. It closes the client if [Open] made it.
//
// Close waits for every call that is in flight and leaves no goroutine behind, provided that
// the driver times out on an unresponsive server: its ReadTimeout and WriteTimeout must not
// be longer than Timeout, nor Timeout longer than ReleaseTimeout. The defaults meet these
// conditions. With a client that has no timeouts, a call to an unresponsive server returns
// only when its connection closes. Close then waits up to ReleaseTimeout for its releases
// and as long again for such calls, and leaves their goroutines behind; each goroutine exits
// when the driver returns from its call.
func (p *Provider) Close() error {
	err := p.engine.Close()
	p.server.Close()
	return err
}

// Inspect implements core.Inspector. It reports at most the first 1000 holders and the first
// 1000 waiters of an object.
func (p *Provider) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	defer runtime.KeepAlive(p)
	all, err := p.server.Inspector().Inspect(ctx, name)
	return all, driver.OpError("inspect", name, err)
}

// List implements core.Inspector. It scans all keys of the database, a few at a time,
// so it is slow if there are many. If a name is too long to be part of a key, List
// reports only its beginning.
func (p *Provider) List(ctx context.Context, prefix string) ([]core.Status, error) {
	defer runtime.KeepAlive(p)
	all, err := p.server.Inspector().List(ctx, prefix)
	return all, driver.OpError("list", prefix, err)
}

// Break implements core.Breaker. The server notifies the provider of each holder at
// once. A provider without a subscription learns of the loss at its next renewal.
func (p *Provider) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	defer runtime.KeepAlive(p)
	ended, err := p.server.Inspector().Break(ctx, kind, name)
	return ended, driver.OpError("break", name, err)
}

// BreakHolds implements core.HoldBreaker. Like Inspect, it finds only the first 1000 holds
// of an object.
func (p *Provider) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	defer runtime.KeepAlive(p)
	ended, err := p.server.Inspector().BreakHolds(ctx, kind, name, shown)
	return ended, driver.OpError("break", name, err)
}

// Sweep removes the keys that dead holders have left on a server that evicts, and returns their number. All
// other keys expire. Sweep scans the whole database; providers also do that by themselves, a part at a time.
func (p *Provider) Sweep(ctx context.Context) (removed int, err error) {
	defer runtime.KeepAlive(p)
	if err := p.engine.Usable(ctx); err != nil {
		return 0, driver.OpError("sweep", "", err)
	}
	removed, err = p.server.Sweep(ctx)
	return removed, driver.OpError("sweep", "", err)
}

// Check implements core.Checker. It reads the version and the eviction policy of the
// deployment, checks that a cluster is used through a cluster client and that notifications
// arrive, and acquires and releases a lock. The report's facts are the "version", the "mode"
// ("standalone", "sentinel" or "cluster"), the number of "servers" that grant locks, how
// "waiters" learn of their turn, the effect of a server "crash", whether "jobs" and values survive
// a restart, and the "eviction" policy if the server may evict. Check fails if the server grants no lock now.
//
// Without the permission for INFO, the version and the eviction policy stay unknown, and a
// warning says so, as it does if INFO omits the policy. How often a server with an append-only file writes to the disk can be
// known only with the permission for CONFIG GET, which [ACL] does not grant.
//
// If [Open] made the provider for a Sentinel deployment, Check queries each sentinel and
// warns if one is down, disagrees with the others or denies a permission. The fact "failover" says
// whether a failover can give two holders. On a cluster with replicas it says how long replacing a master takes, and Check warns if
// the lease is too short for that; this needs CONFIG GET. If Sentinel watches a server that the provider reaches
// by a plain address, the report has advice. With Options.Failover, "grants" says that the first acquire will begin a pause.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	defer runtime.KeepAlive(p)
	r, err := server.Check(ctx, p.server)
	return r, driver.OpError("check", "", err)
}

// Package server implements locks on one deployment: a server, a master and its replicas, or a
// cluster.
//
// An acquire begins at a Claimer, which makes an Attempt and sends it as one call of a script. If
// the object is free, the AcquireReply makes a Hold. Otherwise a Waiter waits in one of the
// waitQueues of the Provider, until a message to the subscriber, or a poll of the queue, brings a
// Grant.
package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// An Engine is what a provider needs of a driver.Engine. All servers of a RedLock share
// one.
type Engine interface {
	Context() context.Context
	UntilClosed(ctx context.Context) (context.Context, context.CancelFunc)
	GiveBack(undo func(ctx context.Context) error)
	Observe(ctx context.Context, ev core.Event)
	Replied()
}

// A Config is the options of a redis.Provider that matter to its locks, and its identity.
// Nothing has a default.
type Config struct {
	Namespace      string
	HashTag        func(name string) string // or nil
	RawNames       bool
	Lease          time.Duration
	Claim          time.Duration
	WaitLease      time.Duration
	TokenRetention time.Duration
	MaxLease       time.Duration // the longest lease of core.WithTerms and core.HoldFor
	ReplicaAcks    int
	ReplicaTimeout time.Duration
	Quarantine     bool
	AllowEviction  bool
	Timeout        time.Duration
	ReleaseTimeout time.Duration
	Latency        *driver.Latency // lengthens both timeouts while replies are slow; nil if the user has set one
	Owner          core.Owner

	ProviderID string    // identifies the provider to all others; see script.NewProviderID
	Votes      bool      // the server is one of a RedLock, and its locks are votes
	Explain    Explainer // makes the errors

	Failover *driver.Failover // of the engine, or nil
	Follows  bool             // the engine has a driver.Follower
}

// MaxDuration keeps every time that a script computes far below the 2^53 up to which
// its numbers are exact.
const MaxDuration = 20 * 365 * 24 * time.Hour

// A Provider implements redis.Provider: the locks, reader-writer locks and semaphores of one
// process in one Redis deployment, which is a server, a master watched by Sentinel, or a cluster.
// A RedLock has one for each of its servers.
type Provider struct {
	Servers   *wire.Deployment
	Constants script.Constants

	opts    Config
	explain Explainer
	space   script.Keyspace
	id      string // names this provider to all others; random
	engine  Engine

	own    io.Closer       // to be closed with the provider, or nil
	recent *recentReleases // of a master that sentinels may replace, or nil

	lock, shared *script.ScriptSet
	slots        *script.ScriptSet // of semaphores, if they have their own scripts
	customLease  func() *customLeaseScripts
	keepTokens   func() *wire.Script // see Provider.tokenCall

	seq          atomic.Uint64
	renewSingly  atomic.Bool // each renewal needs a script of its own
	holds        holdRegistry
	lateRequests lateRequests
	queues       waitQueues
	subscriber   subscriber
	owners       ownerDirectory
	settings     settingsCache
	exports      exportSweeper
	longLeases   longLeases
	fixedTimes   longLeases // those of core.HoldFor, whose many names would push the others out

	// background counts the work that is neither a call nor a hold of the engine: polls, and
	// cancellations of grants that nobody waits for and of late requests.
	background driver.Tasks
}

// New returns a provider for the deployment that client connects to. It does no I/O. Errors match
// core.ErrInvalid. Start must be called before anything else.
func New(client goredis.UniversalClient, cfg Config) (*Provider, error) {
	p := &Provider{opts: cfg, explain: cfg.Explain, space: script.Keyspace{Namespace: cfg.Namespace, HashTag: cfg.HashTag, Raw: cfg.RawNames}, id: cfg.ProviderID}
	_, clustered := client.(*goredis.ClusterClient)
	d := script.Constants{
		Lease: cfg.Lease.Milliseconds(), Claim: cfg.Claim.Milliseconds(), Wait: cfg.WaitLease.Milliseconds(),
		Retention: cfg.TokenRetention.Milliseconds(), Channel: p.channel(""), TrustNumSub: !clustered, RawNames: cfg.RawNames,
	}
	if cfg.Quarantine {
		d.Quarantine = d.Lease
	}
	p.Constants, p.lock, p.shared = d, d.ScriptSet("lock"), d.ScriptSet("shared")
	if cfg.Votes {
		p.lock.Acquire, p.shared.Acquire = d.Script("redlock_lock_acquire"), d.Script("redlock_shared_acquire")
		p.slots = d.ScriptSet("redlock_slot")
	}
	p.customLease = sync.OnceValue(func() *customLeaseScripts {
		return &customLeaseScripts{
			acquire:    map[*script.ScriptSet]*wire.Script{p.lock: d.AnyLease("lock_acquire"), p.shared: d.AnyLease("shared_acquire")},
			extend:     map[*script.ScriptSet]*wire.Script{p.lock: d.AnyLease("lock_extend"), p.shared: d.AnyLease("shared_extend")},
			importHold: d.AnyLease("lock_import"),

			extendState: script.Constants{}.Unguarded("lock_extend"),
			extendGuard: script.Constants{}.Unguarded("guard_extend"),
		}
	})
	p.keepTokens = sync.OnceValue(func() *wire.Script { return d.Unguarded("lock_keep_tokens") })
	var err error
	if p.Servers, err = wire.NewDeployment(client, wire.Config{
		Timeout: cfg.Timeout, ReleaseTimeout: cfg.ReleaseTimeout, Latency: cfg.Latency, Lease: cfg.Lease,
		Replicas: cfg.ReplicaAcks, ReplicaTimeout: cfg.ReplicaTimeout,
		Merger: script.Merger{Script: p.lock.Merged}, Adapter: &p.settings, OnLateRequest: p.lateRequests.add,
	}); err != nil {
		return nil, err
	}
	p.holds.holds, p.holds.exported = make(map[uint64]*Hold), make(map[uint64]bool)
	p.lateRequests.p, p.lateRequests.attempts = p, make(map[string]*lateAttempt)
	p.settings.p, p.settings.servers = p, make(map[any]*serverSettings)
	p.queues = waitQueues{p: p, waiters: make(map[uint64]*Waiter), byState: make(map[string]*waitQueue)}
	p.owners = ownerDirectory{p: p, cache: make(map[string]cachedOwner)}
	p.exports = exportSweeper{p: p, wake: make(chan struct{}, 1)}
	ctx, quit := context.WithCancel(context.Background())
	p.subscriber = subscriber{p: p, ctx: ctx, quit: quit, done: make(chan struct{}), resume: make(chan struct{}, 1)}
	return p, nil
}

// Start gives the provider its engine.
func (p *Provider) Start(e Engine) { p.engine = e }

// OwnClient says that the client belongs to the provider, and not to the user. Close then closes
// c after everything else. OwnClient must be called before the first request.
func (p *Provider) OwnClient(c io.Closer) { p.own, p.Servers.OwnsClient = c, true }

// untilClosed returns a context that also ends when Close begins. The engine leaves that to a
// provider whose calls are bounded.
func (p *Provider) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	if p.Servers.Bounded {
		return p.engine.UntilClosed(ctx)
	}
	return ctx, func() {}
}

// channel returns the channel of one provider.
func (p *Provider) channel(inst string) string { return p.opts.Namespace + ":n:" + inst }

// Lock returns the claimer of a Lock, which has a value.
func (p *Provider) Lock(name string) driver.Claimer {
	return lockClaimer{p.Claimer(core.KindLock, name, 'w', 1)}
}

// Claimer returns the claimer of an object in one mode: 'w' exclusive, or 'r' shared.
func (p *Provider) Claimer(kind core.Kind, name string, mode byte, limit int) *Claimer {
	c := &Claimer{p: p, kind: kind, name: name, mode: mode, limit: limit, leaseScripts: leaseScripts{ScriptSet: p.shared, lease: p.opts.Lease}}
	switch {
	case kind == core.KindLock, kind == script.KindGate:
		c.ScriptSet = p.lock
	case kind == core.KindSemaphore && p.slots != nil:
		c.ScriptSet = p.slots
	}
	c.Keys = p.space.Keys(kind, name)
	c.Acquire, c.Extend = c.ScriptSet.Acquire, c.ScriptSet.Extend
	return c
}

// claimers returns claimers for every mode in which an object can be held.
func (p *Provider) claimers(kind core.Kind, name string) []*Claimer {
	if kind == core.KindRWLock {
		return []*Claimer{p.Claimer(kind, name, 'r', 0), p.Claimer(kind, name, 'w', 0)}
	}
	mode := byte('r')
	if kind == core.KindLock || kind == script.KindGate {
		mode = 'w'
	}
	return []*Claimer{p.Claimer(kind, name, mode, 1)}
}

// Object returns a claimer for inspecting an object or breaking its holds. Its mode does not
// matter.
func (p *Provider) Object(kind core.Kind, name string) *Claimer { return p.claimers(kind, name)[0] }

// Inspector returns the provider's inspector.
func (p *Provider) Inspector() Inspector { return Inspector{p} }

// CheckConnection checks that the server replies, and that it is of the kind that the client
// expects.
//
// A client for one server works with a node of a cluster only if that node serves all slots. A
// node refuses the keys of other slots, so the check reads keys of many slots in one pipeline.
func (p *Provider) CheckConnection(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, p.opts.Timeout)
	defer cancel()
	keys := 1
	if !p.Servers.Clustered() {
		keys = 32
	}
	var calls []*wire.Call
	for range keys {
		key := p.opts.Namespace + ":i:" + script.NewProviderID()
		calls = append(calls, p.Servers.Plain(key, "get", key))
	}
	var info *wire.Call
	if p.Servers.Clustered() {
		p.Servers.Send(calls...)
	} else {
		info = p.settings.refreshBehind(calls)
	}
	for _, c := range calls {
		err := c.Wait(ctx)
		switch {
		case err == nil || errors.Is(err, goredis.Nil):
		case wire.IsContextError(ctx, err):
			return p.explain.Diagnose(fmt.Errorf("no reply: %w", err))
		default:
			return p.explain.Diagnose(err)
		}
	}
	if info != nil {
		_ = info.Wait(ctx) // The first acquire need not wait for it, and asks again after an error.
	}
	return nil
}

// CheckName returns the name of a lock for checks. Its key is in the namespace, also with raw names.
func (p *Provider) CheckName(name string) string {
	if !p.space.Raw {
		return name
	}
	return script.Keyspace{Namespace: p.opts.Namespace}.Keys(core.KindLock, name)[script.StateKey]
}

// Listen starts to listen to messages, and does not wait for that.
func (p *Provider) Listen() { p.subscriber.start() }

// ListenForHolds starts to listen if some hold lasts.
func (p *Provider) ListenForHolds() { p.subscriber.startIfHeld() }

// Owner returns the owner of another provider, or an empty one if it is not known.
func (p *Provider) Owner(ctx context.Context, inst string) core.Owner {
	return p.owners.lookup(ctx, inst)
}

// SendAcquire sends an acquire, once the settings of its server are known. If that is due, the call
// that publishes our owner goes ahead of it, so that a process that finds the lock held can look
// the owner up.
func (p *Provider) SendAcquire(c *wire.Call) {
	p.settings.noteAcquire()
	if p.settings.deferUnknown(c) {
		return
	}
	if entry := p.owners.publishCall(); entry != nil {
		p.Servers.Send(entry, c)
	} else {
		p.Servers.Do(c)
	}
}

// verifyHolds asks the server for all holds at once. It is called when a connection was lost
// and there is a new one: the server may have restarted, and have forgotten some.
func (p *Provider) verifyHolds() {
	claims := p.holds.all()
	if len(claims) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(p.engine.Context(), p.Servers.CallTimeout())
	defer cancel()
	for i, err := range p.Renew(ctx, claims) {
		if errors.Is(err, core.ErrLost) {
			claims[i].(*Hold).markLost(err)
		}
	}
}

// TrackReleases makes the provider remember its releases, for MasterChanged. It must be called
// before anything is acquired.
func (p *Provider) TrackReleases() { p.recent = &recentReleases{p: p} }

// MasterChanged repairs what the former master may not have replicated, after sentinels have
// promoted a replica.
func (p *Provider) MasterChanged() {
	p.background.Go(p.verifyHolds)
	p.background.Go(p.recent.resend)
}

// Close stops the provider's background work, and closes its own client. The engine must have
// been closed before. See redis.Provider.Close for how long that may take.
func (p *Provider) Close() {
	p.queues.close()
	if first := p.background.Close(); !first {
		return
	}
	var listening sync.WaitGroup // With a silent server, ending the subscription may take as long as the rest.
	listening.Go(func() { WaitFor(p.subscriber.close, p.Servers.DriverTimesOut(), p.opts.ReleaseTimeout) })
	if !p.Servers.Unresponsive() {
		p.owners.withdraw()
	}
	closeClient := sync.OnceFunc(func() {
		if p.own != nil {
			_ = p.own.Close()
		}
	})
	WaitFor(func() { p.Servers.Close(closeClient) }, p.Servers.DriverTimesOut(), p.opts.ReleaseTimeout)
	listening.Wait()
	closeClient()
}

// SkipCleanup makes Close send nothing, because the server is down.
func (p *Provider) SkipCleanup() { p.owners.skipWithdraw() }

// WaitFor calls wait, and returns when wait does. Unless wait is known to end,
// WaitFor returns after limit at the latest.
func WaitFor(wait func(), ends bool, limit time.Duration) {
	if ends {
		wait()
		return
	}
	over := make(chan struct{})
	go func() {
		wait()
		close(over)
	}()
	select {
	case <-over:
	case <-time.After(limit):
	}
}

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

	ownClient      io.Closer       // to be closed with the provider, or nil
	recentReleases *recentReleases // of a master that sentinels may replace, or nil

	lockScripts        *script.ScriptSet // for locks, and the gates of semaphores
	sharedScripts      *script.ScriptSet // for reader-writer locks and semaphores
	permitScripts      *script.ScriptSet // for the semaphores of a RedLock; otherwise nil
	customLeaseScripts func() *customLeaseScripts
	keepTokensScript   func() *wire.Script // extends the TTL of the fencing tokens of long holds

	seq          atomic.Uint64 // the number of the last attempt
	renewSingly  atomic.Bool   // each renewal needs a script of its own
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
	p := &Provider{
		opts:    cfg,
		explain: cfg.Explain,
		space:   script.Keyspace{Namespace: cfg.Namespace, HashTag: cfg.HashTag, Raw: cfg.RawNames},
		id:      cfg.ProviderID,
	}
	p.Constants = p.scriptConstants(client)
	p.assembleScripts(p.Constants)

	servers, err := wire.NewDeployment(client, wire.Config{
		Timeout:        cfg.Timeout,
		ReleaseTimeout: cfg.ReleaseTimeout,
		Latency:        cfg.Latency,
		Lease:          cfg.Lease,
		Replicas:       cfg.ReplicaAcks,
		ReplicaTimeout: cfg.ReplicaTimeout,
		Merger:         script.Merger{Script: p.lockScripts.Merged},
		Adapter:        &p.settings,
		OnLateRequest:  p.lateRequests.add,
	})
	if err != nil {
		return nil, err
	}
	p.Servers = servers

	p.holds = holdRegistry{holds: make(map[uint64]*Hold), exported: make(map[uint64]bool)}
	p.lateRequests = lateRequests{provider: p, attempts: make(map[string]*lateAttempt)}
	p.settings = settingsCache{provider: p, servers: make(map[any]*serverSettings)}
	p.queues = waitQueues{provider: p, waiters: make(map[uint64]*Waiter), byState: make(map[string]*waitQueue)}
	p.owners = ownerDirectory{provider: p, cache: make(map[string]cachedOwner)}
	p.exports = exportSweeper{provider: p, wake: make(chan struct{}, 1)}
	ctx, quit := context.WithCancel(context.Background())
	p.subscriber = subscriber{provider: p, ctx: ctx, quit: quit, done: make(chan struct{}), resume: make(chan struct{}, 1)}
	return p, nil
}

// scriptConstants returns the options that are compiled into the provider's Lua scripts.
func (p *Provider) scriptConstants(client goredis.UniversalClient) script.Constants {
	_, clustered := client.(*goredis.ClusterClient)
	constants := script.Constants{
		Lease:       p.opts.Lease.Milliseconds(),
		Claim:       p.opts.Claim.Milliseconds(),
		Wait:        p.opts.WaitLease.Milliseconds(),
		Retention:   p.opts.TokenRetention.Milliseconds(),
		Channel:     p.channel(""), // A script appends the ID of the provider that it notifies.
		TrustNumSub: !clustered,    // PUBSUB NUMSUB counts only the subscribers of one node.
		RawNames:    p.opts.RawNames,
	}
	if p.opts.Quarantine {
		constants.Quarantine = constants.Lease
	}
	return constants
}

// assembleScripts builds the provider's Lua scripts. Those that few programs need are built on first use.
func (p *Provider) assembleScripts(constants script.Constants) {
	p.lockScripts = constants.ScriptSet("lock")
	p.sharedScripts = constants.ScriptSet("shared")
	if p.opts.Votes { // The server is one of a RedLock.
		p.lockScripts.Acquire = constants.Script("redlock_lock_acquire")
		p.sharedScripts.Acquire = constants.Script("redlock_shared_acquire")
		p.permitScripts = constants.ScriptSet("redlock_permit")
	}
	p.customLeaseScripts = sync.OnceValue(func() *customLeaseScripts {
		return &customLeaseScripts{
			acquire: map[*script.ScriptSet]*wire.Script{
				p.lockScripts:   constants.AnyLease("lock_acquire"),
				p.sharedScripts: constants.AnyLease("shared_acquire"),
			},
			extend: map[*script.ScriptSet]*wire.Script{
				p.lockScripts:   constants.AnyLease("lock_extend"),
				p.sharedScripts: constants.AnyLease("shared_extend"),
			},
			importHold: constants.AnyLease("lock_import"),

			// With zero constants, these two also take the lease as an argument.
			extendState: script.Constants{}.Unguarded("lock_extend"),
			extendGuard: script.Constants{}.Unguarded("guard_extend"),
		}
	})
	p.keepTokensScript = sync.OnceValue(func() *wire.Script { return constants.Unguarded("lock_keep_tokens") })
}

// Start gives the provider its engine.
func (p *Provider) Start(e Engine) { p.engine = e }

// OwnClient says that the client belongs to the provider, and not to the user. Close then closes
// c after everything else. OwnClient must be called before the first request.
func (p *Provider) OwnClient(c io.Closer) {
	p.ownClient = c
	p.Servers.OwnClient()
}

// untilClosed returns a context that also ends when Close begins. The engine leaves that to a
// provider whose calls are bounded.
func (p *Provider) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	if p.Servers.Bounded {
		return p.engine.UntilClosed(ctx)
	}
	return ctx, func() {}
}

// channel returns the channel of one provider.
func (p *Provider) channel(providerID string) string { return p.opts.Namespace + ":n:" + providerID }

// Lock returns the claimer of a Lock, which has a value.
func (p *Provider) Lock(name string) driver.Claimer {
	return lockClaimer{p.Claimer(core.KindLock, name, 'w', 1)}
}

// Claimer returns the claimer of an object in one mode: 'w' exclusive, or 'r' shared.
func (p *Provider) Claimer(kind core.Kind, name string, mode byte, limit int) *Claimer {
	scripts := p.scriptsFor(kind)
	return &Claimer{
		provider:  p,
		kind:      kind,
		name:      name,
		Keys:      p.space.Keys(kind, name),
		mode:      mode,
		limit:     limit,
		ScriptSet: scripts,
		lease:     p.opts.Lease,
		Acquire:   scripts.Acquire,
		Extend:    scripts.Extend,
	}
}

// scriptsFor returns the scripts that operate on objects of a kind.
func (p *Provider) scriptsFor(kind core.Kind) *script.ScriptSet {
	switch {
	case kind == core.KindLock, kind == script.KindGate:
		return p.lockScripts
	case kind == core.KindSemaphore && p.permitScripts != nil:
		return p.permitScripts
	default:
		return p.sharedScripts
	}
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

// CheckConnection checks that the server replies, and that it is of the kind that the client expects.
func (p *Provider) CheckConnection(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, p.opts.Timeout)
	defer cancel()
	if p.Servers.Clustered() {
		gets := p.randomGets(1)
		p.Servers.Send(gets...)
		return p.awaitGets(ctx, gets)
	}

	// A client for one server works with a node of a cluster only if that node serves all hash slots. A node refuses
	// the keys of other slots, so read keys of many slots. The same pipeline asks for the server's settings.
	gets := p.randomGets(32)
	info := p.settings.refreshBehind(gets)
	if err := p.awaitGets(ctx, gets); err != nil {
		return err
	}
	if info != nil {
		_ = info.Wait(ctx) // This saves the first acquire the wait. After an error, that acquire asks again.
	}
	return nil
}

// randomGets returns n calls of GET for random keys in the namespace.
func (p *Provider) randomGets(n int) (gets []*wire.Call) {
	for range n {
		key := p.opts.Namespace + ":i:" + script.NewProviderID()
		gets = append(gets, p.Servers.Plain(key, "get", key))
	}
	return gets
}

// awaitGets waits for calls of GET, and explains the first error. A missing key is no error.
func (p *Provider) awaitGets(ctx context.Context, gets []*wire.Call) error {
	for _, get := range gets {
		err := get.Wait(ctx)
		if err == nil || errors.Is(err, goredis.Nil) {
			continue
		}
		if wire.IsContextError(ctx, err) {
			err = fmt.Errorf("no reply: %w", err)
		}
		return p.explain.Diagnose(err)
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
func (p *Provider) Owner(ctx context.Context, providerID string) core.Owner {
	return p.owners.lookup(ctx, providerID)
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
func (p *Provider) TrackReleases() { p.recentReleases = &recentReleases{provider: p} }

// MasterChanged repairs what the former master may not have replicated, after sentinels have
// promoted a replica.
func (p *Provider) MasterChanged() {
	p.background.Go(p.verifyHolds)
	p.background.Go(p.recentReleases.resend)
}

// Close stops the provider's background work, and closes its own client. The engine must have
// been closed before. See redis.Provider.Close for how long that may take.
func (p *Provider) Close() {
	p.queues.close()
	if first := p.background.Close(); !first {
		return
	}

	// With a silent server, ending the subscription may take as long as all the rest, so both run in parallel.
	var unsubscribing sync.WaitGroup
	unsubscribing.Go(func() { p.runBounded(p.subscriber.close) })

	if !p.Servers.Unresponsive() {
		p.owners.withdraw()
	}
	closeOwnClient := sync.OnceFunc(func() {
		if p.ownClient != nil {
			_ = p.ownClient.Close()
		}
	})
	// Servers.Close closes the client halfway, which interrupts the requests that still hang.
	p.runBounded(func() { p.Servers.Close(closeOwnClient) })
	unsubscribing.Wait()
	closeOwnClient() // in case Servers.Close has timed out before it got that far
}

// runBounded runs a step of Close that may block in go-redis. Unless the client's own timeouts end the step, it is
// left behind after ReleaseTimeout.
func (p *Provider) runBounded(step func()) {
	WaitFor(step, p.Servers.DriverTimesOut(), p.opts.ReleaseTimeout)
}

// SkipCleanup makes Close send nothing, because the server is down.
func (p *Provider) SkipCleanup() { p.owners.skipWithdraw() }

// WaitFor calls wait, and returns when wait does. Unless wait is known to end by itself, WaitFor returns after
// limit at the latest, and leaves wait running in a goroutine.
func WaitFor(wait func(), endsByItself bool, limit time.Duration) {
	if endsByItself {
		wait()
		return
	}
	done := make(chan struct{})
	go func() {
		wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(limit):
	}
}

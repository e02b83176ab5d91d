package record

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/option"
)

// A backend is the state of a [Provider]. Goroutines refer only to the backend; see driver.Ref.
type backend struct {
	inspector
	sweeper

	store        Store
	opts         Options
	metering     metering
	engine       *driver.Engine
	requests     requestGroup
	clock        storeClock
	cache        recordCache
	queues       changeQueues
	limiter      limiter
	waiters      localWaiters
	watches      watchSet
	polls        pollSet
	restartGrace restartGrace

	closeStore atomic.Pointer[func()] // see CloseWhenCollected

	swapsReturnTime atomic.Bool // the reply to the last swap had the store's time
	reserveReported atomic.Bool // the observer knows that the store cannot reserve a connection
	warned          atomic.Bool // a warning of the store has been reported
}

// newBackend returns the state of a provider with complete options.
func newBackend(store Store, o Options) (p *backend, err error) {
	p = &backend{store: store, opts: o, metering: meteringOf(store, o)}
	p.engine, err = driver.New(p.engineConfig())
	if err != nil {
		return nil, err
	}
	p.requests.ctx, p.requests.cancel = context.WithCancel(context.Background()) //nolint:fatcontext // It runs once.
	p.requests.work = make(chan func())
	p.allowLease(o.Lease)
	p.cache = recordCache{limit: maxCached, records: make(map[string]cachedRecord)}
	p.queues = changeQueues{p: p, stuckAfter: min(time.Second, o.Lease/5), byKey: make(map[string]*changeQueue)}
	p.polls = pollSet{p: p, planned: make(map[*plannedPoll]bool)}
	p.watches = watchSet{p: p, limit: maxWatches, byKey: make(map[string]*watch)}
	p.configureClock()
	p.configurePool()
	p.inspector.p = p
	p.sweeper.p = p
	p.restartGrace.p = p
	p.restartGrace.store, _ = store.(Forgetful)
	return p, nil
}

// engineConfig returns the configuration of the engine, from the options and the abilities of the store.
func (p *backend) engineConfig() driver.Config {
	follower, failover := addressOf(p.store)
	_, inexact := p.store.(InexactClock)
	return option.Merge(driver.Config{
		Renewer:     renewer{p},
		ServerQueue: p.opts.FIFO,
		Latency:     &p.requests.latency,
		Follower:    follower,
		Failover:    failover,

		WatchedLeases:  inexact,
		WriteInterval:  p.metering.interval,
		ReleaseTimeout: p.metering.releaseTimeout(p.opts.Lease),
	}, &p.opts)
}

// configureClock notes by how much the store's clock may be wrong, if it is an [InexactClock].
func (p *backend) configureClock() {
	store, ok := p.store.(InexactClock)
	if !ok {
		return
	}
	resolution, skew := store.ClockError()
	p.clock.inexact = true
	p.clock.metered = p.metering.enabled
	p.clock.resolution = resolution
	p.clock.skew = cmp.Or(p.opts.ClockSkew, skew)
	// All processes must put a first token equally far ahead of the time, whatever skew their users have chosen.
	p.clock.tokenLead = skew
	if adjustable, ok := store.(AdjustableSkew); ok {
		p.clock.tokenLead = adjustable.DefaultSkew()
	}
}

// configurePool lets the number of requests in flight follow the store's connections, if it is a [Pool].
func (p *backend) configurePool() {
	p.limiter.pool, _ = p.store.(Pool)
	p.requests.pool = p.limiter.pool
	if pool, ok := p.store.(ElasticPool); ok && pool.UsualConns() > 0 {
		p.limiter.elastic.least = func() int { return p.leastInFlight(pool.UsualConns()) }
	}
}

// canLockRecords reports whether the store can lock a record against other swaps.
func (p *backend) canLockRecords() bool {
	_, ok := p.store.(Locker)
	return ok
}

// allowLease adapts the limits that follow from the leases in use.
func (p *backend) allowLease(lease time.Duration) {
	p.clock.allowLease(lease)
	p.requests.latency.AllowLease(lease)
}

func (p *backend) close() error {
	defer p.requests.close()
	defer p.watches.close()
	return p.engine.Close()
}

// closeDropped closes a provider that the program has dropped.
func (p *backend) closeDropped() error {
	err := p.close()
	if closeStore := p.closeStore.Load(); closeStore != nil {
		(*closeStore)()
	}
	return err
}

// isSlow reports whether replies take so long that a renewal has time for only a few of them.
func (p *backend) isSlow() bool {
	return p.requests.replyTime.get() > p.opts.Lease/15
}

// exhausted returns an error if other code of the program has all connections to the store.
func (p *backend) exhausted() error {
	if pool, ok := p.store.(SharedPool); ok {
		return unavailable(pool.Exhausted())
	}
	return nil
}

// read reads a record from the store, and samples the store's clock.
func (p *backend) read(ctx context.Context, key string) (Record, error) {
	return request(ctx, &p.requests, func(ctx context.Context) (Record, error) {
		sent := time.Now()
		r, err := p.store.Read(ctx, key)
		if err == nil && r.Now.IsZero() {
			err = errors.New("the store returns no time")
		}
		if err == nil {
			p.clock.addSample(r.Now, sent, time.Now())
			p.reportWarning(ctx)
		}
		return r, err
	})
}

// reportWarning reports the warning of a [Warner], once.
func (p *backend) reportWarning(ctx context.Context) {
	if store, ok := p.store.(Warner); ok {
		if err := store.Warning(); err != nil {
			p.warnOnce(ctx, err)
		}
	}
}

// warnOnce reports the first warning of the store.
func (p *backend) warnOnce(ctx context.Context, err error) {
	if !p.warned.Swap(true) {
		p.engine.Warn(ctx, err)
	}
}

// loadState decodes a record that the store has returned, and starts the local timers that it needs.
func (p *backend) loadState(key string, r Record) (*state, error) {
	s, err := decode(r)
	if err != nil {
		return nil, unavailable(err)
	}
	s.importHolder(r.Holder, p.opts.Lease)
	if p.clock.inexact {
		s.importTimers(r.Timers)
		p.cache.observe(key, s)
	} else if s.hasExternalHolder() { // Only an external holder needs a timer.
		p.cache.observe(key, &state{entries: s.entries[:1]})
	}
	return s, nil
}

// startTimers starts the timers for the record that this process has last written or read. Otherwise they would start
// only at its next use. A cached record has been stored, so its leases have begun.
func (p *backend) startTimers(key string) {
	if p.clock.inexact {
		_, _ = p.loadState(key, p.cache.get(key).Record) // The next use reports a damaged record.
	}
}

const (
	maxKey    = 208                      // length of the longest key: a letter, and 207 bytes derived from the name
	keyPrefix = maxKey - 1 - sha256.Size // how many bytes of a long name its key contains
)

// keyOf returns the key of an object. It begins with the first letter of the kind. A long name
// is truncated and followed by its hash; then the letter is a capital, and the record stores the
// whole name.
func keyOf(kind core.Kind, name string) (key, longName string) {
	if len(name) < maxKey {
		return string(kind[:1]) + name, ""
	}
	sum := sha256.Sum256([]byte(name))
	return string(kind[0]-'a'+'A') + name[:keyPrefix] + string(sum[:]), name
}

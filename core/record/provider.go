package record

import (
	"cmp"
	"context"
	"runtime"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/option"
)

// Options change how a provider works. The zero value, and nil, mean the defaults. Processes
// that share locks may use different options.
type Options struct {
	// Lease is how long a hold, or a place in the queue, outlives its process. Holds are
	// renewed after each third of it. A renewal may take as long as the lease lasts. Any other
	// request may take 5 s, and on a store that needs longer up to half of the lease. Default: 15 s, at least 100 ms.
	Lease time.Duration

	// MaxHold limits how long a hold is renewed; see [core.Terms]. Default: 0, no limit.
	MaxHold time.Duration

	// ClockSkew is by how much the clocks of an [InexactClock] may differ. A process that tries only once gets
	// the lock of a dead holder that much later. Other stores have one clock, and ignore it.
	// Default: the skew that the store reports; at most 24 h.
	ClockSkew time.Duration

	// Poll sets how often waiters read the record of an object. The first one pauses for an eighth of
	// the time for which the object has been held, but at least a tenth of Poll and at most
	// ten times Poll. Those behind it pause for longer, up to a quarter of that time or a third of the lease.
	// While a hold is younger than Poll, the pauses are shorter, and follow the store's round trip.
	// With a [Watcher], waiters poll only while the watch is down. Default: 50 ms.
	Poll time.Duration

	// FIFO serves all waiters in order of arrival, whatever process they belong to. Otherwise
	// the waiters of a process queue inside it, and the processes take turns. With it each
	// waiter makes the record longer, by some 30 bytes, which every change writes.
	FIFO bool

	// Retention is how long, at least, the record of an unused object is kept, also if its last
	// holder died. Afterwards fencing tokens still grow, unless the store's clock is set back by
	// more than that. A record with a value ([core.Value]) is never deleted.
	// Default: 24 h, at least one hour.
	Retention time.Duration

	// Backend is the name of the store in events. Default: "record".
	Backend string

	// Owner identifies this process to others; see [core.Owner]. Default: [core.ThisProcess].
	Owner core.Owner

	// Observer receives the events of the provider. Default: none.
	Observer core.Observer
}

func (o *Options) withDefaults() (Options, error) {
	d := *cmp.Or(o, new(Options))
	d.Backend = cmp.Or(d.Backend, "record")
	d.Owner = cmp.Or(d.Owner, core.ThisProcess())
	err := d.fields().Complete()
	return d, err
}

// fields binds the options that a URL can set.
func (o *Options) fields() option.Set {
	skew := option.ClockSkew(&o.ClockSkew).WithDefault(0)
	skew.Min = 0
	retention := option.Retention(&o.Retention)
	retention.Min = max(retention.Min, o.Lease)
	return option.Of(o).With(skew, retention)
}

// A Provider makes locks, reader-writer locks and semaphores over a [Store]. It implements
// [core.Provider], [core.Inspector], [core.Breaker] and [core.Checker].
type Provider struct {
	*backend
	ref           *driver.Ref
	closeOwnStore *func() error // nil unless a [Driver] has made the store; a pointer keeps the struct comparable
}

// New returns a provider; nil options are the defaults. It does no I/O. The error matches
// [core.ErrInvalid] and says which option is not valid.
//
// The store must stay usable until the provider is closed, which does not close the store.
func New(store Store, opts *Options) (*Provider, error) {
	o, err := opts.withDefaults()
	if err != nil {
		return nil, driver.OpError("open", "", err)
	}
	p, err := newProvider(store, o)
	return p, driver.OpError("open", "", err)
}

// newProvider returns a provider with complete options.
func newProvider(store Store, o Options) (*Provider, error) {
	b, err := newBackend(store, o)
	if err != nil {
		return nil, err
	}
	if creator, ok := store.(Creator); ok {
		creator.WarnBy(b.warnOnce)
	}
	p := &Provider{backend: b}
	p.ref = b.engine.NewRef(p, b.closeDropped)
	return p, nil
}

// CloseWhenCollected sets what runs after the garbage collector has closed p; see [core.Provider]. It is for a
// store that nobody else can close. closeStore must not refer to p, and is not called by [Provider.Close].
func CloseWhenCollected(p *Provider, closeStore func()) {
	p.closeStore.Store(&closeStore)
	runtime.KeepAlive(p)
}

// StoreOf returns the store and the complete options of a [Provider], or of a provider that embeds one. For any
// other provider, ok is false. It is for tools, and for tests of a store.
func StoreOf(p core.Provider) (store Store, opts Options, ok bool) {
	inner, ok := p.(interface{ parts() (Store, Options) })
	if ok {
		store, opts = inner.parts()
	}
	return store, opts, ok
}

func (p *Provider) parts() (Store, Options) { return p.store, p.opts }

// Location says where the locks are, for messages. It has no credentials, and is empty unless the store is a [Locator].
func (p *Provider) Location() string {
	if l, ok := p.store.(Locator); ok {
		return l.Location()
	}
	return ""
}

// NewLock returns the lock of that name.
func (p *Provider) NewLock(name string) core.Lock {
	return p.ref.NewLock(name, lockClaimer{newClaimer(p.backend, core.KindLock, name, exclusive)})
}

// NewRWLock returns the reader-writer lock of that name.
func (p *Provider) NewRWLock(name string) core.RWLock {
	reader := newClaimer(p.backend, core.KindRWLock, name, unlimited)
	writer := newClaimer(p.backend, core.KindRWLock, name, exclusive)
	return p.ref.NewRWLock(name, reader, writer)
}

// NewSemaphore returns the semaphore of that name.
func (p *Provider) NewSemaphore(name string, limit int) core.Semaphore {
	return p.ref.NewSemaphore(name, limit, newClaimer(p.backend, core.KindSemaphore, name, uint64(max(limit, 0))))
}

// Close closes the provider; see [core.Provider]. It closes the store only if a [Driver] has made it.
func (p *Provider) Close() error {
	defer runtime.KeepAlive(p)
	err := p.close()
	if p.closeOwnStore == nil {
		return err
	}
	storeErr := (*p.closeOwnStore)()
	if err != nil {
		return err
	}
	return storeErr
}

// Inspect implements [core.Inspector]. It leaves out the kinds that the store denies ([ErrDenied]), unless it
// denies all of them.
func (p *Provider) Inspect(ctx context.Context, name string) (all []core.Status, err error) {
	defer runtime.KeepAlive(p)
	all, err = p.inspectName(ctx, name)
	return all, driver.OpError("inspect", name, err)
}

// List implements [core.Inspector]. If the store is no [Lister], the error matches
// errors.ErrUnsupported.
func (p *Provider) List(ctx context.Context, prefix string) (all []core.Status, err error) {
	defer runtime.KeepAlive(p)
	all, err = p.listPrefix(ctx, prefix)
	return all, driver.OpError("inspect", "", err)
}

// Break implements [core.Breaker]. A live holder notices at its next renewal, after a third of
// its lease.
func (p *Provider) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	defer runtime.KeepAlive(p)
	return p.evict(ctx, kind, name, func(entry) bool { return true })
}

// BreakHolds implements [core.HoldBreaker]. The swap that ends the holds fails if the record
// has changed since they were compared.
func (p *Provider) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	defer runtime.KeepAlive(p)
	return p.breakShown(ctx, kind, name, shown...)
}

// Check implements [core.Checker]: it acquires and releases a lock, compares the store's clock
// with that of this machine, and adds the store's own report, if it is an [Examiner]. The fact
// "clock" says how far the store's clock is ahead or behind.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	defer runtime.KeepAlive(p)
	report, err := p.checkWithRetries(ctx, p)
	return report, driver.OpError("check", "", err)
}

// Sweep deletes the records of objects that nobody has used for Options.Retention, and returns
// their number. The record of a lock that has a value ([core.Value]) stays. The provider also sweeps
// automatically, from time to time. If the store is no [Sweeper], the error matches
// errors.ErrUnsupported.
func (p *Provider) Sweep(ctx context.Context) (int, error) {
	defer runtime.KeepAlive(p)
	n, err := p.sweepNow(ctx, p.opts.Retention)
	return n, driver.OpError("sweep", "", err)
}

// GC is Sweep with another retention. It keeps the records of the last hour, and of the last lease, whatever
// olderThan says: fencing tokens could go back if a record were deleted while a request is in flight.
func (p *Provider) GC(ctx context.Context, olderThan time.Duration) (removed int, err error) {
	defer runtime.KeepAlive(p)
	return p.collect(ctx, olderThan)
}

package record

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// Options change how a provider works. The zero value, and nil, mean the defaults. All
// processes may use different ones.
type Options struct {
	// Lease is how long a hold, or a place in the queue, outlives its process. Holds are
	// renewed after each third of it. Default: 15 s, at least 100 ms.
	Lease time.Duration

	// MaxHold is the longest time for which a hold is renewed: a process that hangs while it
	// holds a lock cannot keep it for longer. 0: no limit.
	MaxHold time.Duration

	// Poll sets how often waiters look at an object. The first one pauses for an eighth of
	// the time for which the object has been held, but at least a tenth of Poll and at most
	// ten times Poll; the second one twice as long, and so on, up to a third of the lease.
	// Default: 50 ms.
	Poll time.Duration

	// FIFO serves all waiters in order of arrival, whatever process they belong to. Otherwise
	// the waiters of a process queue inside it, and the processes take turns. With it each
	// waiter makes the record longer, by some 30 bytes, which every change writes.
	FIFO bool

	// Retention is for how long the record of an object is kept that nobody uses and that has
	// no value ([core.Word]), also if its last holder died. Afterwards fencing tokens still
	// grow, unless the store's clock is set back by more than that.
	// Default: 24 h, at least one hour.
	Retention time.Duration

	// Backend is the name of the store in events. Default: "record".
	Backend string

	// Owner is what others are told about this process as a holder or a waiter. Default:
	// [core.ThisProcess].
	Owner core.Owner

	// Observer receives the events of the provider. Default: none.
	Observer core.Observer
}

func (o *Options) withDefaults() (Options, error) {
	if o == nil {
		o = &Options{}
	}
	d := *o
	d.Lease = cmp.Or(d.Lease, 15*time.Second)
	d.Poll = cmp.Or(d.Poll, 50*time.Millisecond)
	d.Retention = cmp.Or(d.Retention, 24*time.Hour)
	d.Backend = cmp.Or(d.Backend, "record")
	if d.Owner == (core.Owner{}) {
		d.Owner = core.ThisProcess()
	}
	switch {
	case d.Lease > maxLease:
		return d, fmt.Errorf("%w: Lease is %v; it must be at most %v", core.ErrInvalid, d.Lease, maxLease)
	case d.Poll < time.Millisecond:
		return d, fmt.Errorf("%w: Poll is %v; it must be at least 1 ms", core.ErrInvalid, d.Poll)
	case d.Retention < max(time.Hour, d.Lease):
		return d, fmt.Errorf("%w: Retention is %v; it must be at least 1 h, and not less than the lease", core.ErrInvalid, d.Retention)
	}
	return d, nil
}

const maxLease = 24 * time.Hour

// A Provider makes locks, reader-writer locks and semaphores over a [Store]. It implements
// [core.Provider], [core.Inspector], [core.Breaker] and [core.Checker].
type Provider struct {
	store    Store
	opts     Options
	engine   *driver.Engine
	requests *requests
	clock    *clock
	seen     *seen
	lanes    *lanes
	limiter  *limiter
	waiters  waiters
	timed    atomic.Bool // the last swap has told the time
	warned   atomic.Bool // the observer knows that the store cannot reserve a connection
	sweeper  sweeper

	slowCause atomic.Pointer[error] // why renewals have timed out since the last one that succeeded, if known
}

// New returns a provider; nil options are the defaults. It does no I/O. The error matches
// [core.ErrInvalid] and says which option is not valid.
//
// The store must stay usable until the provider is closed, which does not close the store.
func New(store Store, opts *Options) (*Provider, error) {
	o, err := opts.withDefaults()
	if err != nil {
		return nil, &core.Error{Op: "open", Err: err}
	}
	p := &Provider{store: store, opts: o, requests: newRequests(), clock: newClock(o.Lease), seen: newSeen()}
	p.lanes, p.limiter = newLanes(p), newLimiter(store)
	p.engine, err = driver.New(driver.Config{
		Backend:     o.Backend,
		Observer:    o.Observer,
		Lease:       o.Lease,
		MaxHold:     o.MaxHold,
		Renewer:     renewer{p},
		ServerQueue: o.FIFO,
	})
	if err != nil {
		return nil, &core.Error{Op: "open", Err: err}
	}
	return p, nil
}

// NewLock returns the lock of that name.
func (p *Provider) NewLock(name string) core.Lock {
	return p.engine.NewLock(name, locker{p.claimer(core.KindLock, name, exclusive)})
}

// NewRWLock returns the reader-writer lock of that name.
func (p *Provider) NewRWLock(name string) core.RWLock {
	return p.engine.NewRWLock(name,
		p.claimer(core.KindRWLock, name, unlimited),
		p.claimer(core.KindRWLock, name, exclusive))
}

// NewSemaphore returns the semaphore of that name.
func (p *Provider) NewSemaphore(name string, limit int) core.Semaphore {
	return p.engine.NewSemaphore(name, limit, p.claimer(core.KindSemaphore, name, uint64(max(limit, 0))))
}

// Close ends the provider; see [core.Provider].
func (p *Provider) Close() error {
	err := p.engine.Close()
	p.requests.close()
	return err
}

// read asks the store for a record, and for the time.
func (p *Provider) read(ctx context.Context, key string) (Record, error) {
	return ask(ctx, p.requests, func(ctx context.Context) (Record, error) {
		sent := time.Now()
		r, err := p.store.Read(ctx, key)
		if err == nil && r.Now.IsZero() {
			err = errors.New("the store tells no time")
		}
		if err == nil {
			p.clock.tell(r.Now, sent, time.Now())
		}
		return r, err
	})
}

// Check implements [core.Checker]: it takes and releases a lock, compares the store's clock
// with that of this machine, and asks the store about itself, if that is an [Examiner]. The fact
// "clock" is by how much the store's clock is ahead.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	report, err := p.check(ctx)
	if err != nil {
		return nil, &core.Error{Op: "check", Err: err}
	}
	return report, nil
}

func (p *Provider) check(ctx context.Context) (*core.Report, error) {
	if err := p.usable(ctx); err != nil {
		return nil, err
	}
	h, err := p.NewLock("distlock check").TryAcquire(ctx)
	if err == nil {
		err = h.Release(ctx)
	}
	if err != nil && !errors.Is(err, core.ErrNotAcquired) { // Another check is as good.
		if e, ok := errors.AsType[*core.Error](err); ok {
			err = e.Err
		}
		return nil, err
	}
	began := time.Now()
	r, err := p.read(ctx, sweepKey)
	if err != nil {
		return nil, err
	}
	took := time.Since(began)
	off := r.Now.Sub(began.Add(took / 2)).Round(time.Millisecond)
	report := &core.Report{Facts: map[string]string{"clock": fmt.Sprintf("%v ahead of this machine's", off)}}
	if off < 0 {
		report.Facts["clock"] = fmt.Sprintf("%v behind this machine's", -off)
	}
	if off.Abs() > max(time.Second, took) {
		report.Warnings = append(report.Warnings, fmt.Sprintf("the clocks of the store and of this machine differ by %v; "+
			"leases rest on the store's alone, but whoever sets it forward ends them: let both follow a time server", off.Abs()))
	}
	if took > p.opts.Lease/10 {
		report.Warnings = append(report.Warnings, fmt.Sprintf("a request took %v, and the lease is %v: a longer lease is safer", took.Round(time.Millisecond), p.opts.Lease))
	}
	x, ok := p.store.(Examiner)
	if !ok {
		return report, nil
	}
	more, err := ask(ctx, p.requests, x.Examine)
	if err != nil {
		return nil, err
	}
	more = cmp.Or(more, &core.Report{})
	maps.Copy(report.Facts, more.Facts)
	report.Warnings = append(report.Warnings, more.Warnings...)
	return report, nil
}

func (p *Provider) claimer(kind core.Kind, name string, admit uint64) *claimer {
	key, long := keyOf(kind, name)
	return &claimer{p: p, kind: kind, name: name, key: key, long: long, admit: admit, lease: p.opts.Lease}
}

// usable reports why the provider cannot answer.
func (p *Provider) usable(ctx context.Context) error {
	if p.engine.Context().Err() != nil {
		return core.ErrClosed
	}
	return ctx.Err()
}

// Inspect implements [core.Inspector].
func (p *Provider) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	all, err := p.inspect(ctx, name)
	if err != nil {
		return nil, &core.Error{Op: "inspect", Name: name, Err: err}
	}
	return all, nil
}

func (p *Provider) inspect(ctx context.Context, name string) (all []core.Status, err error) {
	if err := cmp.Or(driver.CheckName(name), p.usable(ctx)); err != nil {
		return nil, err
	}
	for _, kind := range kinds {
		key, _ := keyOf(kind, name)
		r, err := p.read(ctx, key)
		if err != nil {
			return nil, err
		}
		if all, err = appendStatus(all, key, r); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// List implements [core.Inspector]. If the store is no [Lister], the error matches
// errors.ErrUnsupported.
func (p *Provider) List(ctx context.Context, prefix string) ([]core.Status, error) {
	all, err := p.list(ctx, prefix)
	if err != nil {
		return nil, &core.Error{Op: "inspect", Err: err}
	}
	return all, nil
}

func (p *Provider) list(ctx context.Context, prefix string) (all []core.Status, err error) {
	if err := p.usable(ctx); err != nil {
		return nil, err
	}
	l, ok := p.store.(Lister)
	if !ok {
		return nil, unavailable(errors.ErrUnsupported)
	}
	short, _ := keyOf(core.KindLock, strings.Repeat("x", maxKey))
	cut := len(short) - 32 - 1 // what the key of a long name has of the name
	for _, kind := range kinds {
		for _, letter := range []string{string(kind[:1]), strings.ToUpper(string(kind[:1]))} {
			found, err := ask(ctx, p.requests, func(ctx context.Context) (map[string]Record, error) {
				return l.List(ctx, letter+prefix[:min(len(prefix), cut)])
			})
			if err != nil {
				return nil, err
			}
			for key, r := range found {
				if all, err = appendStatus(all, key, r); err != nil {
					return nil, err
				}
			}
		}
	}
	all = slices.DeleteFunc(all, func(st core.Status) bool { return !strings.HasPrefix(st.Name, prefix) })
	slices.SortFunc(all, func(a, b core.Status) int {
		return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(string(a.Kind), string(b.Kind)))
	})
	return all, nil
}

// Break implements [core.Breaker]. A holder that is alive learns of it at its next renewal,
// after a third of its lease.
func (p *Provider) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	return p.end(ctx, kind, name, func(uint64) bool { return true })
}

// BreakHolds implements [core.HoldBreaker]. The swap that ends the holds fails if the record
// has changed since they were compared.
func (p *Provider) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	return p.end(ctx, kind, name, func(token uint64) bool { return driver.Shown(shown, driver.TokenID(token)) })
}

// end ends the holds whose tokens match.
//
// A swap that got no reply may have ended them already, and granted the object to the next waiter.
// So a retry spares every hold that began after the record which that swap was based on.
func (p *Provider) end(ctx context.Context, kind core.Kind, name string, which func(token uint64) bool) (int, error) {
	most, n := 0, 0
	err := cmp.Or(driver.CheckObject(kind, name), p.usable(ctx))
	if err == nil {
		key, _ := keyOf(kind, name)
		var newest uint64
		c := change{p: p, key: key, rank: ending}
		c.apply = func(s *state, t moment) bool {
			if !c.unanswered {
				newest = s.last
			}
			n = s.evict(func(token uint64) bool { return token <= newest && which(token) }, t)
			most = max(most, n)
			return n > 0
		}
		if _, err = c.do(ctx); err == nil && c.unanswered {
			n = most // An earlier swap may have ended them.
		}
	}
	if err != nil {
		return 0, &core.Error{Op: "break", Name: name, Err: err}
	}
	return n, nil
}

// maxKey is the length of the longest key: a letter, and 207 bytes of the name or made of it.
const maxKey = 208

// keyOf returns the key of an object. It begins with the first letter of the kind. A long name
// is cut, and its hash follows; then the letter is a capital one, and the record has the whole
// name.
func keyOf(kind core.Kind, name string) (key, long string) {
	if len(name) < maxKey {
		return string(kind[:1]) + name, ""
	}
	sum := sha256.Sum256([]byte(name))
	return string(kind[0]-'a'+'A') + name[:maxKey-1-len(sum)] + string(sum[:]), name
}

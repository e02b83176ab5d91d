package etcd

import (
	"context"
	"fmt"
	"runtime"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/option"
	"github.com/distlock/distlock-go/etcd/internal/conn"
	"github.com/distlock/distlock-go/etcd/internal/locks"
)

// A Provider makes locks on one etcd cluster. Its methods may be called concurrently.
type Provider struct {
	opts  Options
	conn  *conn.Conn
	locks *locks.Manager
	ref   *driver.Ref
}

var (
	_ core.Provider    = (*Provider)(nil)
	_ core.Inspector   = (*Provider)(nil)
	_ core.Breaker     = (*Provider)(nil)
	_ core.HoldBreaker = (*Provider)(nil)
	_ core.Checker     = (*Provider)(nil)
)

// New returns a provider that uses client, with its endpoints, credentials, interceptors and
// namespace wrappers. It never changes or closes the client; close the provider first. New sends no
// request. Its error matches [core.ErrInvalid].
//
// If the client is closed first, waits and new requests fail at once with [core.ErrClosed].
func New(client *clientv3.Client, opts *Options) (*Provider, error) {
	o, err := opts.withDefaults()
	if err == nil && (client == nil || client.ActiveConnection() == nil) {
		err = fmt.Errorf("%w: the client must be one from clientv3.New", core.ErrInvalid)
	}
	if err != nil {
		return nil, driver.OpError("open", "", err)
	}
	p, err := newProvider(conn.New(conn.Config{Client: client, Timeout: o.Timeout, FixedTimeout: opts != nil && opts.Timeout != 0}), o)
	return p, driver.OpError("open", "", err)
}

func newProvider(c *conn.Conn, o Options) (*Provider, error) {
	manager, err := locks.New(c, locks.Config{
		Keys:   locks.Keys{Namespace: o.Namespace, Raw: o.RawNames},
		Config: option.Merge(driver.Config{ReleaseTimeout: c.Timeout}, &o),
	})
	if err != nil {
		return nil, err
	}
	p := &Provider{opts: o, conn: c, locks: manager}
	backend := *p // without the Ref
	p.ref = manager.Engine.NewRef(p, backend.Close)
	return p, nil
}

// NewLock implements [core.Provider].
func (p *Provider) NewLock(name string) core.Lock {
	return p.ref.NewLock(name, p.locks.Claimer(core.KindLock, name, false, 0))
}

// NewRWLock implements [core.Provider].
func (p *Provider) NewRWLock(name string) core.RWLock {
	return p.ref.NewRWLock(name, p.locks.Claimer(core.KindRWLock, name, true, 0), p.locks.Claimer(core.KindRWLock, name, false, 0))
}

// NewSemaphore implements [core.Provider]. While processes use different limits, an attempt with a
// larger limit does not overtake a waiter with a smaller one.
func (p *Provider) NewSemaphore(name string, limit int) core.Semaphore {
	return p.ref.NewSemaphore(name, limit, p.locks.Claimer(core.KindSemaphore, name, false, limit))
}

// Close ends all holds and waits of the provider, and revokes its leases. It closes the client only
// if the provider came from a URL.
func (p *Provider) Close() error {
	p.locks.Close()
	p.conn.Close()
	return nil
}

// Inspect implements [core.Inspector]. Since is the time at which the attempt began, also for a
// holder that had to wait. The token of a Lock that had to wait is not stored, and is shown as 0. A
// concurrency.Mutex has an unknown owner.
func (p *Provider) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	return operation(ctx, p, "inspect", name, driver.CheckName(name), func(ctx context.Context) ([]core.Status, error) {
		return p.locks.Inspect(ctx, name)
	})
}

// List implements [core.Inspector]. With raw names it scans all keys that begin with prefix, and
// shows those as locks that this package or a concurrency.Mutex can have written.
func (p *Provider) List(ctx context.Context, prefix string) ([]core.Status, error) {
	return operation(ctx, p, "list", "", nil, func(ctx context.Context) ([]core.Status, error) {
		return p.locks.List(ctx, prefix)
	})
}

// Break implements [core.Breaker]. The holders notice it at their next renewal. With raw names it
// deletes only keys that this package or a concurrency.Mutex can have written; for another key that
// blocks the lock, the error matches [core.ErrInvalid].
func (p *Provider) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	return operation(ctx, p, "break", name, driver.CheckObject(kind, name), func(ctx context.Context) (int, error) {
		return p.locks.Break(ctx, kind, name)
	})
}

// BreakHolds implements [core.HoldBreaker].
func (p *Provider) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	return operation(ctx, p, "break", name, driver.CheckObject(kind, name), func(ctx context.Context) (int, error) {
		return p.locks.BreakHolds(ctx, kind, name, func(id string) bool { return driver.Shown(shown, id) })
	})
}

// operation calls do, unless its arguments are invalid or the provider is closed, and wraps the error.
func operation[T any](ctx context.Context, p *Provider, op, name string, invalid error, do func(context.Context) (T, error)) (result T, err error) {
	defer runtime.KeepAlive(p)
	if err = invalid; err == nil {
		err = p.locks.Engine.Usable(ctx)
	}
	if err == nil {
		open, stop := p.locks.Engine.UntilClosed(ctx)
		defer stop()
		if result, err = do(open); err != nil && p.locks.Engine.Context().Err() != nil {
			err = core.ErrClosed
		}
	}
	return result, driver.OpError(op, name, err)
}

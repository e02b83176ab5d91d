// Package memory keeps locks in the memory of one process. Use it in tests, in examples, and
// in a program that needs no more. It is also the reference implementation, because it does in
// one step what the backends with a server do in many.
//
// A [Provider] plays the part of one process. Providers that share a [Server] exclude each
// other, so one test can simulate two competing processes. A test can also simulate:
//
//   - a lost lock, by [Provider.Break]. Without a lease, the holder's handle and the context of
//     [core.Do] have ended when Break returns;
//   - an outage, by [Options.Fault], which drops and delays messages;
//   - a backend with leases, such as Redis, by [Options.Lease]. Otherwise a hold lasts until it
//     is released or broken, as with a database session.
//
// Everything works in the virtual time of testing/synctest, if the server and the providers
// are created inside the bubble.
//
// # Testing a program
//
// To simulate two processes, create two providers with one NewServer in Options.Server. For an outage, return
// an error from Options.Fault. For a slow or lost reply, block or fail there when Message.Reply is set.
//
// Without Options.Lease, an outage never ends a hold. With it, a holder detects a Break at its next renewal.
//
// To run a job for several days in no time, create the provider inside synctest.Test, and call time.Sleep
// there.
package memory

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
)

// Options change how a provider works. The zero value, and nil, mean the defaults.
type Options struct {
	// Server is what the provider talks to. Default: a new one of its own.
	Server *Server

	// Lease is how long a hold lives on the server unless it is renewed, which
	// the provider does. Default: 0, no lease, a hold lives until it is released
	// or broken.
	Lease time.Duration

	// Owner identifies this process to others; see [core.Owner]. Default: [core.ThisProcess].
	Owner core.Owner

	// Observer receives the events. Default: none.
	Observer core.Observer

	// Fault, if it is not nil, is called for every message.
	Fault Fault
}

// A Provider makes locks, reader-writer locks and semaphores in memory. It
// implements [core.Provider], [core.Inspector], [core.Breaker] and [core.Checker].
type Provider struct {
	server *Server
	engine *driver.Engine
	ref    *driver.Ref
	owner  core.Owner
	lease  time.Duration
	fault  Fault
}

// New returns a provider; nil options are the defaults. The error matches
// [core.ErrInvalid] and says which option is not valid.
func New(opts *Options) (*Provider, error) {
	opts = cmp.Or(opts, new(Options))
	p := &Provider{server: cmp.Or(opts.Server, NewServer()), owner: cmp.Or(opts.Owner, core.ThisProcess()), lease: opts.Lease, fault: opts.Fault}
	if p.lease < 0 {
		return nil, &core.Error{Op: "open", Err: errclass.Invalid("Lease is %v; 0 means no lease", p.lease)}
	}
	engine, err := driver.New(option.Merge(driver.Config{
		Backend:       "memory",
		Owner:         p.owner,
		OptionalLease: true,
		Renewer:       renewer{p},
		ServerQueue:   true,
	}, opts))
	if err != nil {
		return nil, &core.Error{Op: "open", Err: err}
	}
	p.engine = engine
	p.ref = engine.NewRef(p, nil) // An idle provider has nothing to close.
	return p, nil
}

// NewLock returns the lock of that name.
func (p *Provider) NewLock(name string) core.Lock {
	return p.ref.NewLock(name, p.claimer(core.KindLock, name, exclusive))
}

// NewRWLock returns the reader-writer lock of that name.
func (p *Provider) NewRWLock(name string) core.RWLock {
	return p.ref.NewRWLock(name,
		p.claimer(core.KindRWLock, name, unlimited),
		p.claimer(core.KindRWLock, name, exclusive))
}

// NewSemaphore returns the semaphore of that name.
func (p *Provider) NewSemaphore(name string, limit int) core.Semaphore {
	return p.ref.NewSemaphore(name, limit, p.claimer(core.KindSemaphore, name, limit))
}

// Close ends the provider; see [core.Provider]. The server keeps running.
func (p *Provider) Close() error { return p.engine.Close() }

// Check implements [core.Checker] by acquiring and releasing a lock. The report is empty.
func (p *Provider) Check(ctx context.Context) (*core.Report, error) {
	if err := driver.CheckLocking(ctx, p); err != nil {
		return nil, driver.OpError("check", "", err)
	}
	return &core.Report{}, nil
}

func (p *Provider) claimer(kind core.Kind, name string, maxHolders int) *claimer {
	return &claimer{p: p, key: key{kind, name}, maxHolders: maxHolders, lease: p.lease}
}

// send executes one operation on the server, and returns the server's reply. If a message is
// lost, err is set instead.
func (p *Provider) send(ctx context.Context, op Op, r *request, do func() error) (reply, err error) {
	if p.fault == nil {
		return do(), nil
	}
	m := Message{Op: op, Kind: r.key.kind, Name: r.key.name, Shared: r.isReader()}
	if err := p.fault(ctx, m); err != nil {
		return nil, fmt.Errorf("%w: the %s request was lost: %w", core.ErrUnavailable, op, err)
	}
	reply = do()
	m.Reply = true
	if err := p.fault(ctx, m); err != nil {
		return nil, fmt.Errorf("%w: the reply to the %s request was lost: %w", core.ErrUnavailable, op, err)
	}
	return reply, nil
}

// Inspect returns the status of the objects of that name.
func (p *Provider) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	if err := driver.CheckName(name); err != nil {
		return nil, &core.Error{Op: "inspect", Name: name, Err: err}
	}
	return p.list(ctx, func(o string) bool { return o == name })
}

// List returns the status of every object whose name begins with prefix.
func (p *Provider) List(ctx context.Context, prefix string) ([]core.Status, error) {
	return p.list(ctx, func(o string) bool { return strings.HasPrefix(o, prefix) && !driver.IsInternalName(o) })
}

func (p *Provider) list(ctx context.Context, match func(name string) bool) ([]core.Status, error) {
	if err := p.engine.Usable(ctx); err != nil {
		return nil, &core.Error{Op: "inspect", Err: err}
	}
	return p.server.status(match), nil
}

// Break ends every hold on the object; see [core.Break]. Holders without a lease have detected
// the loss before anyone else is granted the lock. Holders with a lease detect it when their
// next renewal fails.
func (p *Provider) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	return p.breakHolds(ctx, kind, name, func(uint64) bool { return true })
}

// BreakHolds ends the given holds; see [core.BreakHolds].
func (p *Provider) BreakHolds(ctx context.Context, kind core.Kind, name string, shown ...core.Holder) (int, error) {
	return p.breakHolds(ctx, kind, name, func(token uint64) bool { return driver.Shown(shown, driver.TokenID(token)) })
}

func (p *Provider) breakHolds(ctx context.Context, kind core.Kind, name string, match func(token uint64) bool) (int, error) {
	if err := cmp.Or(driver.CheckObject(kind, name), p.engine.Usable(ctx)); err != nil {
		return 0, &core.Error{Op: "break", Name: name, Err: err}
	}
	return p.server.breakHolds(key{kind, name}, match), nil
}

var (
	_ driver.Portable      = (*claimer)(nil)
	_ driver.PortableClaim = leasedClaim{}
	_ driver.Termed        = (*claimer)(nil)
	_ core.HoldBreaker     = (*Provider)(nil)
)

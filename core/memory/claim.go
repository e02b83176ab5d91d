package memory

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A claimer takes one object in one mode. It implements driver.Queuer.
type claimer struct {
	p          *Provider
	key        key
	maxHolders int
	lease      time.Duration
	limits     driver.Limits
}

// WithLease implements driver.Termed.
func (c *claimer) WithLease(lease time.Duration) (driver.Claimer, error) {
	return &claimer{p: c.p, key: c.key, maxHolders: c.maxHolders, lease: lease}, nil
}

// kindGate is the kind of the gates of semaphores.
const kindGate core.Kind = "gate"

// Gate implements driver.Gated.
func (c *claimer) Gate() driver.Claimer { return c.p.claimer(kindGate, c.key.name, exclusive) }

// Claim implements driver.Claimer.
func (c *claimer) Claim(ctx context.Context) (driver.Claim, error) {
	return c.ask(ctx, OpClaim, nil, func(r *request) error { return c.p.server.enter(r, false) })
}

// Wait implements driver.Queuer.
func (c *claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	return c.ask(ctx, OpWait, busy, func(r *request) error { return c.p.server.enter(r, true) })
}

// ask sends a new request and returns its claim. After a refusal only OpWait waits for the grant.
func (c *claimer) ask(ctx context.Context, op Op, busy func(error), do func(*request) error) (driver.Claim, error) {
	r := c.newRequest()
	switch reply, err := c.p.send(ctx, op, r, func() error { return do(r) }); {
	case err != nil:
		// A lost request and a lost reply look the same from here.
		c.p.engine.GiveBack(claim{c.p, r}.Release)
		return nil, markTransient(err)
	case reply != nil && op != OpWait:
		return nil, reply
	case reply != nil:
		busy(reply)
		select {
		case <-r.grant:
		case <-ctx.Done():
			// If the grant and the end of ctx come together, the end of ctx
			// counts: leave ends the request whether it waits or holds by now.
			_ = c.p.server.leave(r)
			return nil, ctx.Err()
		}
	}
	return c.claim(ctx, r), nil
}

// markTransient marks the error of a lost message as transient, unless it is permanent.
func markTransient(err error) error {
	if driver.IsPermanent(err) {
		return err
	}
	return driver.MayPass(err)
}

func (c *claimer) newRequest() *request {
	return &request{key: c.key, maxHolders: c.maxHolders, owner: c.p.owner, lease: c.lease}
}

// claim makes the claim of a request that was granted.
func (c *claimer) claim(ctx context.Context, r *request) driver.Claim {
	c.limits.Compare(ctx, c.p.engine, c.key.name, r.token, c.maxHolders, r.otherLimit)
	if r.lease > 0 {
		// The server uses the same clock, so the lease may count from the
		// server's time of the grant.
		return leasedClaim{claim{c.p, r}, r.since}
	}
	return watchedClaim{claim{c.p, r}}
}

// Import implements driver.Portable.
func (c *claimer) Import(ctx context.Context, text string) (driver.Claim, error) {
	return c.ask(ctx, OpImport, nil, func(r *request) error { return c.p.server.importHold(r, text) })
}

// ReadWord implements driver.Worded.
func (c *claimer) ReadWord(ctx context.Context) (value core.Value, err error) {
	_, err = c.p.send(ctx, OpReadWord, c.newRequest(), func() error {
		value = c.p.server.value(c.key)
		return nil
	})
	if err != nil {
		return core.Value{}, markTransient(err)
	}
	return value, nil
}

// A claim is a request that holds.
type claim struct {
	p *Provider
	r *request
}

// Token implements driver.Claim.
func (c claim) Token() uint64 { return c.r.token }

// Release implements driver.Claim.
func (c claim) Release(ctx context.Context) error {
	reply, err := c.p.send(ctx, OpRelease, c.r, func() error { return c.p.server.leave(c.r) })
	return cmp.Or(err, reply)
}

// WriteWord implements driver.WordedClaim.
func (c claim) WriteWord(ctx context.Context, text string) error {
	reply, err := c.p.send(ctx, OpWriteWord, c.r, func() error { return c.p.server.write(c.r, text) })
	if err != nil {
		return markTransient(err)
	}
	return reply
}

// A watchedClaim has no lease, and the server reports its loss.
type watchedClaim struct{ claim }

// Watch implements driver.Watched.
func (c watchedClaim) Watch(lost func(cause error)) { c.p.server.watch(c.r, lost) }

// A leasedClaim must be renewed. As with a real server, nothing reports its loss: the next
// renewal detects it, or the deadline passes.
type leasedClaim struct {
	claim
	from time.Time
}

// Lease implements driver.Leased.
func (c leasedClaim) Lease() (from time.Time, term time.Duration) { return c.from, c.r.lease }

// Export implements driver.PortableClaim.
func (c leasedClaim) Export() string { return c.p.server.export(c.r) }

// A renewer extends the leases of a provider.
type renewer struct{ p *Provider }

// Renew implements driver.Renewer.
func (rn renewer) Renew(ctx context.Context, claims []driver.Claim) []error {
	errs := make([]error, len(claims))
	for i, c := range claims {
		r := c.(leasedClaim).r
		reply, err := rn.p.send(ctx, OpRenew, r, func() error { return rn.p.server.renew(r) })
		errs[i] = cmp.Or(err, reply)
	}
	return errs
}

// RenewEach implements driver.StreamingRenewer. The messages travel together, as on one connection.
func (rn renewer) RenewEach(ctx context.Context, claims []driver.Claim, report func(...driver.RenewResult)) {
	if rn.p.fault == nil {
		report(driver.RenewResults(rn.Renew(ctx, claims))...)
		return
	}
	var all sync.WaitGroup
	for i := range claims {
		all.Go(func() { report(driver.RenewResult{Index: i, Err: rn.Renew(ctx, claims[i:i+1])[0]}) })
	}
	all.Wait()
}

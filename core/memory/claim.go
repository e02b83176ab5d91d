package memory

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A claimer takes one object in one mode. It implements driver.Queuer.
type claimer struct {
	p      *Provider
	key    key
	admit  int
	lease  time.Duration
	limits driver.Limits
}

// WithLease implements driver.Termed.
func (c *claimer) WithLease(lease time.Duration) (driver.Claimer, error) {
	return &claimer{p: c.p, key: c.key, admit: c.admit, lease: lease}, nil
}

// kindGate is the kind of the gates of semaphores.
const kindGate core.Kind = "gate"

// Gate implements driver.Gated.
func (c *claimer) Gate() driver.Claimer { return c.p.claimer(kindGate, c.key.name, exclusive) }

// Claim implements driver.Claimer.
func (c *claimer) Claim(ctx context.Context) (driver.Claim, error) {
	t := c.ticket()
	answer, err := c.p.send(ctx, OpClaim, t, func() error { return c.p.server.enter(t, false) })
	if err != nil {
		// A lost request and a lost reply look the same from here.
		c.giveBack(t)
		return nil, trouble(err)
	}
	if answer != nil {
		return nil, answer
	}
	return c.claim(ctx, t), nil
}

// Wait implements driver.Queuer.
func (c *claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	t := c.ticket()
	answer, err := c.p.send(ctx, OpWait, t, func() error { return c.p.server.enter(t, true) })
	if err != nil {
		c.giveBack(t)
		return nil, trouble(err)
	}
	if answer != nil {
		busy(answer)
		select {
		case <-t.grant:
		case <-ctx.Done():
			// If the grant and the end of ctx come together, the end of ctx
			// counts: leave ends the ticket whether it waits or holds by now.
			_ = c.p.server.leave(t)
			return nil, ctx.Err()
		}
	}
	return c.claim(ctx, t), nil
}

// trouble marks a lost message as one that may get through later, unless its loss says
// that somebody must help first.
func trouble(err error) error {
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return driver.MayPass(err)
}

func (c *claimer) ticket() *ticket {
	return &ticket{key: c.key, admit: c.admit, owner: c.p.owner, lease: c.lease}
}

// claim makes the claim of a ticket that was granted.
func (c *claimer) claim(ctx context.Context, t *ticket) driver.Claim {
	c.limits.Compare(ctx, c.p.engine, c.key.name, t.token, c.admit, t.other)
	if t.lease > 0 {
		// The server uses the same clock, so the lease may count from the
		// server's time of the grant.
		return leased{claim{c.p, t}, t.since}
	}
	return watched{claim{c.p, t}}
}

// giveBack ends a ticket that may or may not have reached the server.
func (c *claimer) giveBack(t *ticket) {
	c.p.engine.GiveBack(claim{c.p, t}.Release)
}

// Import implements driver.Portable.
func (c *claimer) Import(ctx context.Context, text string) (driver.Claim, error) {
	t := c.ticket()
	answer, err := c.p.send(ctx, OpImport, t, func() error { return c.p.server.succeed(t, text) })
	if err != nil {
		c.giveBack(t)
		return nil, err
	}
	if answer != nil {
		return nil, answer
	}
	return c.claim(ctx, t), nil
}

// ReadWord implements driver.Worded.
func (c *claimer) ReadWord(ctx context.Context) (word core.Word, err error) {
	_, err = c.p.send(ctx, OpReadWord, c.ticket(), func() error {
		word = c.p.server.word(c.key)
		return nil
	})
	if err != nil {
		return core.Word{}, trouble(err)
	}
	return word, nil
}

// A claim is a ticket that holds.
type claim struct {
	p *Provider
	t *ticket
}

// Token implements driver.Claim.
func (c claim) Token() uint64 { return c.t.token }

// Release implements driver.Claim.
func (c claim) Release(ctx context.Context) error {
	answer, err := c.p.send(ctx, OpRelease, c.t, func() error { return c.p.server.leave(c.t) })
	if err != nil {
		return err
	}
	return answer
}

// WriteWord implements driver.WordedClaim.
func (c claim) WriteWord(ctx context.Context, text string) error {
	answer, err := c.p.send(ctx, OpWriteWord, c.t, func() error { return c.p.server.write(c.t, text) })
	if err != nil {
		return trouble(err)
	}
	return answer
}

// A watched claim lives as long as the server says, and the server tells of its
// end.
type watched struct{ claim }

// Watch implements driver.Watched.
func (c watched) Watch(lost func(cause error)) { c.p.server.watch(c.t, lost) }

// A leased claim must be renewed. As with a real server, nobody tells of its
// end: the next renewal finds out, or the deadline passes.
type leased struct {
	claim
	from time.Time
}

// Lease implements driver.Leased.
func (c leased) Lease() (from time.Time, term time.Duration) { return c.from, c.t.lease }

// Export implements driver.PortableClaim.
func (c leased) Export() string { return c.p.server.export(c.t) }

// A renewer prolongs the leases of a provider.
type renewer struct{ p *Provider }

// Renew implements driver.Renewer.
func (r renewer) Renew(ctx context.Context, claims []driver.Claim) []error {
	errs := make([]error, len(claims))
	for i, c := range claims {
		t := c.(leased).t
		answer, err := r.p.send(ctx, OpRenew, t, func() error { return r.p.server.renew(t) })
		if err == nil {
			err = answer
		}
		errs[i] = err
	}
	return errs
}

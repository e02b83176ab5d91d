package postgres

import (
	"context"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/waiting"
)

// A claimer presents an object to the engine.
type claimer struct {
	object    holds.Object
	queue     *waiting.Queue
	invalid   error // of the name; every attempt returns it
	sharesKey bool  // other kinds or names may have the same key
}

var (
	_ driver.Queuer      = (*claimer)(nil)
	_ driver.PlaceKeeper = (*claimer)(nil)
	_ driver.Keyed       = (*claimer)(nil)
	_ driver.Worded      = (*claimer)(nil)
	_ driver.Gated       = semaphoreClaimer{}
)

// Claim implements driver.Claimer.
func (c *claimer) Claim(ctx context.Context) (driver.Claim, error) {
	if c.invalid != nil {
		return nil, c.invalid
	}
	ctx, cancel := c.object.Pool.LimitCall(ctx)
	defer cancel()
	claim, err := c.queue.Try(ctx, &c.object)
	return claim, holds.CallError(ctx, err)
}

// Wait implements driver.Queuer.
func (c *claimer) Wait(ctx context.Context, busy func(error)) (driver.Claim, error) {
	if c.invalid != nil {
		return nil, c.invalid
	}
	return c.queue.Acquire(ctx, &c.object, busy)
}

// GaveUp implements driver.PlaceKeeper.
func (c *claimer) GaveUp() {
	if c.invalid == nil {
		c.queue.GaveUp(&c.object)
	}
}

// ReadWord implements driver.Worded.
func (c *claimer) ReadWord(ctx context.Context) (core.Value, error) {
	if c.invalid != nil {
		return core.Value{}, c.invalid
	}
	return c.object.ReadValue(ctx)
}

// Object returns what the claimer takes, for holds.Claim.ReleaseAndClaim.
func (c *claimer) Object() *holds.Object { return &c.object }

// Key implements driver.Keyed.
func (c *claimer) Key() (string, bool) {
	return keyPrefix + c.object.Keys.Data.String(), c.invalid == nil && c.sharesKey
}

// A semaphoreClaimer adds the lock under which several permits are taken at once.
type semaphoreClaimer struct {
	*claimer
	gate func() driver.Claimer
}

// Gate implements driver.Gated.
func (c semaphoreClaimer) Gate() driver.Claimer { return c.gate() }

package remote

import (
	"context"
	"sync"

	"github.com/distlock/distlock-go/core/driver"
)

// Claim is [Do] for an attempt, whose claims must implement [Locked]. A grant that comes after its caller has
// left is released.
func (m *Mount) Claim(ctx context.Context, attempt func(context.Context) (driver.Claim, error)) (driver.Claim, error) {
	return doOrUndo(ctx, m,
		func(ctx context.Context) (driver.Claim, error) { return m.Adopt(attempt(ctx)) },
		func(late driver.Claim) { _ = late.Release(context.Background()) })
}

// Wait runs a driver.Queuer's wait in the way that [Mount.Claim] runs an attempt. An abandoned wait goes on in the
// background, so its calls of busy are dropped once Wait has returned.
func (m *Mount) Wait(
	ctx context.Context, busy func(error), wait func(context.Context, func(error)) (driver.Claim, error),
) (driver.Claim, error) {
	var mu sync.Mutex
	returned := false
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		returned = true
	}()
	report := func(reason error) {
		mu.Lock()
		defer mu.Unlock()
		if !returned {
			busy(reason)
		}
	}
	return m.Claim(ctx, func(ctx context.Context) (driver.Claim, error) { return wait(ctx, report) })
}

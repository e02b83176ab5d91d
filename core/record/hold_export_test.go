package record

import (
	"github.com/distlock/distlock-go/core"
)

// A BareLock is a lock as the engine sees it, without the engine's queue, retries and renewals.
type BareLock struct {
	lockClaimer
	renewer
}

// NewBareLock returns the lock "a" of p.
func NewBareLock(p *Provider) BareLock {
	return BareLock{lockClaimer{newClaimer(p.backend, core.KindLock, "a", exclusive)}, renewer{p.backend}}
}

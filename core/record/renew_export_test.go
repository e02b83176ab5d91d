package record

import (
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// EngineRenewer returns the renewer that the provider gives its engine.
func EngineRenewer(p *Provider) driver.StreamingRenewer {
	return p.engineConfig().Renewer.(driver.StreamingRenewer)
}

// UnrenewedPermits returns the claimer of a semaphore with four permits. The engine does not know of its claims.
func UnrenewedPermits(p *Provider, name string) driver.Claimer {
	return newClaimer(p.backend, core.KindSemaphore, name, 4)
}

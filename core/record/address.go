package record

import (
	"math/rand/v2"

	"github.com/distlock/distlock-go/core/driver"
)

// An Addressed store is one server behind an address that a failover moves to another.
type Addressed interface {
	Store

	// Address returns the fields of those names in [driver.Config], always the same. Each may be nil.
	Address() (driver.Follower, *driver.Failover)
}

func addressOf(store Store) (driver.Follower, *driver.Failover) {
	if s, ok := store.(Addressed); ok {
		return s.Address()
	}
	return nil, nil
}

// isSettled reports whether the record and the time of a snapshot come from the only server that has holders.
// A cached record of another server must not be swapped, because each may have its own record of that version.
func (p *backend) isSettled(snap *snapshot) bool {
	_, failover := addressOf(p.store)
	return failover.Settled(snap.currentAt) && failover.Settled(snap.clock.sampled)
}

// allowForFailover prepares a swap that may reach another server than its read did. No hold results from such
// a swap, because its epoch has ended, but it must leave the holds of others as they are.
//
// Versions that are ahead of the time only count up, and so both servers would issue the same ones. A random
// step makes that as unlikely as it is for times.
func (p *backend) allowForFailover(snap *snapshot, s *state) {
	const maxStep = 100_000 // µs
	snap.clock.unsettled = !p.isSettled(snap)
	if snap.clock.unsettled && s.maxIssued > uint64(max(snap.clock.latest, 0)) {
		s.maxIssued += rand.Uint64N(maxStep)
	}
}

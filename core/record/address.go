package record

import "github.com/distlock/distlock-go/core/driver"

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

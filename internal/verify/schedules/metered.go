package schedules

import (
	"time"

	"github.com/distlock/distlock-go/core/record"
)

// writeInterval is a second, in proportion to the lease of record.MeteredOptions.
const writeInterval = defaultLease / 30

// A meteredClient is the store of a node in a metered schedule.
type meteredClient struct{ inexactClient }

// WriteInterval implements record.Metered. One node of four does not know of the limit, as with a compatible server.
func (m meteredClient) WriteInterval() time.Duration {
	if n := m.c.n; n.rng(804, uint64(n.id)).IntN(4) == 0 {
		return 0
	}
	return writeInterval
}

// swapWithinLimit carries out a swap, unless a metered table throttles it. The caller has locked the row.
func (c client) swapWithinLimit(key string, old, next record.Record) swapped {
	if c.Metered && time.Since(c.written[key]) < writeInterval {
		return swapped{throttled: true}
	}
	r := c.swap(c.n, key, old, next)
	if r.done {
		c.written[key] = time.Now()
	}
	return r
}

package session

import (
	"sync/atomic"
	"time"
)

// epoch is what clocks count from, on the monotonic clock.
var epoch = time.Now()

// A clock remembers a moment.
type clock struct{ ns atomic.Int64 }

func (c *clock) set() { c.ns.Store(int64(time.Since(epoch))) }

func (c *clock) ago() time.Duration { return time.Since(epoch) - time.Duration(c.ns.Load()) }

func (c *clock) time() time.Time { return epoch.Add(time.Duration(c.ns.Load())) }

// A dualClock remembers a moment by the wall clock too, since the monotonic clock stands
// still while a machine is suspended.
type dualClock struct{ monotonic, wall atomic.Int64 }

func (c *dualClock) set(t time.Time) {
	c.monotonic.Store(int64(t.Sub(epoch)))
	c.wall.Store(t.UnixNano())
}

// ago returns the longer of the two times.
func (c *dualClock) ago() time.Duration {
	now := time.Now()
	return max(now.Sub(epoch)-time.Duration(c.monotonic.Load()), time.Duration(now.UnixNano()-c.wall.Load()))
}

package wire

import (
	"strconv"
	"sync"
	"time"
)

// A Clock estimates a server's time from its replies.
type Clock struct {
	mu       sync.Mutex
	sent     time.Time // before the request; zero: nothing is known
	received time.Time // after its reply
	ms       int64     // the server's time in between
}

// Record stores the server's time from a reply, with the local times before and after the round
// trip.
func (c *Clock) Record(sent, received time.Time, ms int64) {
	if ms <= 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if sent.After(c.sent) {
		c.sent = sent
		c.received = received
		c.ms = ms
	}
}

// until returns the earliest time that the server's clock can show at t, for a script
// to compare. If the server's time is not known, until uses the clock of this
// machine. A server whose clock is ahead of that refuses the request and replies with
// its time, and the request is sent again. Without any limit, a server could execute
// a request after its cancellation, and nobody would know.
func (c *Clock) until(t time.Time) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sent.IsZero() {
		return strconv.FormatInt(t.UnixMilli(), 10)
	}
	return strconv.FormatInt(c.ms+t.Sub(c.received).Milliseconds(), 10)
}

// Local returns a local time that is not after the server's time ms, by the last
// reply before now. It subtracts a millisecond, because both times of the server were
// cut off below the millisecond.
func (c *Clock) Local(ms int64) (time.Time, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sent.Add(time.Duration(ms-c.ms-1) * time.Millisecond), !c.sent.IsZero()
}

// serverTimeAt returns the server's time at t, in microseconds, and whether it is known.
func (c *Clock) serverTimeAt(t time.Time) (us uint64, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return uint64(c.ms*1000 + t.Sub(c.received).Microseconds()), !c.sent.IsZero()
}

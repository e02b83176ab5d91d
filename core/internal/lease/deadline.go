package lease

import "time"

// trustedDuration returns how much of a lease the client relies on. The 1 % and 2 ms allow for
// the drift of two clocks and the granularity of timers, as in the Redlock algorithm (Redis
// documentation, "Distributed Locks with Redis").
func trustedDuration(duration time.Duration) time.Duration {
	return duration - duration/100 - 2*time.Millisecond
}

// A Clock reads the time. Now returns a time with a monotonic reading; of Wall
// only the wall reading is used. If Wall is nil, Now serves for both;
// they differ only in tests.
type Clock struct {
	Now  func() time.Time
	Wall func() time.Time
}

// System is the clock of the machine.
func System() Clock { return Clock{Now: time.Now} }

// A Deadline is a time on two clocks, and has passed when it has passed on either. The
// monotonic clock cannot be set, but stops while the machine is suspended; the wall clock
// continues, but can be set. A hold that ends too early costs a retry; a hold that ends too
// late breaks exclusion.
type Deadline struct {
	mono time.Time
	wall time.Time // without a monotonic reading
}

// After returns the deadline of a lease that the server counts for duration from i.
func (i Instant) After(duration time.Duration) Deadline {
	d := trustedDuration(duration)
	return Deadline{mono: i.mono.Add(d), wall: i.wall.Add(d)}
}

// An Instant is one reading of both clocks.
type Instant struct {
	mono time.Time
	wall time.Time
}

// Read reads the clock.
func (c Clock) Read() Instant {
	now := c.Now()
	if c.Wall == nil {
		return Instant{mono: now, wall: now.Round(0)}
	}
	return Instant{mono: now, wall: c.Wall().Round(0)}
}

// At returns the instant at which t was read from time.Now.
func (c Clock) At(t time.Time) Instant {
	if c.Wall == nil {
		return Instant{mono: t, wall: t.Round(0)}
	}
	// If the wall clock of a test is ahead or behind, t must be moved by as
	// much.
	offset := c.Wall().Round(0).Sub(c.Now().Round(0))
	return Instant{mono: t, wall: t.Round(0).Add(offset)}
}

// Passed reports whether the deadline has come.
func (d Deadline) Passed(now Instant) bool {
	return !now.mono.Before(d.mono) || !now.wall.Before(d.wall)
}

// earlier returns the deadline that is first on each clock.
func (d Deadline) earlier(e Deadline) Deadline {
	if e.mono.Before(d.mono) {
		d.mono = e.mono
	}
	if e.wall.Before(d.wall) {
		d.wall = e.wall
	}
	return d
}

// Time returns the deadline on the monotonic clock, for a timer.
func (d Deadline) Time() time.Time { return d.mono }

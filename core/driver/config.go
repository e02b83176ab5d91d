package driver

import (
	"cmp"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// Config says how an [Engine] works. Fields that are not set take the defaults.
type Config struct {
	// Backend is the name of the backend in events and identities.
	Backend string

	// Observer receives the events, unless it is nil.
	Observer core.Observer

	// Owner is who the records of jobs name. Default: core.ThisProcess.
	Owner core.Owner

	// Lease is how long the server keeps a claim after its last renewal. 0 means
	// that claims do not expire. Otherwise Renewer must be set.
	Lease   time.Duration
	Renewer Renewer

	// OptionalLease means that the user can turn leases on by an option named Lease. Errors about a missing lease then name it.
	OptionalLease bool

	// WatchedLeases means that the server ends no lease by itself. The claim of a dead process ends when
	// another process has seen it without a renewal for a whole lease.
	WatchedLeases bool

	// WriteInterval is the least time between two writes of one object that the server sustains. 0: no limit.
	WriteInterval time.Duration

	// MaxHold is the longest time that a hold may last: its lease is not renewed
	// beyond it, and the hold is lost. 0: no limit. It needs a Lease.
	MaxHold time.Duration

	// ServerQueue means that every waiter of this process waits in the server's own queue.
	// Otherwise the waiters queue in the process, and only the first waits at the server.
	ServerQueue bool

	// NeverBlocks says that Claim and Release do no I/O that could block, so they
	// need no timeout, and that Claim is so cheap that every acquire should begin
	// with it.
	NeverBlocks bool

	// BoundsItself means that Claim, Wait and Release end in limited time whatever the server
	// does, and that Claim and Wait end when [Engine.Context] does. The engine then passes the
	// caller's context unchanged, because a context with a timeout costs more than half as
	// much as an acquire and release that share their round trips with others.
	BoundsItself bool

	// Backstop is the polling interval of a wait that no event wakes.
	Backstop Backstop

	// ReleaseTimeout bounds one release. Default: 5 s.
	ReleaseTimeout time.Duration

	// Latency, unless it is nil, lengthens ReleaseTimeout while the backend replies slowly, up to half
	// of the lease. The backend records its requests there.
	Latency *Latency

	// GiveBackTimeout limits the retries of a release in the background. Default: 10 s, or the
	// lease if that is longer.
	GiveBackTimeout time.Duration

	// LocalHandoff lets a release pass the hold to the next waiter of this process, if the
	// backend's claims are [Successive]. It is off by default, because it skips the waiters of
	// other processes.
	LocalHandoff Handoff

	// Follower, unless it is nil, limits how long the provider stays with a former primary.
	Follower Follower

	// Failover, unless it is nil, keeps one holder across a failover. Follower is not called then.
	Failover *Failover

	// Standalone means that the engine belongs to no provider, and that its objects are the same as those of
	// the backend's other standalone engines. Their core.Identity has no Provider.
	Standalone bool
}

// A Backstop is a polling interval that doubles from Min to Max, with jitter. It starts again
// from Min after an event. Defaults: 50 ms and 1 s.
type Backstop struct {
	Min, Max time.Duration
}

// A Handoff limits how long a hold may be passed on within the process: at most Count times in
// a row, and no longer than For since the server granted it.
type Handoff struct {
	Count int
	For   time.Duration
}

func (h Handoff) enabled() bool { return h.Count > 0 }

// withDefaults returns a copy of c with the defaults filled in, and an error if a setting is invalid.
func (c Config) withDefaults() (Config, error) {
	c.Backstop.Min = cmp.Or(c.Backstop.Min, 50*time.Millisecond)
	c.Backstop.Max = cmp.Or(c.Backstop.Max, max(time.Second, c.Backstop.Min))
	c.ReleaseTimeout = cmp.Or(c.ReleaseTimeout, 5*time.Second)
	c.GiveBackTimeout = cmp.Or(c.GiveBackTimeout, max(10*time.Second, c.Lease))

	maxHoldLacksLease := c.MaxHold > 0 && c.Lease == 0
	switch {
	case c.Backend == "":
		return c, errclass.Invalid("a backend must have a name")
	case c.Lease != 0 && c.Lease < MinLease:
		return c, errclass.Invalid("the lease is %v; it must be at least %v", c.Lease, MinLease)
	case c.Lease > 0 && c.Renewer == nil:
		return c, errclass.Invalid("a backend with leases must renew them")
	case c.MaxHold < 0 || maxHoldLacksLease:
		return c, errclass.Invalid("the longest hold is %v; it must not be negative, and needs a lease", c.MaxHold)
	case c.Backstop.Min < 0 || c.Backstop.Max < c.Backstop.Min:
		return c, errclass.Invalid("the backstop grows from %v to %v; it must be above 0 and not shrink", c.Backstop.Min, c.Backstop.Max)
	case c.ReleaseTimeout < 0 || c.GiveBackTimeout < 0:
		return c, errclass.Invalid("a timeout is negative")
	case c.LocalHandoff.Count < 0 || c.LocalHandoff.For < 0:
		return c, errclass.Invalid("local hand-over is bounded by %d times and %v; neither may be negative", c.LocalHandoff.Count, c.LocalHandoff.For)
	case c.LocalHandoff.Count > 0 && c.LocalHandoff.For == 0:
		return c, errclass.Invalid("local hand-over must be bounded in time too")
	}
	return c, nil
}

// MinLease is the shortest lease. The margin for clock drift and the delays of
// an ordinary machine would use up a shorter one.
const MinLease = 100 * time.Millisecond

// Package wait has the settings by which a caller tells package driver what kind of wait an acquire
// belongs to. They travel in the context, so they pass through the wrappers of a lock. Work under the lock
// must not get them, because its own acquires are ordinary ones.
package wait

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
)

// Settings describe the wait. The zero value is that of an ordinary call.
type Settings struct {
	// Standby means that the acquire is meant to wait for as long as the holder works.
	Standby bool

	// WaitFollows means that the caller of a TryAcquire goes on to wait if the object is held. Such a
	// try must not end a hold by a server's clock.
	WaitFollows bool

	// Contact is shared by all requests of one wait. It is nil if the wait is a single acquire.
	Contact *Contact

	// Outage is shared by all requests of an election or a job, so that their failures add up to one
	// outage in the log. It is nil for other calls.
	Outage *defaultlog.Outage
}

type key struct{}

// With returns a copy of ctx with the settings, which replace those of ctx.
func With(ctx context.Context, s Settings) context.Context { return context.WithValue(ctx, key{}, s) }

// Of returns the settings of ctx.
func Of(ctx context.Context) Settings {
	s, _ := ctx.Value(key{}).(Settings)
	return s
}

// WithContact returns s with a new Contact, unless s has one.
func (s Settings) WithContact() Settings {
	if s.Contact == nil {
		s.Contact = new(Contact)
	}
	return s
}

// AsStandby returns a copy of ctx that has Standby, a Contact and an Outage.
func AsStandby(ctx context.Context) context.Context {
	s := Of(ctx).WithContact()
	s.Standby = true
	s.Outage = cmp.Or(s.Outage, new(defaultlog.Outage))
	return With(ctx, s)
}

// AsWait returns a copy of ctx that has WaitFollows and a Contact.
func AsWait(ctx context.Context) context.Context {
	s := Of(ctx).WithContact()
	s.WaitFollows = true
	return With(ctx, s)
}

// A Contact records which providers a wait has reached; see core.IsMistake. A wait for several locks may
// have reached one backend, and have a wrong password for the next. A Contact is safe for concurrent use,
// and a nil one records nothing.
type Contact struct {
	// Degraded is set while the caller itself has reported a mistake, so that its acquires do not.
	Degraded atomic.Bool

	mu        sync.Mutex
	providers []any // that have told the wait of a holder
	all       bool  // the wait has had all that it waits for
}

// Reach records that the provider has told the wait of a holder.
func (c *Contact) Reach(provider any) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.providers, provider) {
		c.providers = append(c.providers, provider)
	}
}

// ReachAll records that the wait has succeeded once.
func (c *Contact) ReachAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = true
}

// Reached reports whether the wait has reached the provider, or any provider if that is nil.
func (c *Contact) Reached(provider any) bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if provider == nil {
		return c.all || len(c.providers) > 0
	}
	return c.all || slices.Contains(c.providers, provider)
}

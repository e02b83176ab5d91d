// Package wait has what packages core and driver must agree on about a call that waits: what kind of wait
// a request belongs to, and which errors end that wait. The rule on errors is in rule.go and retrier.go.
package wait

import (
	"cmp"
	"context"

	"github.com/distlock/distlock-go/core/internal/defaultlog"
)

// Settings describe the wait that a request belongs to. The zero value is that of an ordinary call.
//
// They travel in the context, because nothing else passes through core.Lock and the program's wrappers
// of it. Work under the lock must not get them, because its own acquires are ordinary ones.
type Settings struct {
	// Standby means that the acquire is meant to wait for as long as the holder works.
	Standby bool

	// WaitFollows means that the caller of a TryAcquire goes on to wait if the object is held. Such a
	// try must not end a hold by a server's clock.
	WaitFollows bool

	// Probe means that a TryAcquire expects to find the object held, so the observer does not hear of that.
	Probe bool

	// History is shared by all requests of one wait. It is nil if the wait is a single request.
	History *History

	// Outage is shared by all requests of an election or a job, so that their failures add up to one
	// outage in the log. It is nil for other calls.
	Outage *defaultlog.Outage
}

// HoldsKey is the context key under which package core stores the holds that a call runs under.
type HoldsKey struct{}

// NoReadRetriesKey is the context key of driver.WithoutReadRetries.
type NoReadRetriesKey struct{}

type key struct{}

// With returns a copy of ctx with the settings, which replace those of ctx.
func With(ctx context.Context, s Settings) context.Context { return context.WithValue(ctx, key{}, s) }

// Of returns the settings of ctx.
func Of(ctx context.Context) Settings {
	s, _ := ctx.Value(key{}).(Settings)
	return s
}

// AsStandby returns a copy of ctx that has Standby, a History and an Outage.
func AsStandby(ctx context.Context) context.Context {
	s := Of(ctx)
	s.Standby = true
	s.History = cmp.Or(s.History, new(History))
	s.Outage = cmp.Or(s.Outage, new(defaultlog.Outage))
	return With(ctx, s)
}

// AsReturningStandby is AsStandby for a wait that has reached its backend before.
func AsReturningStandby(ctx context.Context) context.Context {
	ctx = AsStandby(ctx)
	Of(ctx).History.MarkAllReached()
	return ctx
}

// AsWait returns a copy of ctx that has WaitFollows and a History.
func AsWait(ctx context.Context) context.Context {
	s := Of(ctx)
	s.WaitFollows = true
	s.History = cmp.Or(s.History, new(History))
	return With(ctx, s)
}

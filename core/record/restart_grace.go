package record

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
)

var errRestarted = notReady(errors.New("the server has just started, and may have forgotten who holds a lock"))

// A restartGrace keeps a provider from using the grants of a [Forgetful] store that has not been up for a lease.
type restartGrace struct {
	p     *backend
	store Forgetful // nil if the store is not

	mu      sync.Mutex
	started time.Time // the store started then or earlier; set by the last grant that was too early
	until   time.Time // when the longest grace period ends; zero once the observer knows that it has
}

// applies reports whether the store may forget swaps. That is known once any request has succeeded.
func (g *restartGrace) applies() bool { return g.store != nil && g.store.Forgets() }

// pending returns an error if a grant with that lease is already known to be too early. It does no I/O.
func (g *restartGrace) pending(ctx context.Context, lease time.Duration) error {
	if !g.applies() {
		return nil
	}
	g.mu.Lock()
	started := g.started
	g.mu.Unlock()
	if end := g.end(started, lease); time.Now().Before(end) {
		return g.refuse(ctx, started, end)
	}
	return nil
}

// confirm returns nil if a stored grant may be used. A store that has restarted may have forgotten other holders, so
// it must have been up for a lease when the grant was requested. The first grant after such a grace period tells the
// observer that the store has recovered.
func (g *restartGrace) confirm(ctx context.Context, lease time.Duration, requested time.Time) error {
	if !g.applies() {
		return nil
	}
	uptime, err := request(ctx, &g.p.requests, g.store.Uptime)
	if err != nil {
		return err
	}
	started := time.Now().Add(-uptime)
	if end := g.end(started, lease); requested.Before(end) {
		return g.refuse(ctx, started, end)
	}
	g.mu.Lock()
	recovered := !g.until.IsZero() && !requested.Before(g.until)
	if recovered {
		g.until = time.Time{}
	}
	g.mu.Unlock()
	if recovered {
		g.p.engine.Observe(ctx, core.Event{Type: core.EventRecovered})
	}
	return nil
}

func (g *restartGrace) end(started time.Time, lease time.Duration) time.Time {
	return started.Add(max(lease, g.p.opts.Lease))
}

// refuse returns the error for a grant between a restart of the store and the end of the grace period that follows.
// It remembers that period, and tells the observer about the first refusal.
func (g *restartGrace) refuse(ctx context.Context, started, end time.Time) error {
	g.mu.Lock()
	first := g.until.IsZero()
	if started.After(g.started) {
		g.started = started
	}
	if end.After(g.until) {
		g.until = end
	}
	g.mu.Unlock()
	err := fmt.Errorf("%w: nothing is granted until it has been up for a lease (%v)", errRestarted, end.Sub(started))
	if first {
		g.p.engine.Observe(ctx, core.Event{Type: core.EventDegraded, Err: err})
	}
	return err
}

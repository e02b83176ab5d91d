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

// pending returns an error if a grant with that lease is already known to be too early. It does no I/O.
func (b *restartGrace) pending(ctx context.Context, lease time.Duration) error {
	if b.store == nil || !b.store.Forgets() {
		return nil
	}
	b.mu.Lock()
	started := b.started
	b.mu.Unlock()
	if end := b.end(started, lease); time.Now().Before(end) {
		return b.refuse(ctx, started, end)
	}
	return nil
}

// confirm returns nil if a stored grant may be used. at is the appliedAt of its change.
func (b *restartGrace) confirm(ctx context.Context, lease time.Duration, at time.Time) error {
	if b.store == nil || !b.store.Forgets() {
		return nil
	}
	up, err := request(ctx, &b.p.requests, b.store.Uptime)
	if err != nil {
		return err
	}
	started := time.Now().Add(-up)
	if end := b.end(started, lease); at.Before(end) {
		return b.refuse(ctx, started, end)
	}
	b.mu.Lock()
	recovered := !b.until.IsZero() && !at.Before(b.until)
	if recovered {
		b.until = time.Time{}
	}
	b.mu.Unlock()
	if recovered {
		b.p.engine.Observe(ctx, core.Event{Type: core.EventRecovered})
	}
	return nil
}

func (b *restartGrace) end(started time.Time, lease time.Duration) time.Time {
	return started.Add(max(lease, b.p.opts.Lease))
}

// refuse remembers a grace period, reports its beginning, and returns its error.
func (b *restartGrace) refuse(ctx context.Context, started, end time.Time) error {
	b.mu.Lock()
	first := b.until.IsZero()
	if started.After(b.started) {
		b.started = started
	}
	if end.After(b.until) {
		b.until = end
	}
	b.mu.Unlock()
	err := fmt.Errorf("%w: nothing is granted until it has been up for a lease (%v)", errRestarted, end.Sub(started))
	if first {
		b.p.engine.Observe(ctx, core.Event{Type: core.EventDegraded, Err: err})
	}
	return err
}

package driver

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
)

// This file has the fake server for the tests of the option Failover. The comment of the type Failover explains
// their terms: the marker, a check, an epoch and the pause.

// testPause is the option Failover of the tests: how long no lock is granted after a failover.
const testPause = 20 * time.Second

// trustForLessDrift is how much of trustFor a provider relies on: it subtracts 1 % and 2 ms for clock drift.
const trustForLessDrift = trustFor - trustFor/100 - 2*time.Millisecond

// A fakePrimary is an address, and the server behind it. It is also the observer of its engines.
type fakePrimary struct {
	fakeBackend

	state      sync.Mutex       // guards the fields below
	server     string           // the identity of the server that the address leads to
	marker     string           // as the server stores it, or ""
	offset     time.Duration    // of the server's clock
	delay      time.Duration    // of the reply to a read
	err        error            // of every read
	reads      []time.Time      // when each began
	marks      int              // how many markers were written
	confinedTo []string         // the argument of each call of LeaveOthers
	events     []core.EventType // EventDegraded and EventRecovered, which report the pause
}

// newlyPromotedPrimary returns the server "a" without a marker, so that the first acquire begins the pause.
func newlyPromotedPrimary() *fakePrimary { return &fakePrimary{server: "a"} }

// settledPrimary returns the server "a", whose pause is long over.
func settledPrimary() *fakePrimary {
	old := marker{epoch: "old", since: time.Now().Add(-time.Hour).UnixMicro(), server: "a"}
	return &fakePrimary{server: "a", marker: old.String()}
}

// with calls f, which may use the fields that p.state guards.
func (p *fakePrimary) with(f func()) {
	p.state.Lock()
	defer p.state.Unlock()
	f()
}

func (p *fakePrimary) Read(ctx context.Context) (seen Sighting, err error) {
	var delay time.Duration
	p.with(func() {
		p.reads = append(p.reads, time.Now())
		seen = Sighting{Server: p.server, Marker: p.marker, Now: time.Now().Add(p.offset)}
		delay = p.delay
		err = p.err
	})
	return seen, errors.Join(err, Sleep(ctx, delay))
}

func (p *fakePrimary) Mark(_ context.Context, seen Sighting, marker string) error {
	p.with(func() {
		if seen.Server == p.server && seen.Marker == p.marker {
			p.marker = marker
			p.marks++
		}
	})
	return nil
}

func (p *fakePrimary) LeaveOthers(server string) {
	p.with(func() { p.confinedTo = append(p.confinedTo, server) })
}

// connectedServer returns the server to which a provider has last confined its connections.
func (p *fakePrimary) connectedServer() (server string) {
	p.with(func() { server = p.confinedTo[len(p.confinedTo)-1] })
	return server
}

func (p *fakePrimary) Observe(_ context.Context, e core.Event) {
	if e.Type == core.EventDegraded || e.Type == core.EventRecovered {
		p.with(func() { p.events = append(p.events, e.Type) })
	}
}

// failOverTo makes the address lead to another server. Providers notice that at their next check.
func (p *fakePrimary) failOverTo(server string) { p.with(func() { p.server = server }) }

// failOverAndReconnect is failOverTo, except that a new connection of e finds the other server at once.
func (p *fakePrimary) failOverAndReconnect(server string, e *Engine) {
	p.failOverTo(server)
	e.cfg.Failover.Connected(server)
}

// failChecks makes all further checks fail with err, or succeed again if err is nil. Requests for locks still work.
func (p *fakePrimary) failChecks(err error) { p.with(func() { p.err = err }) }

// delayChecks delays the replies to all further checks by d.
func (p *fakePrimary) delayChecks(d time.Duration) { p.with(func() { p.delay = d }) }

// checkCount lets the checks that are due begin, and returns how many reads of the marker there have been.
func (p *fakePrimary) checkCount() (n int) {
	synctest.Wait()
	p.with(func() { n = len(p.reads) })
	return n
}

// open returns an engine whose option Failover is testPause. The method engine returns one without the option.
func (p *fakePrimary) open(t *testing.T) *Engine { return p.openAt(t, lease.System()) }

// openAt is open with a clock of the test.
func (p *fakePrimary) openAt(t *testing.T, clock lease.Clock) *Engine {
	t.Helper()
	f, err := NewFailover(testPause, p)
	if err != nil {
		t.Fatal(err)
	}
	return p.engineAt(t, clock, func(c *Config) {
		c.Failover = f
		c.Observer = p
		c.Lease = p.lease()
	})
}

// openWithReadHook is open, except that each read of the marker first calls onRead, with a number that counts from 1.
// An error of onRead fails the read.
func (p *fakePrimary) openWithReadHook(t *testing.T, onRead func(ctx context.Context, n int) error) *Engine {
	e := p.open(t)
	e.cfg.Failover.primary = &hookedPrimary{fakePrimary: p, onRead: onRead}
	return e
}

// A hookedPrimary implements openWithReadHook.
type hookedPrimary struct {
	*fakePrimary
	onRead func(ctx context.Context, n int) error
	calls  atomic.Int64
}

func (p *hookedPrimary) Read(ctx context.Context) (Sighting, error) {
	if err := p.onRead(ctx, int(p.calls.Add(1))); err != nil {
		return Sighting{}, err
	}
	return p.fakePrimary.Read(ctx)
}

// checkNow makes the check that the engine otherwise makes in the background, and returns its error.
func checkNow(t *testing.T, e *Engine) error {
	return e.cfg.Failover.check(t.Context(), mayMark)
}

// wantErrorOfThePause ends the test unless err says that grants are paused after a failover, and blames no holder.
func wantErrorOfThePause(t *testing.T, err error) {
	t.Helper()
	if e := core.Explain(err); e.Class != core.NotReady || e.Option != failoverOption || errors.Is(err, core.ErrNotAcquired) {
		t.Fatalf("the error is %v, want that of the pause", err)
	}
}

// wantLostWithin ends the test unless the hold is lost within the limit from now.
func wantLostWithin(t *testing.T, h core.Handle, limit time.Duration) {
	t.Helper()
	if took := lostAfter(t, h, time.Now()); took > limit {
		t.Fatalf("the hold was lost after %v, want at most %v", took, limit)
	}
}

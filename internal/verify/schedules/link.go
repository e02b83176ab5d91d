package schedules

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A link is the simulated network between a node and the server.
type link struct {
	Schedule
	plan
	node       uint64
	calls      atomic.Uint64
	healed     *atomic.Bool    // no more faults are injected
	cut        atomic.Bool     // no message gets through
	down       *atomic.Bool    // the server is down
	faultState *faultState     // of the node
	inFlight   *sync.WaitGroup // messages in flight; virtual time must not end before they arrive
}

// The faultState of a node is shared by all its links.
type faultState struct {
	faults  atomic.Int64 // how many calls had a fault
	focused atomic.Int64 // how many of the next calls have the fault rate of plan.focus

	replyDelay atomic.Int64 // of every reply and message, in nanoseconds
}

func (l *link) replyDelay() time.Duration { return time.Duration(l.faultState.replyDelay.Load()) }

// focusNextCalls marks the start of an operation. Most calls are renewals and polls. With
// one fault rate for all calls, few operations would get far enough to go wrong.
func (f *faultState) focusNextCalls() { f.focused.Store(2) }

// A delivery is what the network does to one call.
type delivery struct {
	outbound, back         time.Duration // how long the messages take
	requestLost, replyLost bool
	twice                  time.Duration // the request comes again after that; 0: it does not
	reset                  time.Duration // the connection fails after that; 0: silence
}

// A fault is a kind of failure of a call.
type fault int

const (
	lostRequest fault = iota
	lostReply
	lateRequest
	lateReply
	slowBothWays
	duplicate // the request is delivered twice, the copy late
	anyFault
)

// nextDelivery decides what happens to the next call.
func (l *link) nextDelivery() delivery {
	r := l.rng(100+l.node, l.calls.Add(1))
	f := delivery{outbound: between(r, 0, 3*time.Millisecond), back: between(r, 0, 3*time.Millisecond)}
	if l.hot {
		f.outbound, f.back = f.outbound/20, f.back/20
	}
	if l.distance > 0 {
		f.outbound = between(r, l.distance*2/5, l.distance*3/5)
		f.back = between(r, l.distance*2/5, l.distance*3/5)
	}
	f.back += l.replyDelay()
	faultRate := l.faultRate
	if l.faultState.focused.Add(-1) >= 0 && faultRate > 0 {
		faultRate = max(faultRate, l.focus)
	}
	if l.healed.Load() || r.Float64() > faultRate {
		return f
	}
	l.faultState.faults.Add(1)
	if r.Float64() < l.resets {
		f.reset = between(r, 1, defaultLease/2)
	}
	kind := l.usualFault
	if kind == anyFault || r.IntN(3) == 0 {
		kind = fault(r.IntN(int(anyFault)))
	}
	switch kind {
	case lostRequest:
		f.requestLost = true
	case lostReply:
		f.replyLost = true
	case lateRequest:
		f.outbound = between(r, 0, defaultLease+defaultLease/2)
	case lateReply:
		f.back = between(r, 0, defaultLease+defaultLease/2)
	case slowBothWays:
		f.outbound, f.back = between(r, 0, defaultLease/3), between(r, 0, defaultLease/3)
	case duplicate:
		f.twice = between(r, 1, []time.Duration{defaultLease / 8, defaultLease + defaultLease/2}[r.IntN(2)])
	}
	return f
}

var errReset = errors.New("connection reset")

// call runs do on the server: once, not at all, or twice, and perhaps after call has
// returned. An error means that the outcome is unknown.
func call[T any](ctx context.Context, w *link, do func() T) (response T, err error) {
	if response, err = exchange(ctx, w, true, do); err != nil {
		err = fmt.Errorf("%w: %w", core.ErrUnavailable, err)
	}
	return response, err
}

// exchange is like call, but does not wrap its error. The request may be duplicated only
// if twice is set.
func exchange[T any](ctx context.Context, w *link, twice bool, do func() T) (response T, err error) {
	if err := w.checkLogin(ctx); err != nil {
		return response, err
	}
	f := w.nextDelivery()
	replies := make(chan T, 2)
	if !w.cut.Load() && !f.requestLost {
		send := func(after time.Duration) {
			time.Sleep(after)
			if w.down.Load() {
				return
			}
			reply := do()
			time.Sleep(f.back)
			if !f.replyLost && !w.cut.Load() {
				replies <- reply
			}
		}
		w.inFlight.Go(func() { send(f.outbound) })
		if f.twice > 0 && twice {
			w.inFlight.Go(func() { send(f.outbound + f.twice) })
		}
	}
	var reset <-chan time.Time
	if f.reset > 0 {
		timer := time.NewTimer(f.reset)
		defer timer.Stop()
		reset = timer.C
	}
	select {
	case response = <-replies:
		return response, nil
	case <-reset:
		return response, errReset
	case <-ctx.Done():
		return response, ctx.Err()
	}
}

// fault injects the same faults into core/memory, which calls it for each message.
func (l *link) fault(ctx context.Context) error {
	if err := l.checkLogin(ctx); err != nil {
		return err
	}
	f := l.nextDelivery()
	delay, lost := f.outbound, f.requestLost || l.cut.Load() || l.down.Load()
	if lost {
		delay = f.reset
	}
	var end <-chan time.Time // never, for silence
	if !lost || f.reset > 0 {
		timer := time.NewTimer(delay)
		defer timer.Stop()
		end = timer.C
	}
	select {
	case <-end:
	case <-ctx.Done():
		return ctx.Err()
	}
	if lost || l.cut.Load() {
		return errReset
	}
	return nil
}

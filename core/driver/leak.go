package driver

import (
	"runtime"
	"time"

	"github.com/distlock/distlock-go/core/internal/pin"
)

// cleanupDelay is the period of the leak detector's timer. A handle gets its cleanup after one
// to two periods.
const cleanupDelay = 100 * time.Millisecond

// A leakDetector releases the holds of handles that the program has dropped. Each handle gets
// a runtime cleanup, which releases the hold when the garbage collector finds the handle
// unreachable.
//
// Adding and stopping a cleanup costs as much as a tenth of an acquire and release, and most
// holds end too soon to need one. So a new hold keeps its handle alive, and a timer adds the
// cleanup later. Until then a dropped handle is not found, as if the garbage collector ran a
// little later. The fields are guarded by Engine.mu.
type leakDetector struct {
	engine  *Engine
	enabled bool // see cleanupsAllowed
	timer   *time.Timer
	armed   bool   // the timer is set, and counted in Engine.work
	round   uint32 // counts how often the timer has fired
}

// A handleWatch is the part of a hold that belongs to the leakDetector.
type handleWatch struct {
	// Guarded by Engine.mu.
	round      uint32 // leakDetector.round when the hold began
	hasCleanup bool   // the timer has chosen the hold for addCleanup

	// Guarded by hold.mu.
	handle  *handle         // keeps the handle alive until it has a cleanup
	cleanup runtime.Cleanup // of the handle
}

// track starts the delay for h, which was just added to Engine.holds. The caller holds
// Engine.mu.
func (d *leakDetector) track(h *hold) {
	if !d.enabled {
		return
	}
	h.gc.round = d.round
	if d.armed {
		return
	}
	d.armed = true
	d.engine.work.Add(1)
	d.arm()
}

func (d *leakDetector) arm() {
	if d.timer == nil {
		d.timer = time.AfterFunc(cleanupDelay, d.onTimer)
	} else {
		d.timer.Reset(cleanupDelay)
	}
}

// onTimer adds a cleanup to the handle of each hold that already existed at the previous call.
// In Engine.holds the newest holds come first, and those with a cleanup come last.
func (d *leakDetector) onTimer() {
	e := d.engine
	var old []*hold
	e.mu.Lock()
	h := e.holds.first
	for ; h != nil && h.gc.round == d.round; h = h.entry.next {
	}
	pending := e.holds.first != h
	for ; h != nil && !h.gc.hasCleanup; h = h.entry.next {
		h.gc.hasCleanup = true
		old = append(old, h)
	}
	d.round++
	d.armed = pending && !e.closed
	if d.armed {
		d.arm()
	}
	again := d.armed
	e.mu.Unlock()
	for _, h := range old {
		h.addCleanup()
	}
	if !again {
		e.work.Done()
	}
}

// stop stops the timer when the engine closes.
func (d *leakDetector) stop() {
	d.engine.mu.Lock()
	stopped := d.armed && d.timer.Stop()
	d.armed = d.armed && !stopped
	d.engine.mu.Unlock()
	if stopped {
		d.engine.work.Done()
	}
}

// cleanupsAllowed reports whether cleanups may be used. In a testing/synctest bubble
// they may not: the runtime calls them outside of the bubble, where touching a
// channel of the bubble is fatal.
func cleanupsAllowed() bool { return !pin.InBubble() }

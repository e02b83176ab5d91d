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

// onTimer adds a cleanup to the handle of each hold that has lasted for a whole period of the timer. It sets the
// timer again if younger holds remain.
func (d *leakDetector) onTimer() {
	e := d.engine
	e.mu.Lock()
	due, youngerRemain := d.takeDueHolds()
	d.round++
	again := youngerRemain && !e.closed
	d.armed = again
	if again {
		d.arm()
	}
	e.mu.Unlock()

	for _, h := range due {
		h.addCleanup()
	}
	if !again {
		e.work.Done() // Close waits for as long as the timer is armed.
	}
}

// takeDueHolds marks and returns the holds that began before the timer's current round and have no cleanup yet.
// The caller holds Engine.mu.
func (d *leakDetector) takeDueHolds() (due []*hold, youngerRemain bool) {
	// The list is in order of age: first the holds of this round, then those that are due, then those with a cleanup.
	h := d.engine.holds.first
	for h != nil && h.gc.round == d.round {
		youngerRemain = true
		h = h.entry.next
	}
	for h != nil && !h.gc.hasCleanup {
		h.gc.hasCleanup = true
		due = append(due, h)
		h = h.entry.next
	}
	return due, youngerRemain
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

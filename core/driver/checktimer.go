package driver

import (
	"context"
	"time"
)

// minCheckInterval keeps an address that alternates between servers from causing a flood of connections.
const minCheckInterval = 250 * time.Millisecond

// A checkTimer runs the checks of a provider's address, one at a time, while the provider holds or waits. An idle
// provider sends nothing; its next acquire starts the check that is overdue.
type checkTimer struct {
	engine *Engine
	check  func(context.Context) time.Duration // returns the interval from its start to the next; nil: no checks
	tasks  Tasks

	// Guarded by Engine.mu.
	timer   *time.Timer // nil while the provider is idle; it has fired while a check runs
	began   time.Time   // of the last check
	due     time.Time   // of the next check
	overdue bool        // an acquire has found the check due, so it runs even if that hold has ended
}

// start sets the timer, unless it is set. The caller holds Engine.mu.
func (t *checkTimer) start() {
	if t.check == nil || t.timer != nil {
		return
	}
	left := time.Until(t.due)
	t.overdue = left <= 0
	t.timer = time.AfterFunc(left, func() { t.tasks.Go(t.run) })
}

func (t *checkTimer) run() {
	if !t.begin() {
		return
	}
	interval := t.check(t.engine.ctx)
	t.engine.mu.Lock()
	defer t.engine.mu.Unlock()
	t.due = t.began.Add(interval)
	t.timer.Reset(time.Until(t.due))
}

// begin records the start of a check that is due. If the provider is idle or closed, it turns the timer off
// instead, and returns false.
func (t *checkTimer) begin() bool {
	e := t.engine
	e.mu.Lock()
	defer e.mu.Unlock()
	needed := t.overdue || e.holds.first != nil || e.waits.first != nil
	if e.closed || !needed {
		t.timer = nil
		return false
	}
	t.overdue = false
	t.began = time.Now()
	return true
}

// hurry makes the next check due as soon as possible, unless one is running.
func (t *checkTimer) hurry() {
	t.engine.mu.Lock()
	defer t.engine.mu.Unlock()
	t.due = t.began.Add(minCheckInterval)
	if t.timer != nil && t.timer.Stop() {
		t.timer.Reset(time.Until(t.due))
	}
}

// close waits for the check that is running. The engine's context has ended.
func (t *checkTimer) close() {
	t.tasks.Close()
	t.engine.mu.Lock()
	defer t.engine.mu.Unlock()
	if t.timer != nil {
		t.timer.Stop()
	}
}

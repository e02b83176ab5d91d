package driver

import (
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A holdList is a linked list of holds, or of acquires that may become one, the newest first.
// It is guarded by Engine.mu.
type holdList struct{ first *hold }

// A listEntry is the place of a hold in Engine.holds, or of its acquire in Engine.waits. It is guarded by Engine.mu.
type listEntry struct {
	next    *hold         // the next older one
	prev    *hold         // the next newer one
	at      time.Duration // when the hold or the acquire began, since Engine.start
	waiting bool          // the list is Engine.waits; only the acquire changes that
}

func (l *holdList) add(h *hold) {
	h.entry.next = l.first
	if h.entry.next != nil {
		h.entry.next.entry.prev = h
	}
	l.first = h
}

func (l *holdList) remove(h *hold) {
	if h.entry.prev != nil {
		h.entry.prev.entry.next = h.entry.next
	} else {
		l.first = h.entry.next
	}
	if h.entry.next != nil {
		h.entry.next.entry.prev = h.entry.prev
	}
	h.entry.next = nil
	h.entry.prev = nil // add relies on this when an acquire moves to the list of holds.
}

// describeHolds describes a list of holds, the oldest first. start is Engine.start.
func (l *holdList) describeHolds(start time.Time) []core.Use {
	var all []core.Use
	for h := l.first; h != nil; h = h.entry.next {
		if h.mode.isGate || IsInternalName(h.mode.name) {
			continue // The gate of a semaphore is not a permit, and an internal lock is not the user's.
		}
		use := useOf(h, start)
		use.Token = h.claim.Token()
		all = append(all, use)
	}
	slices.Reverse(all)
	return all
}

// describeWaits describes a list of acquires in progress, the oldest first. start is Engine.start.
func (l *holdList) describeWaits(start time.Time) []core.Use {
	var all []core.Use
	for h := l.first; h != nil; h = h.entry.next {
		if IsInternalName(h.mode.name) {
			continue // An internal lock is not the user's.
		}
		use := useOf(h, start)
		use.Err = h.wait.cause
		use.Standby = h.wait.standby
		all = append(all, use)
	}
	slices.Reverse(all)
	return all
}

// useOf returns the fields that the descriptions of holds and of acquires have in common.
func useOf(h *hold, start time.Time) core.Use {
	return core.Use{Kind: h.mode.kind, Name: h.mode.name, Shared: h.mode.shared, Since: start.Add(h.entry.at)}
}

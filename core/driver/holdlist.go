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
	next, prev *hold
	at         time.Duration // when the hold or the acquire began, since Engine.start
	waiting    bool          // the list is Engine.waits; only the acquire changes that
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
	h.entry.next, h.entry.prev = nil, nil
}

// uses describes a list, the oldest first. start is Engine.start.
func (l *holdList) uses(start time.Time, held bool) []core.Use {
	var all []core.Use
	for h := l.first; h != nil; h = h.entry.next {
		if h.mode.isGate && held || IsInternalName(h.mode.name) {
			continue // A gate is not a permit, and an internal lock is not the user's.
		}
		u := core.Use{Kind: h.mode.kind, Name: h.mode.name, Shared: h.mode.shared, Since: start.Add(h.entry.at), Err: h.wait.cause, Standby: h.wait.standby}
		if held {
			u.Token, u.Err, u.Standby = h.claim.Token(), nil, false
		}
		all = append(all, u)
	}
	slices.Reverse(all)
	return all
}

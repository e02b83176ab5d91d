package core

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// A memberWatch finds the members of a PartitionGroup that have died. The members form a ring by their IDs, and each
// checks those after itself, up to the first live one. So a member's cost does not grow with the group.
//
// A member is dead when its lock is free. With watched leases that would be too late: the others must begin to
// try its partitions right after the crash, because each lease ends only when they have watched it. So there the
// members send heartbeats. A false alarm moves nothing, because the partitions of a live member stay held.
type memberWatch struct {
	member   *groupMember
	wake     wakeup
	checkAll atomic.Bool        // the next round goes around the whole ring
	peers    map[int]*peerState // of the members that the last round has checked
}

// A peerState is what a memberWatch has seen of another member.
type peerState struct {
	heartbeat  uint32    // of the last report that was read
	changedAt  time.Time // when that heartbeat was first seen; zero before the first read
	hasChanged bool      // two different heartbeats were seen
	freeSince  time.Time // when the lock of the departed member was first found free, or zero
}

func newMemberWatch(m *groupMember) *memberWatch {
	return &memberWatch{member: m, wake: newWakeup(), peers: make(map[int]*peerState)}
}

func (w *memberWatch) run(ctx context.Context) {
	interval := w.member.store.watchInterval
	if w.member.store.watchedLeases {
		interval = w.member.store.heartbeatInterval
	}
	for began := time.Now(); w.wake.sleep(ctx, max(interval-time.Since(began), writeDelay)); {
		began = time.Now()
		w.round(ctx)
	}
}

// checkEverybody is for a member that has found a free partition. The watcher of its holder may be paused or dead.
func (w *memberWatch) checkEverybody() {
	w.checkAll.Store(true)
	w.wake.signal()
}

func (w *memberWatch) round(ctx context.Context) {
	view := w.member.view.Load()
	live := 1 // how many live members the round still has to find
	if w.checkAll.Swap(false) {
		live = roster.MaxMembers
	} else if w.member.store.lease == 0 {
		live = 2 // A paused member keeps its lock, and watches nobody.
	}
	var checked roster.IDs
	for id := range view.Listed.After(view.id) {
		checked.Add(id)
		if w.peers[id] == nil {
			w.peers[id] = new(peerState)
		}
		if !view.Alive.Has(id) {
			w.checkDeparted(ctx, id, view.Listed.Len())
		} else if w.checkAlive(ctx, id) {
			live--
		}
		if live == 0 {
			break
		}
	}
	maps.DeleteFunc(w.peers, func(id int, _ *peerState) bool { return !checked.Has(id) })
}

// checkAlive marks the member as departed if it seems dead. It reports whether the round can stop there,
// because the member watches the next ones or the backend fails.
func (w *memberWatch) checkAlive(ctx context.Context, id int) (stop bool) {
	peer := w.peers[id]
	peer.freeSince = time.Time{}
	if w.member.store.watchedLeases {
		asked := time.Now()
		report, err := readStored[roster.Report](ctx, w.member.store, w.member.store.memberLock(id))
		if err != nil {
			return true
		}
		if peer.changedAt.IsZero() || report.Heartbeat != peer.heartbeat {
			peer.hasChanged = !peer.changedAt.IsZero()
			peer.heartbeat = report.Heartbeat
			peer.changedAt = asked
		}
		if silence := asked.Sub(peer.changedAt); silence < w.member.store.maxSilence {
			return peer.hasChanged && silence == 0
		}
	} else if !w.isFree(ctx, id) {
		return true
	}
	var change rosterChange
	change.depart.Add(id)
	w.member.request(change)
	return false
}

// checkDeparted removes the member from the roster once all of its holds have ended, and offers them a last time.
// It does not wait for that if IDs become scarce, as they do while processes crash faster than that wait.
func (w *memberWatch) checkDeparted(ctx context.Context, id, listed int) {
	store := w.member.store
	peer := w.peers[id]
	if peer.freeSince.IsZero() {
		if !w.isFree(ctx, id) {
			return
		}
		peer.freeSince = time.Now()
	}
	if time.Since(peer.freeSince) < store.expirySpread() && listed < roster.MaxMembers {
		return
	}
	if report, err := readStored[roster.Report](ctx, store, store.memberLock(id)); err == nil {
		change := rosterChange{offer: report.Partitions}
		change.unlist.Add(id)
		w.member.request(change)
		delete(w.peers, id)
	}
}

// isFree reports whether the lock of a member is known to be free.
func (w *memberWatch) isFree(ctx context.Context, id int) bool {
	h, err := w.member.store.tryMemberLock(ctx, id)
	if err == nil {
		release(ctx, h)
	}
	return err == nil
}

// A memberReporter writes the roster.Report of this member. A report that is lost only makes the others search
// for the partitions after a crash, so no error stops the member. It is safe for concurrent use.
type memberReporter struct {
	store   *groupStore
	writing chan struct{} // has an element while a goroutine uses the fields below
	handle  Handle        // of the member lock, or nil
	report  roster.Report
	stored  bool // the backend has confirmed the last write
}

func newMemberReporter(s *groupStore) *memberReporter {
	return &memberReporter{store: s, writing: make(chan struct{}, 1)}
}

// setHandle stores the report under a new member lock.
func (r *memberReporter) setHandle(ctx context.Context, h Handle) {
	r.update(ctx, func() {
		r.handle = h
		r.stored = false
	})
}

// include makes sure that the report has these partitions. With only, it removes all others.
func (r *memberReporter) include(ctx context.Context, partitions roster.Filter, only bool) {
	r.update(ctx, func() {
		if !only {
			partitions.Merge(r.report.Partitions)
		}
		r.stored = r.stored && partitions == r.report.Partitions
		r.report.Partitions = partitions
	})
}

// sendHeartbeats writes a little more often than the watcher reads, so that each read finds a new heartbeat.
func (r *memberReporter) sendHeartbeats(ctx context.Context) {
	for began := time.Now(); sleep(ctx, max(r.store.heartbeatInterval*9/10-time.Since(began), writeDelay)) == nil; {
		began = time.Now()
		r.update(ctx, func() { r.stored = false })
	}
}

// update calls change, and then writes the report unless it is stored.
func (r *memberReporter) update(ctx context.Context, change func()) {
	select {
	case r.writing <- struct{}{}:
		defer func() { <-r.writing }()
	case <-ctx.Done():
		return
	}
	if change(); r.stored || r.handle == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.store.reportTimeout)
	defer cancel()
	r.report.Heartbeat++
	r.stored = WriteValue(ctx, r.handle, roster.Encode(r.report)) == nil
}

package balance

import (
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// A Watch finds the members that have died. The members form a ring by their IDs, and each checks those after
// itself, up to the first that is active and lives. So a member's cost does not grow with the group.
//
// A member is dead when its lock is free. With watched leases that would be too late: the others must begin to
// try its partitions right after the crash, because each lease ends only when they have watched it. So there the
// members send heartbeats. A false alarm takes no partition from a live member, whose locks stay held. The others may
// rebalance until that member has added itself again.
type Watch struct {
	member *Membership

	ring        []int        // the members that this round has not reached
	missing     int          // how many live members this round has yet to find
	foundSilent bool         // this round has found a member whose heartbeat is overdue
	peers, last map[int]peer // what this round and the one before it have seen, by ID
}

// A peer is what a Watch has seen of another member.
type peer struct {
	heartbeat uint32    // of the last report that was read
	seenAt    time.Time // when that heartbeat was first read; zero before the first read
	expiredAt time.Time // when all holds of the departed member have ended; zero until its lock was found free
}

// A Probe is a request that checks another member.
type Probe struct {
	ID        int
	Heartbeat bool // read its report for [Watch.SawHeartbeat], instead of trying its lock for [Watch.SawLock]
}

// NewWatch returns the watch of a member.
func NewWatch(m *Membership) *Watch { return &Watch{member: m} }

// BeginRound returns the time until the next round. A round ends early if a request fails.
func (w *Watch) BeginRound() time.Duration {
	m := w.member
	w.ring = slices.Collect(m.view.Listed.After(m.view.id))
	w.last = w.peers
	w.peers = make(map[int]peer)
	w.foundSilent = false
	w.missing = 1
	if m.times.Lease == 0 {
		w.missing = 2 // A paused member keeps its lock, and watches nobody.
	}
	if m.times.Watched {
		return m.times.Tick
	}
	return m.times.Recheck
}

// Next returns the next probe of the round, if there is one. On its way it unlists the departed members whose holds have
// ended, and offers those a last time. It does not wait for that if a crash loop has used up the IDs.
func (w *Watch) Next(now time.Time) (_ Probe, ok bool) {
	m := w.member
	for w.missing > 0 && len(w.ring) > 0 {
		id := w.ring[0]
		w.ring = w.ring[1:]
		w.peers[id] = w.last[id]
		switch expiredAt := w.peers[id].expiredAt; {
		case m.view.Alive.Has(id):
			return Probe{ID: id, Heartbeat: m.times.Watched}, true
		case expiredAt.IsZero():
			return Probe{ID: id}, true
		case due(now, expiredAt), m.view.Listed.Len() == roster.MaxMembers:
			if partitions, known := m.reports[id]; known {
				m.pending.unlist.Add(id)
				m.pending.offer.Merge(partitions)
			}
		}
	}
	return Probe{}, false
}

// SawLock takes the result of a try of a member's lock.
func (w *Watch) SawLock(now time.Time, id int, free bool) {
	delete(w.peers, id)
	if !free {
		w.foundLive(id)
		return
	}
	w.member.pending.depart.Add(id)
	w.peers[id] = peer{expiredAt: now.Add(w.member.times.expirySpread())}
}

// SawHeartbeat takes the heartbeat of a read that was sent at that time.
//
// The members behind a silent one are first read a tick later than that member. One missed heartbeat is enough for them,
// so that members which die together, as on one host, are found as soon as a single one.
func (w *Watch) SawHeartbeat(sent time.Time, id int, heartbeat uint32) {
	limit := w.member.times.Notice
	if w.foundSilent {
		limit = w.member.times.Heartbeat()
	}
	current := peer{heartbeat: heartbeat, seenAt: sent}
	switch before := w.peers[id]; {
	case before.seenAt.IsZero():
		w.peers[id] = current
	case heartbeat != before.heartbeat:
		w.peers[id] = current
		w.foundLive(id)
	case due(sent, before.seenAt.Add(limit)):
		w.foundSilent = true
		w.member.pending.depart.Add(id)
	}
}

// foundLive leaves the rest of the ring to that member, unless it has no share: the dead processes of a crash loop
// look like such members.
func (w *Watch) foundLive(id int) {
	if w.member.view.Active.Has(id) {
		w.missing--
	}
}

package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// A groupMember keeps one call of PartitionGroup.Run in the roster. It reads the roster every second, and writes
// the changes that its balancer and its memberWatch ask for. The roster is only advice:
//
//   - The process dies: its member lock becomes free, and a memberWatch marks it as departed.
//   - The member is marked by mistake, or the roster is lost or restored: the member adds itself again.
//   - The reply to a write is lost: the change is repeated. That costs others a few tries.
//   - The roster cannot be read or written, for example because a paused process has its lock: the member
//     keeps its last share, and its balancer tries every partition.
type groupMember struct {
	store    *groupStore
	fail     func(error) // ends Run with that error
	reporter *memberReporter
	watch    *memberWatch
	wake     wakeup
	view     atomic.Pointer[groupView]
	leaving  atomic.Bool // the functions of all partitions were told to return
	broken   atomic.Bool // see probation

	mu      sync.Mutex
	pending rosterChange // not written yet

	// Only the goroutine of run uses the rest, and leave after that has ended.
	next       groupView             // what the next round publishes
	handle     Handle                // of the member lock, or nil
	left       bool                  // the member is making its last write
	listHash   roster.Hash           // of the list that the member had at its last write
	rotatedAt  time.Time             // when the current offers of the roster were first seen
	departures map[int]roster.Filter // the reports of departed members
}

// A groupView is what a member knows of its group at one moment.
type groupView struct {
	roster.Roster

	id         int           // of this member, or -1 before it has one
	joined     bool          // the member has been in the roster
	checksList bool          // when the member joined, it was alone or the lists differed
	departed   roster.Filter // what departed members may still hold
	err        error         // of the last round
	outdated   bool          // the roster could not be read or written for requestTimeout
}

// A rosterChange is what a member wants to write. The zero value changes nothing.
type rosterChange struct {
	offer  roster.Filter
	wanted int        // how many partitions the member lacks
	depart roster.IDs // members that seem to have died
	unlist roster.IDs // departed members that hold nothing any more
}

func (c *rosterChange) merge(other rosterChange) {
	c.offer.Merge(other.offer)
	c.wanted = max(c.wanted, other.wanted)
	for id := range other.depart.All() {
		c.depart.Add(id)
	}
	for id := range other.unlist.All() {
		c.unlist.Add(id)
	}
}

// writeDelay comes before each round, so that releases which come together share a write.
const writeDelay = 50 * time.Millisecond

func newGroupMember(g *PartitionGroup, fail func(error)) *groupMember {
	m := &groupMember{store: newGroupStore(g), fail: fail, wake: newWakeup()}
	m.reporter = newMemberReporter(m.store)
	m.watch = newMemberWatch(m)
	m.departures = make(map[int]roster.Filter)
	m.next.id = -1
	m.publish()
	return m
}

// start starts the member's goroutines. They outlast ctx, because a member that is stopping still offers what it
// releases. leave ends them; its argument says whether the backend has confirmed all releases.
func (m *groupMember) start(ctx context.Context) (leave func(confirmed bool)) {
	detached := wait.With(context.WithoutCancel(ctx), wait.Settings{})
	alive, stop := context.WithCancel(detached)
	var tasks sync.WaitGroup
	tasks.Go(func() { m.run(alive) })
	tasks.Go(func() { m.watch.run(alive) })
	if m.store.watchedLeases {
		tasks.Go(func() { m.reporter.sendHeartbeats(alive) })
	}
	return func(confirmed bool) {
		stop()
		tasks.Wait()
		m.leave(detached, confirmed)
	}
}

// request has the change written soon.
func (m *groupMember) request(change rosterChange) {
	m.enqueue(change)
	m.wake.signal()
}

func (m *groupMember) enqueue(change rosterChange) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pending.merge(change)
}

func (m *groupMember) takePending() rosterChange {
	m.mu.Lock()
	defer m.mu.Unlock()
	change := m.pending
	m.pending = rosterChange{}
	return change
}

// offer tells the other members that a partition may be free.
func (m *groupMember) offer(p partition) {
	var change rosterChange
	change.offer.Add(p.hash)
	m.request(change)
}

// beginLeaving raises the shares of the others, while the functions of this member return.
func (m *groupMember) beginLeaving() {
	m.leaving.Store(true)
	m.wake.signal()
}

func (m *groupMember) run(ctx context.Context) {
	problem := lastingProblem{store: m.store, problem: "a partition group cannot update its members", solved: "the partition group can update its members again"}
	for {
		began := time.Now()
		before := m.next.Roster
		err := m.round(ctx)
		if ctx.Err() != nil {
			return
		}
		if m.isFatal(err) {
			m.fail(err)
			return
		}
		busy := errors.Is(err, ErrNotAcquired)
		if busy && m.next.Roster != before { // Others write, so the lock is not stuck.
			err = nil
		}
		m.next.err = err
		m.next.outdated = problem.record(ctx, began, err)
		m.publish()
		if !m.wake.sleep(ctx, m.store.rosterInterval-writeDelay-time.Since(began)) || sleepJittered(ctx, writeDelay) != nil {
			return
		}
	}
}

// isFatal reports whether the error of a round ends Run.
func (m *groupMember) isFatal(err error) bool {
	lasting := IsMistake(err) || errors.Is(err, ErrInvalid) || errors.Is(err, errors.ErrUnsupported)
	atFirstContact := lasting && !m.next.joined
	return atFirstContact || errors.Is(err, ErrClosed)
}

func (m *groupMember) publish() {
	view := m.next
	m.view.Store(&view)
	m.store.group.changed.signal()
}

// round reads the roster, and writes what it lacks.
func (m *groupMember) round(ctx context.Context) error {
	current, err := readStored[roster.Roster](ctx, m.store, m.store.rosterLock)
	if err != nil {
		return err
	}
	m.setRoster(current)
	m.publish() // The write may take a while.
	var noID error
	if !m.hasID() && !m.leaving.Load() {
		noID = m.takeID(ctx)
	}
	change := m.takePending()
	corrected := current
	m.setOwnEntry(&corrected, m.store.group.list.Load())
	joins := m.hasID() && !m.next.joined // The reply to an earlier write may have been lost.
	if joins || corrected != current || change != (rosterChange{}) {
		err = m.write(ctx, change)
	}
	return cmp.Or(noID, err, m.readDepartures(ctx))
}

func (m *groupMember) hasID() bool { return m.handle != nil && m.handle.Err() == nil }

func (m *groupMember) setRoster(current roster.Roster) {
	if m.rotatedAt.IsZero() || current.Previous.Last != m.next.Previous.Last {
		m.rotatedAt = time.Now()
	}
	m.next.Roster = current
}

// takeID acquires a member lock: the one that the member has lost, or else one that is not listed. It prefers
// small IDs, because each ID that was ever used leaves a value behind.
func (m *groupMember) takeID(ctx context.Context) error {
	if m.handle != nil {
		release(ctx, m.handle)
		m.handle = nil
	}
	var ids []int
	if m.next.id >= 0 {
		ids = append(ids, m.next.id)
	}
	for id := range roster.MaxMembers {
		if !m.next.Listed.Has(id) && id != m.next.id {
			ids = append(ids, id)
		}
	}
	for among := 1; len(ids) > 0; among = min(2*among, len(ids)) { // Members that start together spread out.
		i := rand.N(among)
		h, err := m.store.tryMemberLock(ctx, ids[i])
		if err == nil {
			m.setID(ctx, ids[i], h)
		}
		if !errors.Is(err, ErrNotAcquired) {
			return err
		}
		ids = slices.Delete(ids, i, i+1)
	}
	return fmt.Errorf("the group has %d members already, so this one takes only partitions that stay free", roster.MaxMembers)
}

func (m *groupMember) setID(ctx context.Context, id int, h Handle) {
	if former := m.next.id; former >= 0 && former != id {
		var change rosterChange
		change.depart.Add(former)
		m.enqueue(change)
	}
	m.handle = h
	m.next.id = id
	m.reporter.setHandle(ctx, h)
}

// write stores the change and this member's own entry. After an error the change is pending again.
func (m *groupMember) write(ctx context.Context, change rosterChange) error {
	list := m.store.group.list.Load()
	var active bool
	current, err := updateStored(ctx, m.store, m.store.rosterLock, func(r *roster.Roster) {
		m.apply(r, change)
		active = m.setOwnEntry(r, list)
	})
	if err != nil {
		m.enqueue(change)
		return err
	}
	m.setRoster(current)
	m.listHash = list.hash
	if active && !m.next.joined {
		m.next.checksList = current.Active.Len() == 1 || !current.HasOneList()
		m.next.joined = true
		m.publish()
		m.watch.wake.signal() // The roster may be full of members that died long ago.
	}
	return nil
}

func (m *groupMember) apply(r *roster.Roster, change rosterChange) {
	for id := range change.depart.All() {
		r.Depart(id)
	}
	for id := range change.unlist.All() {
		if !r.Alive.Has(id) {
			r.Listed.Remove(id)
		}
	}
	if !change.offer.IsEmpty() {
		r.Offer(change.offer, r.Previous.Last == m.next.Previous.Last && time.Since(m.rotatedAt) >= m.store.offerLifetime)
	}
	r.Wanted += uint32(change.wanted)
}

// setOwnEntry makes the roster right about this member, and reports whether that is active. A new member also
// asks for its share.
func (m *groupMember) setOwnEntry(r *roster.Roster, list *partitionList) (active bool) {
	if !m.hasID() || m.left {
		return false
	}
	spared := m.broken.Load() && r.CanSpare(m.next.id) // If most functions fail, the cause is not the replicas.
	if spared || m.leaving.Load() {
		r.StandBy(m.next.id)
		return false
	}
	r.Activate(m.next.id, list.hash, !m.next.joined || list.hash != m.listHash)
	if !m.next.joined {
		share, _ := r.Share(m.next.id, len(list.sorted), m.store.hash)
		r.Wanted += uint32(share)
	}
	return true
}

// readDepartures reads the report of each departed member once.
func (m *groupMember) readDepartures(ctx context.Context) error {
	departed := m.next.Departed()
	maps.DeleteFunc(m.departures, func(id int, _ roster.Filter) bool { return !departed.Has(id) })
	var all roster.Filter
	for id := range departed.After(m.next.id) {
		if _, known := m.departures[id]; !known {
			report, err := readStored[roster.Report](ctx, m.store, m.store.memberLock(id))
			if err != nil {
				return err
			}
			m.departures[id] = report.Partitions
		}
		all.Merge(m.departures[id])
	}
	m.next.departed = all
	return nil
}

// leave takes the member out of the roster, and releases its lock. If a release of a partition was not confirmed,
// or this write fails, the member stays listed, and the others treat it as one that has crashed.
func (m *groupMember) leave(ctx context.Context, confirmed bool) {
	if m.handle != nil {
		defer release(ctx, m.handle)
	}
	if !m.hasID() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, m.store.leaveTimeout)
	defer cancel()
	m.left = true
	var last rosterChange
	last.depart.Add(m.next.id)
	if confirmed {
		last.unlist.Add(m.next.id)
	}
	m.enqueue(last)
	for busy := true; busy && ctx.Err() == nil; {
		busy = errors.Is(m.write(ctx, m.takePending()), ErrNotAcquired)
	}
}

package balance

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// A Membership keeps one member in the roster. In each round the member reads the roster, and writes its own entry and
// what its [Balancer] and its [Watch] ask for. The roster is only advice:
//
//   - The process dies: its member lock becomes free, and the Watch of another member marks it as departed.
//   - The member is marked by mistake, or the roster is lost or restored: the member adds itself again.
//   - The reply to a write is lost: the change is repeated. That costs others a few tries.
//   - The roster cannot be read or written, for example because a paused process has its lock: the member
//     keeps its last share, and its balancer tries every partition.
type Membership struct {
	times  Times
	group  roster.Hash // of the group's name
	random *rand.Rand

	view      view
	rounds    streak                // of the rounds that have failed
	lastRound roster.Roster         // as it was at the end of the last round
	reports   map[int]roster.Filter // of the departed members, by ID
	rotatedAt time.Time             // when the current offers of the roster were first seen

	pending        change      // not written yet
	noticed        change      // what pending was when it was last no news
	activeList     roster.Hash // of the list of partitions with which the member was last written as active
	leaving        bool        // all functions were told to return
	asideUntil     time.Time   // until then the member wants no share, because nothing works on it
	crashLoopUntil time.Time   // until then the member wants no share, because it may be in a crash loop
}

// A view is what a member knows of its group at one moment.
type view struct {
	roster.Roster

	version  int           // grows with each read and write
	id       int           // of this member, or -1 before it has one
	joined   bool          // the member has been in the roster
	departed roster.Filter // what departed members may still hold

	// mustCheckAll means that the member begins with a check of every partition, because when it joined, no
	// other member was sure to offer it the free ones.
	mustCheckAll bool
}

// aliveWithoutShare reports whether the member is listed as one that lives and has no share.
func (v *view) aliveWithoutShare() bool { return v.Alive.Has(v.id) && !v.Active.Has(v.id) }

// showsFailures reports whether some partition may keep failing. A few minutes cover the longest pause, the good
// work after it, and clocks that differ.
func (v *view) showsFailures(now time.Time) bool {
	return now.Before(time.Unix(int64(v.FailingAt), 0).Add(5 * time.Minute))
}

// A change is what a member wants to write, apart from its own entry. The zero value changes nothing.
type change struct {
	offer   roster.Filter // partitions that may be free
	wanted  int           // how many partitions the member lacks
	depart  roster.IDs    // members that seem to have died
	unlist  roster.IDs    // departed members that hold nothing any more
	failing bool          // a partition keeps failing
}

// NewMembership returns a member of that group which has not joined yet.
func NewMembership(group string, times Times, random *rand.Rand) *Membership {
	return &Membership{times: times, group: roster.HashOf(group), random: random, view: view{id: -1}, reports: make(map[int]roster.Filter)}
}

// Joined reports whether the member has been in the roster.
func (m *Membership) Joined() bool { return m.view.joined }

// TakeNews reports whether the member has got something to write since the last call, which should not wait for the next tick.
func (m *Membership) TakeNews() bool {
	news := m.pending != m.noticed
	m.noticed = m.pending
	return news
}

// SetRoster takes the roster that was just read.
func (m *Membership) SetRoster(now time.Time, current roster.Roster) {
	if m.rotatedAt.IsZero() || current.Previous.Last != m.view.Previous.Last {
		m.rotatedAt = now
	}
	departed := current.Departed()
	for id := range m.view.Active.All() {
		if !current.Active.Has(id) && !departed.Has(id) { // In a rollout, the new members must replace those that leave.
			m.crashLoopUntil = time.Time{}
		}
	}
	m.view.Roster = current
	m.view.version++
}

// idChoices is among how many IDs a new member chooses at first. The IDs decide who gets the larger shares, so with
// a fixed choice the same replica would get them in half of all groups. But each ID that was used leaves a value behind.
const idChoices = 16

// IDsToTry returns the IDs whose locks a member without one should try, in order: its former ID, and then those
// that are not listed. The choice widens with each try, so that members that start together spread out.
func (m *Membership) IDsToTry() (ids []int) {
	var free []int
	for id := range roster.MaxMembers {
		if id == m.view.id {
			ids = append(ids, id)
		} else if !m.view.Listed.Has(id) {
			free = append(free, id)
		}
	}
	for tries := range len(free) {
		i := m.random.IntN(min(idChoices*(1+tries), len(free)))
		ids = append(ids, free[i])
		free = slices.Delete(free, i, i+1)
	}
	return ids
}

// SetID takes the ID whose lock the member has acquired.
func (m *Membership) SetID(id int) {
	if former := m.view.id; former >= 0 && former != id {
		m.pending.depart.Add(former)
	}
	m.view.id = id
}

// A Write is one update of the roster. Its result must go to [Membership.Wrote] or [Membership.WriteFailed].
type Write struct {
	change change
	list   *List // of the member; nil if its own entry is left alone
}

// NextWrite returns what the roster lacks, or nil. hasID says that the member holds the lock of its ID.
func (m *Membership) NextWrite(now time.Time, list *List, hasID bool) *Write {
	w := &Write{change: m.pending}
	m.pending = change{}
	m.noticed = change{}
	if hasID {
		w.list = list
	}
	// A process that dies keeps its share for a lease. One that is restarted again and again would have many shares
	// at once. So a member that starts just after a crash must first live for a lease.
	if !m.view.joined && m.view.Listed != m.view.Alive {
		m.crashLoopUntil = now.Add(m.times.Lease)
	}
	changed := m.view.Roster
	m.Apply(now, w, &changed)
	joins := hasID && !m.view.joined // The reply to an earlier write may have been lost.
	if joins || changed != m.view.Roster {
		return w
	}
	return nil
}

// LastWrite returns the write by which the member leaves. Unless it is known to hold nothing, it stays listed, and
// the others treat it as one that has crashed.
func (m *Membership) LastWrite(holdsNothing bool) *Write {
	last := m.pending
	last.depart.Add(m.view.id)
	if holdsNothing {
		last.unlist.Add(m.view.id)
	}
	return &Write{change: last}
}

// Apply makes the write to r, which may be newer than the roster that the member has read.
func (m *Membership) Apply(now time.Time, w *Write, r *roster.Roster) {
	for id := range w.change.depart.All() {
		r.Depart(id)
	}
	for id := range w.change.unlist.All() {
		if !r.Alive.Has(id) {
			r.Listed.Remove(id)
		}
	}
	if !w.change.offer.IsEmpty() {
		seenByAll := r.Previous.Last == m.view.Previous.Last && due(now, m.rotatedAt.Add(m.times.offerLifetime()))
		r.Offer(w.change.offer, seenByAll)
	}
	r.Wanted += uint32(w.change.wanted)
	if w.change.failing {
		r.FailingAt = uint32(now.Unix())
	}
	if w.list != nil {
		m.setOwnEntry(now, w.list, r)
	}
}

// setOwnEntry makes the roster right about this member. A new member also asks for its share.
func (m *Membership) setOwnEntry(now time.Time, list *List, r *roster.Roster) {
	r.Deactivate(m.view.id)
	switch others := r.Active.Len(); {
	case m.leaving:
	case now.Before(m.crashLoopUntil) && others > 1: // No member is left alone with all partitions.
	case now.Before(m.asideUntil) && 2*others >= r.Alive.Len(): // If most members fail, the cause is not in them.
	default:
		r.Activate(m.view.id, list.hash, list.hash != m.activeList)
		if !m.view.joined {
			share, _ := r.Share(m.view.id, len(list.sorted), m.group)
			r.Wanted += uint32(share)
		}
	}
}

// Wrote takes the roster that the write has stored, and reports whether the member has joined by that write.
func (m *Membership) Wrote(now time.Time, w *Write, stored roster.Roster) (joins bool) {
	m.SetRoster(now, stored)
	if w.list == nil { // The write has left the member's own entry alone.
		return false
	}
	hasShare := !m.view.aliveWithoutShare()
	if hasShare {
		m.activeList = w.list.hash
		m.crashLoopUntil = time.Time{} // The wait after a crash only delays the first share.
	}
	if m.view.joined {
		return false
	}
	m.view.joined = true
	// Other members offer only the partitions of their own lists, and a member without a share asks for none.
	alone := stored.Active.Len() == 1
	m.view.mustCheckAll = alone || !stored.AllHaveSameList() || !hasShare
	return true
}

// WriteFailed has the next write repeat the change. That is no news, or an outage would cause a busy loop.
func (m *Membership) WriteFailed(w *Write) {
	m.pending.offer.Merge(w.change.offer)
	m.pending.failing = m.pending.failing || w.change.failing
	m.pending.wanted = max(m.pending.wanted, w.change.wanted)
	for id := range w.change.depart.All() {
		m.pending.depart.Add(id)
	}
	for id := range w.change.unlist.All() {
		m.pending.unlist.Add(id)
	}
	m.noticed = m.pending
}

// MissingReports returns the departed members whose reports should be read. Each is read once.
func (m *Membership) MissingReports() (ids []int) {
	departed := m.view.Departed()
	maps.DeleteFunc(m.reports, func(id int, _ roster.Filter) bool { return !departed.Has(id) })
	for id := range departed.After(m.view.id) {
		if _, known := m.reports[id]; !known {
			ids = append(ids, id)
		}
	}
	return ids
}

// SetReport takes the report of a departed member.
func (m *Membership) SetReport(id int, report roster.Report) { m.reports[id] = report.Partitions }

// EndRound takes the error of a round, or nil. It returns that error if the rounds have failed for Times.Timeout.
// busy says that the error is that of a held lock, which is no failure while others change the roster.
func (m *Membership) EndRound(began, now time.Time, err error, busy bool) (lasting error) {
	if busy && m.view.Roster != m.lastRound {
		err = nil
	}
	m.lastRound = m.view.Roster
	m.view.departed = roster.Filter{}
	for _, partitions := range m.reports {
		m.view.departed.Merge(partitions)
	}
	m.rounds.record(m.times, began, now, err)
	return m.rounds.lasting
}

// outdated reports whether the view is too old to say which partitions are free.
func (m *Membership) outdated() bool { return m.rounds.lasting != nil }

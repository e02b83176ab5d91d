package record

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestSimulatedModel searches every state that a few processes can reach while they compete for one object:
// every order of reads, swaps and replies, with lost and delayed swaps, lost replies, processes that
// die, and time that advances at any moment. Some scenarios add clocks that disagree, delayed watch
// events, a sweep, or another program that takes the lock. In no state may more processes believe that
// they hold the object than it allows, and tokens must grow. When all have left, no entry may remain.
//
// The rules of the protocol are all needed: without one of them the search must find a violation.
func TestSimulatedModel(t *testing.T) {
	two := []uint64{exclusive, exclusive}
	renewing := scenario{limits: two, ticks: 3, lease: 2}
	faulty := scenario{limits: two, faults: 1, ticks: 2, lease: 1}
	inexact := scenario{limits: two, ticks: 2, lease: 2, spread: 1, skew: 2}
	inexactFaulty := scenario{limits: two, faults: 1, ticks: 1, lease: 1, spread: 1, skew: 1}
	shortWaits := scenario{limits: two, ticks: 2, lease: 2, waitLease: 1}
	free := scenario{limits: two, faults: 1, ticks: 1, lease: 2, free: true}
	freeSetBack := scenario{limits: two[:1], faults: 2, ticks: 1, lease: 2, free: true, setBack: true}
	swept := scenario{limits: two, ticks: 1, lease: 2, sweep: true}
	shared := scenario{limits: two[:1], ticks: 3, lease: 2, spread: 1, skew: 1, external: true}
	erased := scenario{limits: two, ticks: 1, lease: 2, erases: true}
	for _, c := range []struct {
		name string
		s    scenario
		want string // the violation to be found, or none
	}{
		{"two writers renew", renewing, ""},
		{"two writers and a fault", faulty, ""},
		{"two writers and two faults", scenario{limits: two, faults: 2, lease: 1}, ""},
		{"reader and writer", scenario{limits: []uint64{unlimited, exclusive}, faults: 1, ticks: 1, lease: 1}, ""},
		{"three for two permits", scenario{limits: []uint64{2, 2, 2}, lease: 2}, ""},
		{"a limit is raised", scenario{limits: []uint64{1, 2, 2}, lease: 2}, ""},
		{"three writers", scenario{limits: []uint64{exclusive, exclusive, exclusive}, ticks: 1, lease: 1}, ""},
		{"clocks disagree", inexact, ""},
		{"clocks disagree and a fault", inexactFaulty, ""},
		{"events are delayed", scenario{limits: two, ticks: 2, lease: 2, watch: true}, ""},
		{"events are delayed and clocks disagree", scenario{limits: two, ticks: 1, lease: 1, spread: 1, skew: 1, watch: true}, ""},
		{"the record is swept", swept, ""},
		{"another program takes the lock", shared, ""},
		{"another program erases the holder", erased, ""},
		{"waiters with clocks that differ by more than the allowance", scenario{limits: two, ticks: 2, lease: 2, spread: 3, waits: true}, ""},
		{"free records are swapped unseen", free, ""},
		{"free records, and the clock is set back", freeSetBack, ""},
		{"free records of two, and the clock is set back", scenario{limits: two, lease: 2, free: true, setBack: true}, ""},
		{"free records are swept", scenario{limits: two, ticks: 2, lease: 1, free: true, sweep: true}, ""},
		{"waiters have a shorter lease", shortWaits, ""},
		{"waiters have a shorter lease and a fault", scenario{limits: two, faults: 1, ticks: 1, lease: 2, waitLease: 1}, ""},
		{"waiters have a shorter lease and clocks disagree", scenario{limits: two, ticks: 2, lease: 3, waitLease: 2, spread: 1, skew: 2}, ""},

		{"a holder keeps the lease of a waiter", shortWaits.with(keepWaitLease), "hold it"},
		{"a held record counts as free", free.with(freeIgnoresValue), "hold it"},
		{"a newer record counts as free", free.with(freeIgnoresVersion), "token"},
		{"a release stays below a late swap of a free record", freeSetBack.with(pendingNotOutdated), "left behind"},
		{"a late swap is forgotten", faulty.with(ignorePendingSwap), "left behind"},
		{"a lease counts from its reply", faulty.with(leaseFromReply), "hold it"},
		{"a renewal restores a hold", renewing.with(renewalRestores), "hold it"},
		{"a renewal keeps the expiry time", inexact.with(sameExpiry), "hold it"},
		{"a lease is dated by an inexact clock", inexactFaulty.with(leaseFromStoreClock), "hold it"},
		{"a new entry repeats an expiry time", inexactFaulty.with(forgetMaxExpires), "hold it"},
		{"a swap restores a deleted record", swept.with(swapRecreates), "token"},
		{"the other program misses a renewal", shared.with(tinyRenewal), "hold it"},
		{"an erased holder ends our holds", erased.with(eraseEndsHolds), "hold it"},
		{"clocks differ by more than the allowance", scenario{limits: two, ticks: 1, lease: 2, spread: 1}, "hold it"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			n, found := c.s.search()
			t.Logf("%d states", n)
			if (c.want == "") != (found == "") || !strings.Contains(found, c.want) {
				t.Errorf("want a violation %q, found %q", c.want, found)
			}
		})
	}
}

const tick = 1000 // microseconds

// A scenario limits a search. Times are in ticks.
type scenario struct {
	limits []uint64 // of each process
	faults int      // how many requests and replies are lost or late, and processes die; with two clocks, only replies are lost
	ticks  int      // how far time advances
	lease  int64

	waitLease int64 // of a waiter; 0 is the lease

	spread int64 // one of two clocks is so far ahead; the first process may see either, the others see that one
	skew   int64 // see InexactClock

	watch    bool // a waiter may act on an earlier record, which an event has carried
	sweep    bool // the record is deleted once, when it is unused
	external bool // another program uses Record.Holder
	erases   bool // another program empties Record.Holder once, at any time
	setBack  bool // the store's clock is set back by a tick, once
	free     bool // a process without an entry may take the record for free, unseen; see FreeSwapper
	waits    bool // no process trusts an inexact clock; otherwise all do, like those that try once

	defect defect
}

// A defect is a planted mistake.
type defect int

const (
	ignorePendingSwap defect = iota + 1
	leaseFromReply
	renewalRestores
	sameExpiry
	leaseFromStoreClock
	forgetMaxExpires
	swapRecreates
	tinyRenewal
	eraseEndsHolds
	keepWaitLease
	freeIgnoresValue
	freeIgnoresVersion
	pendingNotOutdated
)

func (sc scenario) with(d defect) scenario {
	sc.defect = d
	return sc
}

type phase uint8

const (
	outside phase = iota // has no entry, and will request one
	waiting              // has an entry, and will read the record again
	holding
	leaving // will remove its entry
	gone
)

const maxActors = 3

// A stored is a record in a comparable form. Times are in microseconds.
type stored struct {
	version        uint64
	tag            int // counts the writes of the other program
	value          string
	identity       string
	renewed, lease int64
	external       bool
}

// An actor is a process with its one attempt. Its times are local ones.
type actor struct {
	progress
	sent       message // a swap to which it expects a reply
	pending    pendingSwap
	maxExpires int64
	timers     [maxActors]timer
	event      stored // version 0: none
}

// progress is what an actor learns from a successful swap.
type progress struct {
	phase     phase
	token     uint64
	confirmed int64 // see ownLease
	from      int64 // holding: from when it counts its lease
}

type timer struct {
	leaseID
	deadline int64
}

// A message is a swap in flight.
type message struct {
	old, next stored // next.version 0: there is none
	then      progress
	upTo      uint64 // of a SwapFree; otherwise 0
}

// A world is one state of the model. It is comparable.
type world struct {
	record    stored
	now       int64
	actors    [maxActors]actor
	late      [2]message // swaps whose senders have given up
	faults    int
	swept     bool
	behind    int64  // by how much the store's clock was set back
	lastToken uint64 // of an exclusive hold, if the record can be swept or swapped unseen
	tokenFell bool
	other     otherProgram
}

// An otherProgram takes the lock as client-go's leader election does.
type otherProgram struct {
	identity        string // that it has last seen, and
	renewed, seenAt int64  // at its resolution
	until           int64  // it believes that it holds the lock
}

const otherResolution = 2 * tick

// local returns the time of the processes, whose clocks are as fast as the protocol allows.
func (w *world) local() int64 { return w.now + w.now/1000 }

// search returns how many states there are, and the first violation.
func (sc scenario) search() (n int, violation string) {
	first := world{now: 10 * tick}
	if sc.sweep {
		first.record.version = 2
	}
	for i := len(sc.limits); i < maxActors; i++ {
		first.actors[i].phase = gone
	}
	seed, found := maphash.MakeSeed(), make(map[uint64]bool) // Hashes need far less memory than worlds.
	next := new(world)
	for todo := []world{first}; len(todo) > 0; {
		w := todo[0]
		todo = todo[1:]
		if violation := sc.violation(&w); violation != "" {
			return len(found), fmt.Sprintf("%s: %+v", violation, w)
		}
		sc.steps(w, func(change func(*world)) {
			*next = w
			change(next)
			if hash := maphash.Comparable(seed, *next); !found[hash] {
				found[hash] = true
				todo = append(todo, *next)
			}
		})
		if len(found) > 300_000 {
			return len(found), "too many states"
		}
	}
	return len(found), ""
}

func (sc scenario) believes(w *world, p progress) bool {
	return p.phase == holding && w.local() < p.from+sc.lease*tick
}

func (sc scenario) violation(w *world) string {
	var holders []uint64
	if w.now < w.other.until {
		holders = append(holders, exclusive)
	}
	allGone := true
	for i, a := range w.actors {
		if sc.believes(w, a.progress) {
			holders = append(holders, sc.limits[i])
		}
		allGone = allGone && a.phase == gone && a.sent.next.version == 0
	}
	s := w.record.state()
	switch n := s.holders(); {
	case len(holders) > 1 && (slices.Contains(holders, exclusive) || uint64(len(holders)) > slices.Max(holders)):
		return fmt.Sprintf("%d hold it", len(holders))
	case w.tokenFell:
		return "a token is not greater than the one before"
	case !w.record.external && n < len(s.entries) && s.fits(n, s.entries[n].limit):
		return "the first waiter fits"
	case allGone && slices.ContainsFunc(s.entries, func(e entry) bool { return !e.external }):
		return "an entry is left behind"
	}
	return ""
}

func (st stored) state() *state {
	s, err := decode(Record{Version: st.version, Value: []byte(st.value)})
	if err != nil {
		panic(err)
	}
	s.importHolder(PublicHolder{Identity: st.identity, Renewed: time.UnixMicro(st.renewed), Lease: time.Duration(st.lease) * time.Microsecond, Foreign: st.external}, 0)
	return s
}

// deliver executes a swap, and reports whether it was done.
func (sc scenario) deliver(w *world, m message) bool {
	empty := w.record.value == "" || sc.defect == freeIgnoresValue
	older := w.record.version <= m.upTo || sc.defect == freeIgnoresVersion
	if m.upTo != 0 && empty && older {
		m.old.version = w.record.version
	}
	if m.old != (stored{version: w.record.version, tag: w.record.tag}) && (sc.defect != swapRecreates || w.record.version != 0) {
		return false
	}
	w.record = m.next
	return true
}

// steps calls try with each step that is possible in w.
func (sc scenario) steps(w world, try func(func(*world))) {
	if w.now < int64(10+sc.ticks)*tick {
		try(func(w *world) { w.now += tick })
	}
	if sc.sweep && !w.swept && w.record.value == "" && int64(w.record.version) < w.now {
		try(func(w *world) { w.record, w.swept = stored{}, true })
	}
	if sc.setBack && w.behind == 0 {
		try(func(w *world) { w.behind = tick })
	}
	if sc.external {
		try(func(w *world) { sc.otherAcquires(w) })
		if w.now < w.other.until && w.record.external {
			try(func(w *world) { w.record.identity, w.record.tag, w.other.until = "", w.record.tag+1, 1 })
		}
	}
	if sc.erases && w.record.tag == 0 && w.record.value != "" {
		try(func(w *world) {
			if s := w.record.state(); sc.defect == eraseEndsHolds {
				s.entries = s.entries[s.holders():]
				w.record.value = string(s.encode(s.version).Value)
			}
			w.record.external, w.record.tag = true, 1
		})
	}
	for i, m := range w.late {
		if m.next.version != 0 {
			try(func(w *world) { w.late[i] = message{}; sc.deliver(w, m) })
		}
	}
	for i := range sc.limits {
		if w.actors[i].sent.next.version != 0 {
			sc.swapSteps(&w, i, try)
			continue
		}
		sc.actorSteps(&w, i, sc.clock(&w, sc.spread), try)
		if i == 0 && sc.spread > 0 && !sc.external && w.actors[i].phase != leaving {
			sc.actorSteps(&w, i, sc.clock(&w, 0), try)
		}
	}
}

// swapSteps has what may happen to the swap of an actor.
func (sc scenario) swapSteps(w *world, i int, try func(func(*world))) {
	m := w.actors[i].sent
	try(func(w *world) {
		if w.actors[i].sent = (message{}); sc.deliver(w, m) {
			w.actors[i].pending = pendingSwap{}
			sc.reach(w, i, m.then)
		}
	})
	if w.faults == sc.faults {
		return
	}
	timeOut := func(w *world) {
		a := &w.actors[i]
		w.faults, a.sent, a.pending = w.faults+1, message{}, a.pending.add(max(m.old.version, m.upTo), nil)
	}
	try(func(w *world) { sc.deliver(w, m); timeOut(w) }) // The reply is lost.
	if free := slices.Index(w.late[:], message{}); free >= 0 && sc.spread == 0 {
		try(func(w *world) { w.late[free] = message{old: m.old, next: m.next, upTo: m.upTo}; timeOut(w) }) // The request comes late, or never.
	}
}

// actorSteps has what an actor may do that has no swap in flight.
func (sc scenario) actorSteps(w *world, i int, t clockBounds, try func(func(*world))) {
	a := &w.actors[i]
	if a.phase == holding || a.phase < holding && !t.inexact {
		try(func(w *world) { sc.reach(w, i, progress{phase: leaving}) }) // Its caller releases, or gives up.
	}
	switch {
	case a.phase == holding && w.local() > a.from:
		try(func(w *world) { sc.renew(w, i, t) })
	case a.phase == leaving:
		try(func(w *world) { sc.release(w, i, t) })
	case a.phase < holding:
		try(func(w *world) { sc.acquire(w, i, w.record, t) })
	}
	if sc.free && a.phase == outside {
		try(func(w *world) {
			sc.acquire(w, i, stored{}, t)
			w.actors[i].sent.upTo = freeUpTo(0, t)
		})
	}
	if sc.watch && a.phase == waiting {
		try(func(w *world) { w.actors[i].event = w.record })
		if a.event.version != 0 {
			try(func(w *world) { w.actors[i].event = stored{}; sc.acquire(w, i, a.event, t) })
		}
	}
}

// reach records an actor's progress, and forgets what it no longer needs.
func (sc scenario) reach(w *world, i int, p progress) {
	a := &w.actors[i]
	if checksTokens := sc.sweep || sc.free; checksTokens && a.phase != holding && sc.believes(w, p) {
		w.lastToken, w.tokenFell = p.token, p.token <= w.lastToken
	}
	if p.token = 0; p.phase >= holding {
		p.confirmed, a.maxExpires, a.event = 0, 0, stored{}
	}
	if a.progress = p; p.phase == gone {
		a.timers = [maxActors]timer{}
	}
}

func (sc scenario) clock(w *world, ahead int64) clockBounds {
	now := w.now + ahead*tick - w.behind
	t := clockBounds{earliest: now - sc.skew*tick, latest: now, stableFor: 1 << 62, local: time.UnixMicro(w.local()), inexact: sc.spread > 0}
	if !sc.waits {
		t.waitDeadline.until = t.local
	}
	return t
}

// load returns the state of a record for an actor, as Provider.loadState does.
func (w *world) load(i int, r stored, t clockBounds) *state {
	s, a := r.state(), &w.actors[i]
	if t.inexact {
		timers := make(leaseTimers)
		for _, x := range a.timers {
			timers[x.leaseID] = leaseTimer{deadline: time.UnixMicro(x.deadline)}
		}
		timers.observe(s, time.Time{}, t.local)
		a.timers = [maxActors]timer{}
		for n, e := range s.entries {
			a.timers[n] = timer{e.leaseID(), e.deadline.UnixMicro()}
		}
	}
	return s
}

// finish has the actor store a state that it has made of old, as batchWriter does, unless there is nothing to write.
func (sc scenario) finish(w *world, i int, old stored, s *state, t clockBounds, write bool, then progress) {
	if !write {
		sc.reach(w, i, then)
		return
	}
	resolution := otherResolution * time.Microsecond
	if sc.defect == tinyRenewal {
		resolution = 0
	}
	for n := range s.entries {
		s.entries[n].since = 0 // No decision depends on it.
	}
	r := s.toRecord(s.issue(t), resolution)
	next := stored{version: r.Version, tag: old.tag, value: string(r.Value)}
	if h := r.Holder; sc.external && h.Identity != "" {
		next.identity, next.renewed, next.lease, next.external = h.Identity, h.Renewed.UnixMicro(), h.Lease.Microseconds(), h.Foreign
	}
	w.actors[i].sent = message{stored{version: old.version, tag: old.tag}, next, then, 0}
}

func (sc scenario) acquire(w *world, i int, r stored, t clockBounds) {
	s, a := w.load(i, r, t), &w.actors[i]
	s.outdate(a.pending)
	own := ownLease{whileWaiting: cmp.Or(sc.waitLease, sc.lease) * tick, confirmed: time.UnixMicro(a.confirmed), maxExpires: a.maxExpires}
	if sc.defect == leaseFromStoreClock {
		own.confirmed = t.local
	}
	wanted := entry{id: uint64(i + 1), limit: sc.limits[i], lease: sc.lease * tick}
	if sc.defect == keepWaitLease {
		wanted.lease = own.whileWaiting
	}
	at, write, extended := own.acquire(s, wanted, true, t)
	if t.inexact && sc.defect != forgetMaxExpires {
		a.maxExpires = own.maxExpires
	}
	if extended {
		own.confirmed = t.local
	}
	then := progress{phase: waiting, confirmed: own.confirmed.UnixMicro()}
	if e := &s.entries[at]; e.token != 0 {
		then = progress{phase: holding, token: e.token, from: own.start(e, t, t.local).UnixMicro()}
		if sc.defect == leaseFromReply {
			then.from = w.local() + tick
		}
	}
	sc.finish(w, i, r, s, t, write, then)
}

func (sc scenario) renew(w *world, i int, t clockBounds) {
	s, id := w.load(i, w.record, t), uint64(i+1)
	t.inexact = t.inexact && sc.defect != sameExpiry
	held, then := s.renew(id, t), progress{phase: holding, from: w.local()}
	if sc.defect == renewalRestores && !held {
		s.entries, held = slices.Insert(s.entries, 0, entry{id: id, token: 1, limit: sc.limits[i], expires: w.now + sc.lease*tick, lease: sc.lease * tick}), true
	}
	if !held {
		then = progress{phase: leaving}
	}
	sc.finish(w, i, w.record, s, t, held, then)
}

func (sc scenario) release(w *world, i int, t clockBounds) {
	s, pending := w.load(i, w.record, t), w.actors[i].pending
	if sc.defect == ignorePendingSwap {
		pending = pendingSwap{}
	}
	if sc.defect != pendingNotOutdated {
		s.outdate(pending)
	}
	_, write := s.release(uint64(i+1), pending, t)
	sc.finish(w, i, w.record, s, t, write, progress{phase: gone})
}

// otherAcquires has the other program read the holder, and take or renew the lock if it may. It does so
// once for each tick at most, and never after it has released the lock.
func (sc scenario) otherAcquires(w *world) {
	o, r := &w.other, &w.record
	if renewed := r.renewed / otherResolution; r.identity != o.identity || renewed != o.renewed {
		o.identity, o.renewed, o.seenAt = r.identity, renewed, w.now
	}
	if until := w.now + sc.lease*tick; o.until != 1 && o.until != until && (r.identity == "" || r.external || w.now >= o.seenAt+r.lease) {
		o.until = until
		*r = stored{version: max(r.version, 1), tag: r.tag + 1, value: r.value, identity: "other", renewed: w.now, lease: sc.lease * tick, external: true}
	}
}

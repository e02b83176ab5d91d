package schedules

import (
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A store is the simulated server: one object with leases by its own clock, and a queue.
// Each of its methods is atomic, as a script is on Redis.
type store struct {
	Schedule
	plan
	began time.Time
	gate  *store // of a semaphore

	mu            sync.Mutex
	back          time.Duration // by how much its clock was set back
	last          uint64        // token
	value         core.Value
	written       int64 // the number of the write of value
	holders       []*entry
	waiters       []*entry
	released      map[claimID]bool // released; with tombstones also before the claim arrived
	abandoned     map[claimID]bool // given up, or refused; for the leak check, so it survives restarts
	quarantineEnd time.Time        // no grants before, by the server's clock
	overtakenAt   time.Time        // when a claim was last granted that had arrived after its own release
	wake          map[chan struct{}]bool
	pushed        map[claimID]chan struct{}
}

// A claimID identifies one acquire.
type claimID struct {
	node, n int
	shared  bool
	gate    bool // it is for the gate of the semaphore
	lease   time.Duration
}

type entry struct {
	claimID
	until time.Time
	token uint64
	late  bool // it arrived after it had been given up
}

// claimTimeout is how long a waiter has to pick up its grant.
const claimTimeout = defaultLease / 2

func newStore(s Schedule) *store {
	server := &store{
		Schedule: s, plan: s.plan(), began: time.Now(),
		released: make(map[claimID]bool), abandoned: make(map[claimID]bool), wake: make(map[chan struct{}]bool), pushed: make(map[claimID]chan struct{}),
	}
	if s.Kind == history.Semaphore {
		s.Kind = history.Lock
		server.gate = newStore(s)
	}
	return server
}

func (s *store) now() time.Time {
	return s.began.Add(time.Duration(s.rate*float64(time.Since(s.began))) - s.back)
}

// claim grants the object to t at once, or reports that it is held.
func (s *store) claim(t claimID) (token uint64, granted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	if e := find(s.holders, t); e != nil {
		return e.token, true
	}
	if s.released[t] && s.tombstones || len(s.waiters) > 0 || !s.fits(t) {
		s.abandoned[t] = true // If it is delivered again, nobody waits for the reply.
		return 0, false
	}
	return s.grant(t, t.lease).token, true
}

// poll is the request of a waiter: it joins the queue, keeps its entry alive, or picks up
// its grant, with a full lease from now.
func (s *store) poll(t claimID) (token uint64, granted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	if e := find(s.holders, t); e != nil {
		e.until = s.now().Add(t.lease)
		return e.token, true
	}
	if s.released[t] && s.tombstones {
		return 0, false
	}
	if e := find(s.waiters, t); e != nil {
		e.until = s.now().Add(defaultLease)
		return 0, false
	}
	if len(s.waiters) == 0 && s.fits(t) {
		return s.grant(t, t.lease).token, true
	}
	s.waiters = append(s.waiters, &entry{claimID: t, until: s.now().Add(defaultLease), late: s.abandoned[t]})
	return 0, false
}

// release ends t, whether it holds or waits. It reports false if t had held and no longer
// does, as far as the server remembers.
func (s *store) release(t claimID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	if s.Defect == ReleaseUnchecked && len(s.holders) > 0 {
		s.holders = s.holders[1:]
	}
	had := find(s.holders, t) != nil || find(s.waiters, t) != nil || s.released[t]
	s.released[t], s.abandoned[t] = true, true
	delete(s.pushed, t)
	same := func(e *entry) bool { return e.claimID == t }
	s.holders = slices.DeleteFunc(s.holders, same)
	s.waiters = slices.DeleteFunc(s.waiters, same)
	s.serve()
	return had
}

// renew extends a lease, and reports false if there is none.
func (s *store) renew(t claimID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	e := find(s.holders, t)
	if e == nil {
		return false
	}
	e.until = s.now().Add(t.lease)
	return true
}

// importHold replaces the holder that has the token former by t. Each delivery restarts
// the lease.
func (s *store) importHold(t claimID, former uint64) (token uint64, granted bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	if e := find(s.holders, t); e != nil {
		e.until = s.now().Add(t.lease)
		return e.token, true
	}
	if len(s.holders) == 0 || s.holders[0].token != former && s.Defect != ImportUnchecked {
		return 0, false
	}
	s.holders = nil
	return s.grant(t, t.lease).token, true
}

// exempt excludes t from the leak check, also if a late request gets it another grant.
func (s *store) exempt(t claimID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.abandoned[t] = true
	if e := find(s.holders, t); e != nil {
		e.late = true
	}
}

func (s *store) read() core.Value {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.value
}

// write stores a value, unless its hold has made a write with a greater number. It reports
// whether t holds the lock.
func (s *store) write(t claimID, value core.Value, number int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	e := find(s.holders, t)
	holds := e != nil && e.token == value.Token // A late duplicate of the claim gets the lock with another token.
	if !holds && s.Defect != ValueUnchecked {
		return false
	}
	outdated := s.value.Token == value.Token && s.written > number && s.Defect != ValueGoesBack
	if dropped := s.Defect == ValueDropped && number%2 == 0; !outdated && !dropped {
		s.value, s.written = value, number
	}
	return true
}

// loseData is a restart without data. The server does not know whose leases still
// run, so it grants nothing for the length of the longest one.
func (s *store) loseData() {
	if s.gate != nil {
		s.gate.loseData()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holders, s.waiters, s.value = nil, nil, core.Value{}
	s.released = make(map[claimID]bool)
	if s.Defect != NoQuarantine {
		s.quarantineEnd = s.now().Add(s.longestLease())
	}
	if s.Defect == TokenReset {
		s.last = 0
	}
}

// setBack sets the clock back: leases live longer, which costs time only.
func (s *store) setBack(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.back += d
}

// fits reports whether t may hold beside the current holders.
func (s *store) fits(t claimID) bool {
	n := len(s.holders)
	spare := 0
	if s.Defect == OneTooMany {
		spare = 1
	}
	switch {
	case s.now().Before(s.quarantineEnd):
		return false
	case s.Kind == history.Semaphore:
		return n < s.limit+spare
	case n == 0:
		return true
	case s.Kind == history.RWLock && s.holders[0].shared:
		return t.shared || n <= spare
	}
	return n <= spare
}

func (s *store) grant(t claimID, d time.Duration) *entry {
	s.last++
	if s.Defect == TokenRepeated && s.last%3 == 0 {
		s.last--
	}
	e := &entry{claimID: t, until: s.now().Add(d), token: s.last, late: s.abandoned[t]}
	s.holders = append(s.holders, e)
	if s.released[t] {
		s.overtakenAt = time.Now()
	}
	return e
}

// lastOvertakenGrant returns when the object or its gate was last granted to a claim that its own release had overtaken,
// or the zero time. Without tombstones, no client can prevent or end such a hold.
func (s *store) lastOvertakenGrant() time.Time {
	s.mu.Lock()
	last := s.overtakenAt
	s.mu.Unlock()
	if s.gate != nil && s.gate.lastOvertakenGrant().After(last) {
		return s.gate.lastOvertakenGrant()
	}
	return last
}

// expire removes the holders and waiters that have expired.
func (s *store) expire() {
	now := s.now()
	expired := func(e *entry) bool { return !now.Before(e.until) }
	n := len(s.holders)
	s.holders = slices.DeleteFunc(s.holders, expired)
	s.waiters = slices.DeleteFunc(s.waiters, expired)
	if len(s.holders) < n || len(s.holders) == 0 {
		s.serve()
	}
}

// serve grants the object to the waiters that fit, in order, and notifies everybody. A
// waiter has to poll for its grant in time.
func (s *store) serve() {
	for len(s.waiters) > 0 && s.fits(s.waiters[0].claimID) {
		w := s.waiters[0]
		s.waiters = s.waiters[1:]
		s.grant(w.claimID, claimTimeout).late = w.late
		if c := s.pushed[w.claimID]; c != nil {
			signal(c)
		}
	}
	for c := range s.wake {
		signal(c)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func find(all []*entry, t claimID) *entry {
	if i := slices.IndexFunc(all, func(e *entry) bool { return e.claimID == t }); i >= 0 {
		return all[i]
	}
	return nil
}

// leaked returns the holds and queue entries that remain when all actors have finished,
// except those that the network delivered after they were given up, and those of nodes
// that may leak.
func (s *store) leaked(mayLeak func(node int) bool) (left []claimID) {
	if s.gate != nil {
		left = s.gate.leaked(mayLeak)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expire()
	for _, e := range slices.Concat(s.holders, s.waiters) {
		if !e.late && !mayLeak(e.node) {
			left = append(left, e.claimID)
		}
	}
	return left
}

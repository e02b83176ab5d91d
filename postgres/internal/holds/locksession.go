package holds

import (
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A LockSession is a session with everything that this process has on it. The session's lock
// guards both, because they change together: a key is reserved with the op that takes it, and is
// freed with the reply.
type LockSession struct {
	*session.Session
	owner  sessionOwner
	opened time.Time

	keptFor *session.Key // of the last claim that could not be moved from here, or nil; guarded by the pool's lock

	// load counts the holds and attempts of this session, and poolLoad those of all. They grow
	// only under the pool's lock, or while the pool does not offer the session.
	load     atomic.Int64
	poolLoad *atomic.Int64

	onLoss     map[*Claim]func(error) // of each watched claim
	stopping   map[*Claim]bool        // the claims that were lost with the session, and whose holders are still working
	stopped    chan struct{}          // closed when the session has ended, and no holder is working
	keys       heldKeys
	semaphores map[session.Key]*semaphoreSlots // by slot 0
	flags      notifyFlags
	listeners  map[int64]int // how many use the LISTEN for each notify flag
}

// A sessionOwner is the pool, as a session sees it.
type sessionOwner interface {
	notify(flag int64)
	replaceSilent(late *LockSession)
	retire(*LockSession) bool
}

func newLockSession(conn *session.Conn, owner sessionOwner, poolLoad *atomic.Int64) *LockSession {
	s := &LockSession{owner: owner, opened: time.Now(), poolLoad: poolLoad, onLoss: map[*Claim]func(error){}, keys: heldKeys{},
		stopping: map[*Claim]bool{}, stopped: make(chan struct{}),
		semaphores: map[session.Key]*semaphoreSlots{}, listeners: map[int64]int{}}
	s.Session = session.New(conn, s)
	s.flags = notifyFlags{session: s.Session, byKey: map[int64]*notifyFlag{}}
	return s
}

// Reserve reserves room for one more hold.
func (s *LockSession) Reserve() {
	s.load.Add(1)
	s.poolLoad.Add(1)
}

// Unreserve undoes one reservation.
func (s *LockSession) Unreserve() {
	s.load.Add(-1)
	s.poolLoad.Add(-1)
}

// Ended implements session.Events: it reports the loss to the holders.
func (s *LockSession) Ended(cause error) {
	s.Lock()
	holders := s.onLoss
	s.onLoss = nil
	for c := range holders {
		if !c.holderStopped {
			s.stopping[c] = true
		}
	}
	if len(s.stopping) == 0 {
		close(s.stopped)
	}
	s.Unlock()
	for _, lost := range holders {
		lost(cause)
	}
}

// Notified implements session.Events.
func (s *LockSession) Notified(flag int64) { s.owner.notify(flag) }

// Stalled implements session.Events.
func (s *LockSession) Stalled() { s.owner.replaceSilent(s) }

// ShouldClose implements session.Events.
func (s *LockSession) ShouldClose() bool {
	if s.owner.retire(s) {
		return true
	}
	s.Lock()
	s.AddAndUnlock(s.dropIdleSlots()...)
	return false
}

// slots returns the slots of a semaphore on this session. The lock is held.
func (s *LockSession) slots(k Keys) *semaphoreSlots {
	slots := s.semaphores[k.Data]
	if slots == nil {
		slots = &semaphoreSlots{session: s.Session, keys: k}
		s.semaphores[k.Data] = slots
	}
	slots.idle = false
	return slots
}

// dropIdleSlots forgets the semaphores that were unused since its last call. It returns the ops that stop
// advertising their limits. The lock is held.
func (s *LockSession) dropIdleSlots() (ops []*session.Op) {
	for key, slots := range s.semaphores {
		if slots.inUse() {
			continue
		}
		if !slots.idle {
			slots.idle = true // Any use before the next call resets this.
			continue
		}
		delete(s.semaphores, key)
		ops = append(ops, slots.clearLimitOps()...)
	}
	return ops
}

// dropUnusedSlots forgets all semaphores that are unused at present. It returns the ops that stop advertising
// their limits. The lock is held.
func (s *LockSession) dropUnusedSlots() (ops []*session.Op) {
	for key, slots := range s.semaphores {
		if !slots.inUse() {
			delete(s.semaphores, key)
			ops = append(ops, slots.clearLimitOps()...)
		}
	}
	return ops
}

// clearIfUnused reports whether the session is alive and nothing relies on it. If so, the session stops
// advertising its limits with its next op.
func (s *LockSession) clearIfUnused() bool {
	s.Lock()
	defer s.Unlock()
	if !s.unusedLocked() {
		return false
	}
	s.Attach(s.dropUnusedSlots()...)
	return true
}

// unused reports the same as clearIfUnused, but changes nothing.
func (s *LockSession) unused() bool {
	s.Lock()
	defer s.Unlock()
	return s.unusedLocked()
}

// Each held slot and each request for one is part of load, so the semaphores need no test.
func (s *LockSession) unusedLocked() bool {
	servesWaits := len(s.flags.byKey) > 0 || len(s.listeners) > 0
	return s.load.Load() == 0 && s.Cause() == nil && !servesWaits
}

// listen adds 1 or -1 to the listeners of a flag. The first sends LISTEN, and the last UNLISTEN.
func (s *LockSession) listen(flag int64, delta int) {
	s.Lock()
	defer s.Unlock()
	before := s.listeners[flag]
	after := before + delta
	s.listeners[flag] = after
	if after == 0 {
		delete(s.listeners, flag)
	}
	if before == 0 || after == 0 {
		_ = s.Enqueue(session.Listen(flag, delta > 0)) // A listener notices the end of the session by Done.
	}
}

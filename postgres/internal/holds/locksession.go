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
	semaphores map[session.Key]*semaphorePermits // by permit 0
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
		semaphores: map[session.Key]*semaphorePermits{}, listeners: map[int64]int{}}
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
	s.AddAndUnlock(s.dropIdlePermits()...)
	return false
}

// permits returns the permits of a semaphore on this session. The lock is held.
func (s *LockSession) permits(k Keys) *semaphorePermits {
	permits := s.semaphores[k.Data]
	if permits == nil {
		permits = &semaphorePermits{session: s.Session, keys: k}
		s.semaphores[k.Data] = permits
	}
	permits.idle = false
	return permits
}

// dropIdlePermits forgets the semaphores that were unused since its last call. It returns the ops that stop
// advertising their limits. The lock is held.
func (s *LockSession) dropIdlePermits() (ops []*session.Op) {
	for key, permits := range s.semaphores {
		if permits.inUse() {
			continue
		}
		if !permits.idle {
			permits.idle = true // Any use before the next call resets this.
			continue
		}
		delete(s.semaphores, key)
		ops = append(ops, permits.clearLimitOps()...)
	}
	return ops
}

// dropUnusedPermits forgets all semaphores that are unused at present. It returns the ops that stop advertising
// their limits. The lock is held.
func (s *LockSession) dropUnusedPermits() (ops []*session.Op) {
	for key, permits := range s.semaphores {
		if !permits.inUse() {
			delete(s.semaphores, key)
			ops = append(ops, permits.clearLimitOps()...)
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
	s.Attach(s.dropUnusedPermits()...)
	return true
}

// unused reports the same as clearIfUnused, but changes nothing.
func (s *LockSession) unused() bool {
	s.Lock()
	defer s.Unlock()
	return s.unusedLocked()
}

// Each held permit and each request for one is part of load, so the semaphores need no test.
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

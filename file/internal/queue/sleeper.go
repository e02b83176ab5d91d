package queue

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/lockfile"
	"github.com/distlock/distlock-go/file/internal/page"
)

// maxFutexWaiters is how many sleepers of a provider may wait on a futex. A hand-over is then about
// a tenth faster than by an event, but each sleeper blocks a thread. So the futex is only for the next
// waiter of an object, and only for a few.
const maxFutexWaiters = 4

// An Env is what all waiters of one provider share.
type Env struct {
	*lockfile.Store
	YieldTime    time.Duration // yieldTime, unless a test has changed it before the first wait
	pollInterval time.Duration // Options.PollInterval
	futexWaiters chan struct{} // a semaphore of maxFutexWaiters
	futexTimeout time.Duration // limits one wait, in case a truncation has broken the futex
	mountChecked atomic.Bool
}

// NewEnv returns the Env for a store. A pollInterval of 0 selects the default.
func NewEnv(s *lockfile.Store, pollInterval time.Duration) *Env {
	return &Env{
		Store:        s,
		YieldTime:    yieldTime,
		pollInterval: pollInterval,
		futexWaiters: make(chan struct{}, maxFutexWaiters),
		futexTimeout: time.Second,
	}
}

// warnOfLocalLocks tells the observer, once, if locks exclude nobody on other machines.
func (e *Env) warnOfLocalLocks(ctx context.Context) {
	if e.mountChecked.Load() || e.mountChecked.Swap(true) {
		return
	}
	if err := e.Dir.LocalLocks(); err != nil {
		e.Engine.Observe(ctx, core.Event{Type: core.EventDegraded, Err: err})
	}
}

// A sleeper is the pause between the attempts of one wait. It is woken by events of the files
// that it follows or, without events, by a timer. It implements driver.Sleeper, and belongs to
// the goroutine of the wait loop.
type sleeper struct {
	driver.Claimer
	env   *Env
	woken chan struct{}
	files map[string]*lockfile.File

	mayUseFutex bool           // it is counted in env.futexWaiters
	nextFutex   *lockfile.File // the file on whose futex the next sleep waits, or nil
	futexSeen   uint32         // the value of that futex before the attempt

	mu      sync.Mutex
	onFutex *lockfile.File // the file on whose futex it is sleeping, or nil
	timer   *time.Timer    // nil: it does not poll
	pauses  driver.Backoff
	stopped bool
}

func newSleeper(env *Env, c driver.Claimer) *sleeper {
	return &sleeper{Claimer: c, env: env, woken: make(chan struct{}, 1), files: make(map[string]*lockfile.File, 1)}
}

// Wake implements driver.Waker. It subscribes to nothing: each attempt follows its own file.
func (s *sleeper) Wake() (wake <-chan struct{}, stop func(), err error) { return s.woken, s.stop, nil }

// Notify implements lockfile.Waiter.
func (s *sleeper) Notify() {
	driver.Signal(s.woken)
	s.interruptFutex()
}

// follow makes the next unlock of the file wake the sleeper: it subscribes to the file first, and then requests
// a wake-up, if the page is mapped. Each attempt must call it again, because an unlock clears the request.
func (s *sleeper) follow(lf *lockfile.File) {
	if s.subscribe(lf) && lf.Page.Mapped() {
		lf.RequestWake(lockfile.WakeByEvent)
	}
}

// followAsNext is like follow, for the object's next waiter, which may sleep on the faster futex.
func (s *sleeper) followAsNext(lf *lockfile.File) {
	if !s.subscribe(lf) || !lf.Page.Mapped() {
		return
	}
	if s.prepareFutex(lf) {
		lf.RequestWake(lockfile.WakeByFutex)
	} else {
		lf.RequestWake(lockfile.WakeByEvent)
	}
}

// subscribe has the sleeper woken by the events of a file or, where those are not enough, by a timer. It reports
// false if the file is closed.
func (s *sleeper) subscribe(lf *lockfile.File) bool {
	old := s.files[lf.Name]
	if old == lf {
		return true
	}
	if old != nil { // A removed file of the same name.
		s.unfollow(old)
	}
	if !s.env.Files.Retain(lf) {
		return false
	}
	s.files[lf.Name] = lf
	if hasEvents := s.env.AddWaiter(lf, s); !hasEvents {
		s.startPolling()
	}
	return true
}

func (s *sleeper) unfollow(lf *lockfile.File) {
	if s.nextFutex == lf {
		s.nextFutex = nil
	}
	delete(s.files, lf.Name)
	lf.RemoveWaiter(s)
	s.env.Files.Put(lf)
}

// stop ends the polling and the subscriptions, and lets another sleeper use a futex.
func (s *sleeper) stop() {
	s.mu.Lock()
	s.stopped = true
	if s.timer != nil {
		s.timer.Stop()
	}
	s.mu.Unlock()
	for _, lf := range s.files {
		s.unfollow(lf)
	}
	if s.mayUseFutex {
		<-s.env.futexWaiters
	}
}

// startPolling makes a timer wake the sleeper, with exponential backoff and jitter.
func (s *sleeper) startPolling() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timer != nil || s.stopped {
		return
	}
	least := time.Millisecond
	most := 25 * time.Millisecond
	if s.env.Dir.Remote() != "" { // Each attempt is a request to the file server.
		least = 5 * time.Millisecond
		most = 250 * time.Millisecond
	}
	most = cmp.Or(s.env.pollInterval, most)
	s.pauses = driver.Backoff{Min: min(least, most), Max: most}
	s.timer = time.AfterFunc(s.pauses.Next(), func() {
		s.Notify()
		s.mu.Lock()
		defer s.mu.Unlock()
		if !s.stopped {
			s.timer.Reset(s.pauses.Next())
		}
	})
}

// polls reports whether startPolling was called.
func (s *sleeper) polls() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.timer != nil
}

// prepareFutex makes the next sleep wait on the file's futex, and reports whether it will. It
// must be called before the attempt, so that any later increment ends that sleep at once.
//
// A holder that dies does not wake the futex. Therefore the sleeper also follows the file's
// events, and Notify wakes the futex for it.
func (s *sleeper) prepareFutex(lf *lockfile.File) bool {
	if !page.HasFutex || lf.FutexBroken.Load() {
		return false
	}
	if !s.mayUseFutex {
		select {
		case s.env.futexWaiters <- struct{}{}:
			s.mayUseFutex = true
		default:
			return false // Enough threads of this provider are blocked on futexes.
		}
	}
	if lf.Page.Do(func() { s.futexSeen = lf.Page.FutexLoad(lockfile.AtFutex) }) != nil {
		return false
	}
	s.nextFutex = lf
	return true
}

// Sleep implements driver.Sleeper. It reports whether the sleeper was woken before d had passed or ctx had ended.
func (s *sleeper) Sleep(ctx context.Context, d time.Duration) bool {
	if deadline, ok := ctx.Deadline(); ok && s.polls() {
		d = driver.LimitPause(d, deadline, 0) // No event reports an unlock, so try again before the deadline.
	}
	if lf := s.nextFutex; lf != nil { // The last attempt has asked to be woken by this futex.
		s.nextFutex = nil
		return s.sleepOnFutex(ctx, lf, d)
	}
	select {
	case <-s.woken:
		return true
	case <-time.After(d):
	case <-ctx.Done():
	}
	return false
}

// sleepOnFutex blocks the thread on the futex in the file's page, for at most d or until ctx ends. It reports
// whether the sleeper was woken before that. A failure counts as a wake-up, so that the waiter tries again.
func (s *sleeper) sleepOnFutex(ctx context.Context, lf *lockfile.File, d time.Duration) bool {
	stop := context.AfterFunc(ctx, s.interruptFutex)
	defer stop()
	s.setOnFutex(lf)
	defer s.setOnFutex(nil)
	end := time.Now().Add(d)
	for ctx.Err() == nil {
		var futex uint32
		err := lf.Page.Do(func() { futex = lf.Page.FutexLoad(lockfile.AtFutex) })
		select {
		case <-s.woken:
			return true
		default:
		}
		left := time.Until(end)
		if err != nil || futex != s.futexSeen { // Whoever wakes the futex increments it first.
			return true
		}
		if left <= 0 {
			return false
		}
		// A truncation of the file can break the futex, so no single wait lasts longer than futexTimeout.
		worked := lf.Page.FutexWait(lockfile.AtFutex, s.futexSeen, min(left, s.env.futexTimeout))
		if !worked {
			lf.FutexBroken.Store(true) // The next attempt requests an event instead.
			return true
		}
	}
	return false
}

func (s *sleeper) setOnFutex(lf *lockfile.File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onFutex = lf
}

// interruptFutex ends the sleeper's futex wait. Other waiters on that futex get a spurious wake-up.
func (s *sleeper) interruptFutex() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if lf := s.onFutex; lf != nil && lf.Page.Do(func() { lf.Page.FutexIncrement(lockfile.AtFutex) }) == nil {
		lf.Page.FutexWake(lockfile.AtFutex)
	}
}

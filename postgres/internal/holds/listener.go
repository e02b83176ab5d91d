package holds

import (
	"sync/atomic"

	"github.com/distlock/distlock-go/core/driver"
)

// A Listener is notified of the releases of one object, by other processes and by this one.
type Listener struct {
	Session *LockSession  // that listens; when it ends, releases are missed
	C       chan struct{} // receives after a release
	Close   func()        // stops listening

	notified atomic.Bool // set before C receives
}

func (l *Listener) notify() {
	l.notified.Store(true)
	driver.Signal(l.C)
}

// TakeNotified reports whether there was a release since the last call. The first call returns
// true, because a release may have come before the listener began.
func (l *Listener) TakeNotified() bool { return l.notified.Swap(false) }

// flushIfNotified sends a lazy attempt, which was just added to s, if there has been a release:
// the notification may have come too early to send it. l may be nil.
func (l *Listener) flushIfNotified(s *LockSession) {
	if l != nil && l.notified.Load() {
		s.Flush()
	}
}

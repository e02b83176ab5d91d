package holds

import (
	"context"
	"sync/atomic"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/session"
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

// Listen returns a listener on s for the releases of the object with that notify flag. Other
// sessions notify only while somebody has set that flag and the common flag.
func (p *Pool) Listen(s *LockSession, flag int64) *Listener {
	l := &Listener{Session: s, C: make(chan struct{}, 1)}
	l.notified.Store(true)
	remove := p.listeners.Add(flag, l)
	s.listen(flag, 1)
	l.Close = func() {
		remove()
		s.listen(flag, -1)
	}
	return l
}

// Subscribe returns a listener, on any session, for the releases of the object with that notify flag. A release
// sends a NOTIFY only while somebody has set both the object's flag and the common flag, which are shared advisory
// locks. So Subscribe sets both, waits until the server has confirmed them, and keeps them until the listener is closed.
func (p *Pool) Subscribe(ctx context.Context, flag int64) (*Listener, error) {
	s, err := p.Reserve(ctx)
	if err != nil {
		return nil, err
	}
	defer s.Unreserve()
	l := p.Listen(s, flag)
	unlisten := l.Close
	l.Close = func() { // The flags are cleared first: a wait that finds one set relies on the LISTEN.
		s.flags.clear(p.Dialer.CommonFlag)
		s.flags.clear(flag)
		unlisten()
	}
	commonFlagSet := s.flags.set(p.Dialer.CommonFlag)
	ownFlagSet := s.flags.set(flag)
	for _, result := range []<-chan error{commonFlagSet, ownFlagSet} {
		select {
		case err = <-result:
		case <-ctx.Done():
			err = ctx.Err()
		}
		if err != nil {
			l.Close()
			return nil, session.Classify(ctx, err)
		}
	}
	return l, nil
}

// notify wakes the listeners of a flag, and sends their lazy attempts, which may be pending on any
// session. No session's lock is held.
func (p *Pool) notify(flag int64) {
	listeners := p.listeners.Get(flag)
	for _, l := range listeners {
		l.notify()
	}
	if len(listeners) > 0 {
		for _, s := range p.sessions() {
			s.Flush()
		}
	}
}

// OthersListen reports whether another session listens for the releases of the object. own is the caller's listener,
// which does not count, or nil. The result is false if the server does not tell. It is an error only if there is no session.
func (o *Object) OthersListen(ctx context.Context, own *Listener) (bool, error) {
	var s *LockSession
	if own != nil {
		s = own.Session
	} else {
		reserved, err := o.Pool.Reserve(ctx)
		if err != nil {
			return false, err
		}
		defer reserved.Unreserve()
		s = reserved
	}
	test := session.FlagIsFree(o.Keys.Flag)
	test.Ctx = ctx
	s.Add(test)
	answered := s.Await(ctx, test, s.Replaced()) == nil
	return answered && !test.Granted(), nil
}

// Contention returns the server process that holds the listener's object, or 0, and whether others wait for the object
// in the server's queue. ok is false if the server does not tell.
func (o *Object) Contention(ctx context.Context, l *Listener) (holder int64, awaited, ok bool) {
	op := session.QueueLength(o.Keys.Data)
	l.Session.Add(op)
	if o.Pool.Await(ctx, op.Done, nil) != nil || len(op.Numbers) != 2 {
		return 0, false, false
	}
	return op.Numbers[0], op.Numbers[1] > 0, true
}

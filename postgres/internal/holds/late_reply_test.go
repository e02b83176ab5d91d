package holds

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres/internal/scripted"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A reply may arrive after the timeout of the background release. The lock that it grants is
// still released; otherwise it would leak for the life of the session.
func TestLateGrantIsReleased(t *testing.T) {
	for _, kind := range []core.Kind{core.KindLock, core.KindSemaphore} {
		t.Run(string(kind), func(t *testing.T) {
			s := newFixture(t)
			o := s.object(opcodeFor(kind))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			tried := make(chan error, 1)
			go func() {
				_, err := o.Try(ctx, nil)
				tried <- err
			}()
			names := s.Batch()
			cancel()
			if err := <-tried; !errors.Is(err, context.Canceled) {
				t.Errorf("the attempt: %v", err)
			}
			time.Sleep(50 * time.Millisecond) // The background release has timed out.
			for _, name := range names {
				switch name {
				case "distlock_lock":
					s.Row(scripted.Number(1), scripted.Number(100))
				case "distlock_permits":
					s.Row(scripted.Permits(1), scripted.Number(100))
				default: // The op advertises the limit.
					s.Row(scripted.Replies(session.ReplyTaken), scripted.Number(0))
				}
			}
			s.Ready()
			s.Expect("distlock_unlock")
			s.Row(scripted.Number(1), scripted.Number(0))
			s.Ready()
		})
	}
}

// A lazy attempt is sent as soon as the release notification arrives, even if the attempt is
// queued on another session than the listening one, or is added after the notification. Nothing
// else would send it in this test.
func TestALazyAttemptIsSentByTheNotification(t *testing.T) {
	t.Parallel()
	for _, kind := range []core.Kind{core.KindLock, core.KindSemaphore} {
		for name, before := range map[string]bool{"later": false, "before": true} {
			t.Run(string(kind)+"/"+name, func(t *testing.T) {
				t.Parallel()
				sentByNotification(t, kind, before)
			})
		}
	}
}

func sentByNotification(t *testing.T, kind core.Kind, before bool) {
	s := newFixture(t)
	listens, conn := connection(t, s.pool, 1)
	other, err := s.pool.Adopt(conn)
	if err != nil {
		t.Fatal(err)
	}
	o := s.object(opcodeFor(kind))
	k := o.Keys
	permits := s.session.permits(k)
	permits.advertise(o.Limit) // That would make the first attempt urgent.
	l := s.pool.Listen(other, k.Flag)
	l.TakeNotified()
	listens.Expect("", "")
	listens.PreludeDone()
	listens.Ready()
	notify := func() { listens.Notify(fmt.Sprintf("distlock_%x", uint64(k.Flag))) }
	if before {
		notify()
		<-l.C
	}
	tried := make(chan error, 1)
	go func() {
		_, err := o.Try(t.Context(), l)
		tried <- err
	}()
	if !before {
		for added := false; !added; time.Sleep(time.Millisecond) {
			s.session.Lock()
			added = len(s.session.keys) > 0 || permits.inFlight
			s.session.Unlock()
		}
		notify()
	}
	s.Batch()
	s.session.End(core.ErrClosed)
	<-tried
}

func opcodeFor(kind core.Kind) session.Opcode {
	if kind == core.KindLock {
		return session.OpLock
	}
	return 0
}

// A lock that is granted to an abandoned attempt is released. Until then the next attempt of this
// process waits, instead of reporting that the object is held elsewhere.
func TestAnAttemptWaitsForAnAbandonedOne(t *testing.T) {
	t.Parallel()
	for _, kind := range []core.Kind{core.KindLock, core.KindSemaphore} {
		s := newFixture(t)
		o := s.object(opcodeFor(kind))
		try := func(ctx context.Context) <-chan error {
			tried := make(chan error, 1)
			go func() {
				_, err := o.Try(ctx, nil)
				tried <- err
			}()
			return tried
		}
		ctx, cancel := context.WithCancel(t.Context())
		first := try(ctx)
		names := s.Batch()
		cancel()
		if err := <-first; !errors.Is(err, context.Canceled) {
			t.Errorf("the first attempt: %v", err)
		}
		second := try(t.Context())
		// The release of the first attempt and the request of the second come in any order.
		for held, grants := false, int64(0); ; names = s.Batch() {
			for _, name := range names {
				switch {
				case name == "distlock_batch": // The op advertises the limit.
					s.Row(scripted.Replies(session.ReplyTaken), scripted.Number(0))
				case name == "distlock_unlock":
					held = false
					s.Row(scripted.Number(1), scripted.Number(0))
				case held:
					s.Row(nil, nil)
				default:
					held, grants = true, grants+1
					s.Row(scripted.Permits(0), scripted.Number(100*grants))
				}
			}
			if s.Ready(); grants == 2 {
				break
			}
		}
		if err := <-second; err != nil {
			t.Errorf("the second attempt at a %s: %v", kind, err)
		}
		s.session.End(core.ErrClosed)
	}
}

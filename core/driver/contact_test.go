package driver

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// These tests are about errors that last until somebody corrects a setting, such as a refused login; see
// core.IsMistake. Such an error ends a wait at once, unless the wait has had contact with its backend before.

// replyWith makes the next claims fail with these errors, one each. Later claims work as usual.
func (f *fakeBackend) replyWith(replies ...error) {
	f.onClaim = func(context.Context) (err error) {
		if len(replies) > 0 {
			err = replies[0]
			replies = replies[1:]
		}
		return err
	}
}

// A wait outlasts a refused login only if it has had contact with the backend, which proves its settings right.
// Finding the lock held by its own process is such a contact, although no request was sent.
func TestAHolderInTheLocalQueueCountsAsAContact(t *testing.T) {
	for _, try := range []bool{mayWait, tryOnly} {
		synctest.Test(t, func(t *testing.T) {
			f := new(fakeBackend)
			l := f.lock(f.engine(t, nil), "a")
			holder := acquire(t, l)
			oneWait := AsWait(t.Context()) // All calls with this context count as one wait.

			// The first call, an Acquire or a TryAcquire, finds the holder.
			brief, cancel := context.WithTimeout(oneWait, time.Second)
			defer cancel()
			_, err := l.(*lockMode).acquire(brief, try)
			wantError(t, "the first call", err, core.ErrNotAcquired)
			wantSame(t, "the error of the release", holder.Release(oneWait), nil)

			// The second call has its login refused once, and retries.
			f.replyWith(errorOf(core.Denied))
			_, err = l.Acquire(oneWait)
			wantSame(t, "the error of the second call", err, nil)
		})
	}
}

// A wait outlasts a refused login only if it has had contact with the backend, which proves its settings right. A waiter
// that queues behind another of its process inherits that waiter's contact, and so outlasts a refusal of its own
// first request.
func TestAWaiterInheritsTheContactOfTheOneAhead(t *testing.T) {
	const roundTrip = time.Millisecond // how long the fake server takes to reply
	denied := errorOf(core.Denied)
	for name, replyToFirst := range map[string]error{
		"the first waiter finds the lock held":                          core.ErrNotAcquired,
		"the first waiter is refused, and has only its earlier contact": denied,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, server := newHeldLock(t)                   // Another process holds the lock.
				hadContact := AsReturningStandby(t.Context()) // It marks a caller that has reached the backend earlier.
				firstCtx, cancelFirst := context.WithCancel(hadContact)
				startAcquire(firstCtx, l)
				second := startAcquire(t.Context(), l) // It queues while the first request is in flight.

				// The first waiter gets its reply, and gives up.
				server.replyFromNowOn(replyToFirst)
				time.Sleep(10 * roundTrip)
				cancelFirst()

				// The server refuses the logins of the second waiter for a while, and then grants the lock.
				server.replyFromNowOn(denied)
				time.Sleep(time.Second)
				server.grantFromNowOn()
				wantSame(t, "the error of the second waiter", <-second, nil)
			})
		})
	}
}

// An Acquire whose first request has found the lock held has had contact with the backend, so its settings are
// right. It retries after a refused login, and gets the lock.
func TestTheFirstReplyCountsAsAContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		f.replyWith(core.ErrNotAcquired, errorOf(core.Denied)) // The third request succeeds.
		_, err := f.lock(f.engine(t, nil), "a").Acquire(t.Context())
		wantSame(t, "the error of Acquire", err, nil)
	})
}

// The observer is told of a refused login (a "mistake") only if the call goes on waiting. A call that returns the
// error to its caller sends no such event.
func TestOnlyAMistakeThatIsWaitedOutIsObserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, server := newHeldLock(t) // The fake server also records the observer's events.
		server.replyFromNowOn(errorOf(core.Denied))
		ctx := AsReturningStandby(t.Context()) // The caller has reached the backend before, so a wait would retry.

		_, err := l.TryAcquire(ctx)
		wantSame(t, "TryAcquire returns the mistake", core.IsMistake(err), true)

		const overBeforeTheReply = time.Microsecond // The server replies after a millisecond.
		_, err = core.Within(l, overBeforeTheReply).Acquire(ctx)
		wantSame(t, "an Acquire without time left returns the mistake", core.IsMistake(err), true)

		wantSame(t, "the number of events", len(server.events), 0)
	})
}

// A standby, which waits to take over from a leader, has reached its backend before. So its read of the lock's value
// retries after refused logins (a "mistake"). The observer is told once of the mistake and the wait, and then of
// the recovery.
func TestTheReadOfAStandbyOutlastsAMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusalsLeft := 2
		backend := valueClaimer{read: func(context.Context) (core.Value, error) {
			if refusalsLeft > 0 {
				refusalsLeft--
				return core.Value{}, errorOf(core.Denied)
			}
			return core.Value{}, nil
		}}
		var events []core.EventType
		e := new(fakeBackend).engine(t, func(cfg *Config) {
			cfg.Observer = core.ObserverFunc(func(_ context.Context, ev core.Event) {
				events = append(events, ev.Type)
				wantMistake := ev.Type != core.EventRecovered
				wantSame(t, fmt.Sprint(ev.Type, " has the mistake as its error"), core.IsMistake(ev.Err), wantMistake)
			})
		})

		_, err := core.ReadValue(AsReturningStandby(t.Context()), e.NewLock("a", backend))
		wantSame(t, "the error of the read", err, nil)
		want := []core.EventType{core.EventDegraded, core.EventWaiting, core.EventRecovered}
		wantSame(t, "events", fmt.Sprint(events), fmt.Sprint(want))
	})
}

// An unreachable server proves nothing about the login. So an Acquire that has met only an outage, which it retries,
// still fails at its first refused login.
func TestAnOutageIsNoContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := new(fakeBackend)
		outage := MayPass(errorOf(core.Unreachable))
		f.replyWith(outage, errorOf(core.Denied)) // A third request would succeed.
		_, err := f.lock(f.engine(t, nil), "a").Acquire(t.Context())
		if !core.IsMistake(err) {
			t.Errorf("Acquire: %v, want the refused login", err)
		}
	})
}

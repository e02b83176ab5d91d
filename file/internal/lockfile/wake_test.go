package lockfile

import (
	"testing"
	"time"
)

// wakeByFutex is the wake flag of an older release's waiter that sleeps on the futex.
const wakeByFutex = 2

// withWakeFlags returns an open lock file whose wake flags are as the waiters of another process have set them.
func withWakeFlags(t *testing.T, s *Store, flags uint64) *File {
	t.Helper()
	lf := get(t, s, "a")
	if !lf.Page.Mapped() {
		t.Skip("pages are not mapped here, so there are no wake flags")
	}
	lf.Access(func() { lf.Page.Store(AtWakeFlags, flags) })
	return lf
}

func wakeFlags(lf *File) (flags uint64) {
	lf.Access(func() { flags = lf.Page.Load(AtWakeFlags) })
	return flags
}

// An unlock causes an event for each kind of request, and clears the request. A waiter of an older release that has
// asked for the futex depends on that event, because no futex is woken.
func TestUnlockCausesAnEventForAnyRequest(t *testing.T) {
	for name, flags := range map[string]uint64{"event": wakeByEvent, "futex": wakeByFutex, "both": wakeByEvent | wakeByFutex} {
		t.Run(name, func(t *testing.T) {
			const polling = false
			s := newStore(t, nil, polling)
			lf := withWakeFlags(t, s, flags)
			if err := lf.TryLock(); err != nil {
				t.Fatal(err)
			}
			woken := make(chanWaiter, 1) // Only an event wakes it, although it is in the holder's process.
			if hasEvents := s.AddWaiter(lf, woken); !hasEvents {
				t.Skip("waiters poll here")
			}

			lf.Unlock()
			select {
			case <-woken:
			case <-time.After(time.Minute):
				t.Error("the waiter was not woken")
			}
			if got := wakeFlags(lf); got != 0 {
				t.Errorf("the wake flags are %b after the unlock, want 0", got)
			}
		})
	}
}

// A holder of an older release causes an event only for wakeByEvent, and wakes the futex only for the other flag. So a
// request sets its own flag even if the other is set, and leaves the other as it is.
func TestRequestWakeAddsItsFlag(t *testing.T) {
	const polling = false
	s := newStore(t, nil, polling)
	for _, before := range []uint64{0, wakeByEvent, wakeByFutex} {
		lf := withWakeFlags(t, s, before)
		lf.RequestWake()
		if got, want := wakeFlags(lf), before|wakeByEvent; got != want {
			t.Errorf("a request has changed the wake flags from %b to %b, want %b", before, got, want)
		}
	}
}

// An unlock that nobody waits for finds no request, and so saves the system call for the event.
func TestNoWakeRequestWithoutWaiters(t *testing.T) {
	const polling = false
	if lf := withWakeFlags(t, newStore(t, nil, polling), 0); lf.takeWakeRequest() {
		t.Error("a request was found although no flag is set")
	}
}

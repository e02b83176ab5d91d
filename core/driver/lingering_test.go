package driver

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock-go/core"
)

// A lingeringClaim stands for a lock on a connection that the backend keeps open after a loss, until the holder has
// stopped. It is its own Claimer, and every request for it succeeds.
type lingeringClaim struct {
	lostAtOnce bool        // the connection goes silent before the acquire has returned
	lost       func(error) // tells the engine that the claim is lost
	stopped    atomic.Bool // the engine has called HolderStopped
}

func (c *lingeringClaim) Claim(context.Context) (Claim, error) { return c, nil }
func (c *lingeringClaim) Token() uint64                        { return 1 }
func (c *lingeringClaim) Release(context.Context) error        { return nil }
func (c *lingeringClaim) HolderStopped()                       { c.stopped.Store(true) }

func (c *lingeringClaim) Watch(lost func(error)) {
	c.lost = lost
	if c.lostAtOnce {
		lost(errDown)
	}
}

// lock returns the lock that c grants, on an engine that is closed when the test ends.
func (c *lingeringClaim) lock(t *testing.T) core.Lock {
	return new(fakeBackend).engine(t, nil).NewLock("x", c)
}

// holderHasStopped lets the engine finish its background work, and reports whether it has called HolderStopped.
func (c *lingeringClaim) holderHasStopped() bool {
	synctest.Wait()
	return c.stopped.Load()
}

// After a loss the program may still be working, so the backend must keep the lock. Only the program's own Release
// says that the work has stopped.
func TestALostClaimLingersUntilItsHandleIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claim := new(lingeringClaim)
		h := acquire(t, claim.lock(t))

		claim.lost(errDown)
		claim.lost(errDown) // A backend may report a loss more than once.
		wantSame(t, "stopped before Release", claim.holderHasStopped(), false)

		wantError(t, "Release", h.Release(t.Context()), core.ErrLost)
		wantSame(t, "stopped after Release", claim.holderHasStopped(), true)
	})
}

// The backend reports a loss after the program has released the hold. No further Release will come, so the claim is
// told at once that its holder has stopped.
func TestAClaimThatIsLostAfterItsReleaseDoesNotLinger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claim := new(lingeringClaim)
		h := acquire(t, claim.lock(t))
		wantSame(t, "the error of Release", h.Release(t.Context()), nil)

		claim.lost(errDown)
		wantSame(t, "stopped", claim.holderHasStopped(), true)
	})
}

// A claim is lost before the acquire returns. The program gets no handle that it could release, so the claim is told
// at once that its holder has stopped.
func TestAClaimThatIsLostDuringItsAcquireDoesNotLinger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claim := &lingeringClaim{lostAtOnce: true}
		if _, err := claim.lock(t).TryAcquire(t.Context()); err == nil {
			t.Fatal("TryAcquire has returned a hold that was lost")
		}
		wantSame(t, "stopped", claim.holderHasStopped(), true)
	})
}

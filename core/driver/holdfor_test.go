package driver

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A fixedTimeClaimer supports core.HoldFor for up to an hour.
type fixedTimeClaimer struct {
	portableClaimer
	leaseAge   time.Duration // how long before its request each lease begins
	askedLease time.Duration // the lease that the engine has asked for
}

func (c *fixedTimeClaimer) ForFixedTime(d time.Duration) (Claimer, error) {
	c.askedLease = d
	if d > time.Hour {
		return nil, core.ErrInvalid
	}
	return c, nil
}

func (c *fixedTimeClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.portableClaimer.Claim(ctx)
	if err == nil {
		claim.(*fakeClaim).from = time.Now().Add(-c.leaseAge)
	}
	return claim, err
}

// claimerForHoldFor returns a claimer of the lock "a" that supports core.HoldFor.
func (f *fakeBackend) claimerForHoldFor() *fixedTimeClaimer {
	return &fixedTimeClaimer{portableClaimer: portableClaimer{fakeClaimer{f, "a"}}}
}

// core.HoldFor keeps a lock for a fixed time, by asking the backend for a lease of that length. The lease is rounded
// up to whole milliseconds, and to at least MinLease (100 ms).
func TestHoldForRoundsItsTimeUp(t *testing.T) {
	const tooLong = 2 * time.Hour // The fake backend rejects a lease of more than an hour.
	for _, c := range []struct {
		holdFor   time.Duration
		wantLease time.Duration // 0: the backend is not asked
		wantErr   error
	}{
		{holdFor: 0, wantLease: 0, wantErr: core.ErrInvalid},
		{holdFor: time.Nanosecond, wantLease: MinLease},
		{holdFor: time.Second + time.Nanosecond, wantLease: time.Second + time.Millisecond},
		{holdFor: tooLong, wantLease: tooLong, wantErr: core.ErrInvalid},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := new(fakeBackend)
			claimer := f.claimerForHoldFor()
			err := core.HoldFor(t.Context(), f.defaultEngine(t).NewLock("a", claimer), c.holdFor)
			wantError(t, "HoldFor "+c.holdFor.String(), err, c.wantErr)
			wantSame(t, "the lease for "+c.holdFor.String(), claimer.askedLease, c.wantLease)
		})
	}
}

// core.HoldFor takes a lock and leaves its lease to expire. A lease that began before the call, as a shared one may,
// would end too early, so HoldFor renews it once. If that renewal fails, the lock is released.
func TestHoldForRenewsOnlyALeaseThatWouldEndTooEarly(t *testing.T) {
	for name, c := range map[string]struct {
		leaseAge     time.Duration // at the time of the call
		renewalErr   error
		wantRenewals int
		wantHeld     bool
	}{
		"a new lease":      {leaseAge: 0, wantRenewals: 0, wantHeld: true},
		"an older lease":   {leaseAge: time.Nanosecond, wantRenewals: 1, wantHeld: true},
		"a failed renewal": {leaseAge: time.Nanosecond, renewalErr: errDown, wantRenewals: 1, wantHeld: false},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{onRenew: func(context.Context, int) error { return c.renewalErr }}
			e := f.defaultEngine(t)
			claimer := f.claimerForHoldFor()
			claimer.leaseAge = c.leaseAge
			start := time.Now()
			err := core.HoldFor(t.Context(), e.NewLock("a", claimer), leaseDuration)
			wantError(t, name+": HoldFor", err, c.renewalErr)
			synctest.Wait()
			wantSame(t, name+": renewals", len(f.renewals(start)), c.wantRenewals)
			wantSame(t, name+": held at the server", f.held("a"), c.wantHeld)
			wantSame(t, name+": locks that the engine still tracks", len(e.Activity().Holds), 0)
		})
	}
}

// With the option Failover, no lock is granted on a new primary for a pause, in which holders on the old one notice
// their loss. A lock from core.HoldFor has no holder that could notice, so HoldFor waits longer by its own time.
func TestHoldForPausesLongerByItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const holdTime = 10 * time.Second
		primary := newlyPromotedPrimary()
		e := primary.open(t) // an engine with the option Failover, whose pause is testPause (20 s)
		claimer := primary.claimerForHoldFor()
		provider := e.newRefWithoutClose() // A real provider makes its locks through such a reference to its engine.
		l := provider.NewLock("a", claimer)
		start := time.Now()
		wantSame(t, "the error of HoldFor", core.HoldFor(t.Context(), l, holdTime), nil)
		wantSame(t, "the wait", time.Since(start), testPause+holdTime)
	})
}

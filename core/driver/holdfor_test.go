package driver

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A fixedTimeClaimer records the time that it is asked for. Its leases begin some time before their request.
type fixedTimeClaimer struct {
	portableClaimer
	early time.Duration
	asked time.Duration
}

func (c *fixedTimeClaimer) ForFixedTime(d time.Duration) (Claimer, error) {
	c.asked = d
	if d > time.Hour {
		return nil, core.ErrInvalid
	}
	return c, nil
}

func (c *fixedTimeClaimer) Claim(ctx context.Context) (Claim, error) {
	claim, err := c.portableClaimer.Claim(ctx)
	if err == nil {
		claim.(*fakeClaim).from = time.Now().Add(-c.early)
	}
	return claim, err
}

func (f *fakeBackend) fixedTime(early time.Duration) *fixedTimeClaimer {
	return &fixedTimeClaimer{portableClaimer: portableClaimer{fakeClaimer{f, "a"}}, early: early}
}

func TestHoldForRoundsItsTimeUp(t *testing.T) {
	for d, want := range map[time.Duration]struct {
		lease time.Duration
		err   error
	}{
		0:               {0, core.ErrInvalid},
		1:               {MinLease, nil},
		time.Second + 1: {time.Second + time.Millisecond, nil},
		2 * time.Hour:   {2 * time.Hour, core.ErrInvalid},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := new(fakeBackend)
			c := f.fixedTime(0)
			wantError(t, "HoldFor", core.HoldFor(t.Context(), f.engine(t, nil).NewLock("a", c), d), want.err)
			wantSame(t, "the lease", c.asked, want.lease)
		})
	}
}

func TestHoldForRenewsOnlyALeaseThatWouldEndTooEarly(t *testing.T) {
	for _, c := range []struct {
		early    time.Duration
		renewals int
		err      error // of a renewal
	}{{0, 0, nil}, {1, 1, nil}, {1, 1, errDown}} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{onRenew: func(context.Context, int) error { return c.err }}
			e := f.engine(t, nil)
			wantError(t, "HoldFor", core.HoldFor(t.Context(), e.NewLock("a", f.fixedTime(c.early)), leaseDuration), c.err)
			synctest.Wait()
			wantSame(t, "renewals", len(f.renewals(time.Now())), c.renewals)
			wantSame(t, "held at the server", f.held("a"), c.err == nil)
			wantSame(t, "holds of the provider", len(e.Activity().Holds), 0)
		})
	}
}

// The new primary may have missed a hold for the same time, which no handle can end.
func TestHoldForPausesLongerByItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakePrimary{server: "a"}
		l := p.open(t).NewRef(nil, nil).NewLock("a", p.fixedTime(0))
		start := time.Now()
		wantSame(t, "HoldFor", core.HoldFor(t.Context(), l, leaseDuration), nil)
		wantSame(t, "the wait", time.Since(start), testPause+leaseDuration)
	})
}

package driver

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A streamingBackend is a fakeBackend that implements StreamingRenewer.
type streamingBackend struct{ *fakeBackend }

func (b streamingBackend) RenewEach(ctx context.Context, claims []Claim, report func(...RenewResult)) {
	report(RenewResults(b.Renew(ctx, claims))...)
}

func TestOverdueRenewalIsAStallUntilItsReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{onRenew: func(ctx context.Context, _ int) error { return Sleep(ctx, leaseDuration*3/10) }}
		e := f.engine(t, func(cfg *Config) { cfg.Renewer = streamingBackend{f} })
		h := acquire(t, f.lock(e, "a"))
		time.Sleep(leaseDuration/3 + leaseDuration/4)
		synctest.Wait()
		wantSame(t, "the stall while the reply is overdue", e.Activity().Stalled(), leaseDuration/4)
		time.Sleep(leaseDuration / 20)
		synctest.Wait()
		wantSame(t, "the stall after the reply", e.Activity().Stalled(), 0)
		wantSame(t, "the release", h.Release(t.Context()), nil)
	})
}

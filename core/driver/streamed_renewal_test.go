package driver

import (
	"context"
	"testing"
	"testing/synctest"
)

// A streamingBackend is a fakeBackend that implements StreamingRenewer.
type streamingBackend struct{ *fakeBackend }

func (b streamingBackend) RenewEach(ctx context.Context, claims []Claim, report func(...RenewResult)) {
	report(RenewResults(b.Renew(ctx, claims))...)
}

// Activity.Stalled says for how long the backend has left requests unanswered. With a StreamingRenewer, a slow
// renewal is not cancelled: it counts as unanswered from when it is overdue until its reply comes.
func TestOverdueRenewalIsAStallUntilItsReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			firstRenewal = leaseDuration / 3 // when the engine renews a lease
			overdueAfter = leaseDuration / 4 // when it reports that the renewal has no reply
			replyTime    = overdueAfter + leaseDuration/20
		)
		f := &fakeBackend{onRenew: func(ctx context.Context, _ int) error { return Sleep(ctx, replyTime) }}
		e := f.engine(t, func(cfg *Config) { cfg.Renewer = streamingBackend{f} })
		h := acquire(t, f.lock(e, "a"))

		synctest.Sleep(firstRenewal + overdueAfter)
		wantSame(t, "Stalled while the reply is overdue", e.Activity().Stalled(), overdueAfter)

		synctest.Sleep(replyTime - overdueAfter)
		wantSame(t, "Stalled after the reply", e.Activity().Stalled(), 0)
		wantSame(t, "the error of Release", h.Release(t.Context()), nil)
	})
}

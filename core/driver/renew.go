package driver

import (
	"context"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
)

// A StreamingRenewer reports each result as soon as it is known. So the engine need not end a call to learn
// of its results, and a late reply still saves a hold. A plain [Renewer] gets only a quarter of the lease.
type StreamingRenewer interface {
	Renewer

	// RenewEach is Renew with a callback for the results. ctx lasts for as long as a reply can extend one of the
	// leases, and its deadline is one lease away. A backend should put no shorter limit on the reply, nor close its
	// connection. If the reply is late, the engine calls RenewEach again, and that call must get past a dead connection.
	// Only the calls that are younger than a quarter of the lease count towards the limits of Renew. Beyond
	// those limits, claims whose first attempt is due with half of their lease left get up to 50 further calls in a lease.
	//
	// report may be called concurrently, until RenewEach returns, and without a mutex that a release needs. After
	// an error that does not match core.ErrLost, a claim may get another result. Results after its success are ignored.
	RenewEach(ctx context.Context, claims []Claim, report func(...RenewResult))
}

// A RenewResult is the result of one claim in a call of [StreamingRenewer] RenewEach.
type RenewResult struct {
	Index int       // of the claim in the call
	From  time.Time // from time.Now, before the request that has renewed the lease; zero: the start of the call
	Err   error     // as [Renewer] Renew returns it
}

// RenewResults converts the errors of [Renewer] Renew, for a backend that gets all results in one reply.
func RenewResults(errs []error) []RenewResult {
	results := make([]RenewResult, len(errs))
	for i, err := range errs {
		results[i] = RenewResult{Index: i, Err: err}
	}
	return results
}

// newScheduler returns the scheduler that calls the backend's Renewer.
func (e *Engine) newScheduler() *lease.Scheduler {
	cfg := lease.Config{Duration: e.cfg.Lease, MaxHold: e.cfg.MaxHold, Clock: e.clock, Renew: e.renew}
	if _, ok := e.cfg.Renewer.(StreamingRenewer); ok {
		cfg.RenewEach = e.renewEach
	}
	return lease.NewScheduler(cfg)
}

func claimsOf(holders []lease.Holder) []Claim {
	claims := make([]Claim, len(holders))
	for i, h := range holders {
		claims[i] = h.(*hold).claim
	}
	return claims
}

// renew adapts a Renewer to the scheduler.
func (e *Engine) renew(ctx context.Context, holders []lease.Holder) []error {
	sent := e.elapsed()
	errs := e.cfg.Renewer.Renew(ctx, claimsOf(holders))
	e.recordRenewals(ctx, sent, RenewResults(errs))
	return errs
}

// renewEach adapts a StreamingRenewer to the scheduler.
func (e *Engine) renewEach(ctx context.Context, holders []lease.Holder, report func(...lease.Result)) {
	sent := e.elapsed()
	e.cfg.Renewer.(StreamingRenewer).RenewEach(ctx, claimsOf(holders), func(results ...RenewResult) {
		e.recordRenewals(ctx, sent, results)
		converted := make([]lease.Result, len(results))
		for i, result := range results {
			converted[i] = lease.Result(result)
		}
		report(converted...)
	})
}

// recordRenewals passes results to the gauge of core.Activity.Stalled.
func (e *Engine) recordRenewals(ctx context.Context, sent time.Duration, results []RenewResult) {
	for _, result := range results {
		e.recordReply(ctx, sent, result.Err)
		if result.Err == nil {
			return // The backend has replied, whatever has become of the other claims.
		}
	}
}

// renewOnce renews one claim at once, without the scheduler and without retries.
func (e *Engine) renewOnce(ctx context.Context, c Claim, timeout time.Duration) error {
	untilClosed, stop := e.UntilClosed(ctx)
	defer stop()
	limited, cancel := context.WithTimeout(untilClosed, timeout)
	defer cancel()
	errs := e.cfg.Renewer.Renew(limited, []Claim{c})
	switch {
	case len(errs) > 0 && errs[0] == nil:
		return nil
	case limited.Err() != nil && untilClosed.Err() == nil: // The timeout, and neither the caller nor Close.
		return fmt.Errorf("%w: no reply within %v", core.ErrUnavailable, timeout)
	case len(errs) == 0: // The backend has returned no result for the claim.
		return fmt.Errorf("%w: no reply", core.ErrUnavailable)
	}
	return errs[0]
}

package driver

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/queue"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// An attempt is one acquire. It takes a turn in the local queue and then a claim, which both
// become part of a hold or are released. The attempt embeds the hold that it may become, and
// the turn that most attempts need, so that one allocation serves all three.
type attempt struct {
	hold
	reasons    waitReasons // why the attempt waits, which also decides its error
	inlineTurn queue.Turn  // the turn, if the local queue admitted it at once
}

// The values of the parameter try.
const (
	tryOnly = true  // as TryAcquire
	mayWait = false // as Acquire
)

// run goes through the five steps of an acquire. A try waits for no holder, and for no backend that has failed.
func (a *attempt) run(ctx context.Context, try bool) (*handle, error) {
	// 1. Register with the engine, so that Close waits for the attempt and the gauges see it.
	if err := a.begin(ctx); err != nil {
		return nil, err
	}
	defer a.mode.engine.endAcquire(&a.hold)
	// 2. With the option Failover, wait until the server is confirmed as the primary and grants are not paused.
	if err := a.enterEpoch(ctx, try); err != nil {
		return nil, err
	}
	// 3. Wait for a turn in the provider's own queue, so that only one goroutine waits at the server.
	if err := a.enterQueue(ctx, try); err != nil {
		a.giveUp()
		return nil, err
	}
	// 4. Get a claim: from the release of the previous holder in this provider, or else from the backend.
	claim, err := a.obtainClaim(ctx, try)
	if err != nil {
		a.giveUp()
		return nil, err
	}
	// 5. Begin the hold. If its lease or its epoch has ended already, the claim is released, and
	// lockMode.runAttempts may make another attempt.
	return a.startHold(claim)
}

// begin checks the arguments, and registers the attempt with the engine.
func (a *attempt) begin(ctx context.Context) error {
	switch {
	case a.mode.invalid != nil:
		return a.mode.invalid
	case ctx.Err() != nil:
		return contextError(ctx)
	}
	return a.mode.engine.beginAcquire(&a.hold)
}

// enterEpoch waits until the option Failover allows grants, and sets a.epoch. Without the option it does nothing.
func (a *attempt) enterEpoch(ctx context.Context, try bool) (err error) {
	e := a.mode.engine
	if e.cfg.Failover == nil {
		return nil
	}
	a.epoch, err = e.cfg.Failover.enterEpoch(ctx, &a.reasons, try)
	return e.callError(ctx, err)
}

// enterQueue waits until the attempts of this provider that came earlier let this one go ahead, and sets a.turn.
// It does nothing if all waiters queue at the server instead.
func (a *attempt) enterQueue(ctx context.Context, try bool) error {
	m := a.mode
	e := m.engine
	if e.cfg.ServerQueue && !e.cfg.LocalHandoff.enabled() { // A hand-off finds its receiver in the local queue.
		return nil
	}
	req := queue.Request{Shared: m.shared, Limit: m.limit, Try: try, Waiter: m.claimer}
	if e.queues.TryEnterAs(&a.inlineTurn, m.key(), req) { // Without contention this saves an allocation.
		a.turn = &a.inlineTurn
		return nil
	}
	return a.waitInQueue(ctx, req)
}

// waitInQueue waits behind other attempts of this provider, records why, and sets a.turn once it is admitted.
func (a *attempt) waitInQueue(ctx context.Context, req queue.Request) error {
	e := a.mode.engine
	a.reasons.enterQueue()
	req.EndedBy = a.reasons.endsAtOnce
	onQueued := func(reason error) {
		a.reasons.recordReasonAhead(ctx, reason)
		if !req.Try {
			a.reasons.announce(ctx, queuedError(reason))
		}
	}
	turn, err := e.queues.Enter(ctx, a.mode.key(), req, onQueued)
	if refusal, ok := errors.AsType[*queue.RefusedError](err); ok {
		return a.reasons.refusedByQueue(ctx, refusal)
	}
	a.turn = turn
	a.reasons.admittedByQueue(ctx, turn)

	if turn.Handoff() != nil {
		// The previous holder may have claimed the object for this attempt. An error would leak that claim, so
		// the attempt goes on even if ctx has ended or Close has begun.
		return nil
	}
	return e.acquireError(ctx, e.Usable(ctx), a.reasons.current())
}

// obtainClaim returns the claim that the previous holder in this provider has made for the attempt during its
// release, or else asks the backend for one.
func (a *attempt) obtainClaim(ctx context.Context, try bool) (Claim, error) {
	link := a.handedOver()
	if link == nil {
		return a.askBackend(ctx, try)
	}
	if link.claim != nil {
		a.link = link
		a.epoch = link.epoch
		return link.claim, nil
	}

	// A hand-over without a claim means that this process has had the object many times in a row. A short pause
	// gives other processes a chance; see [Chained].
	e := a.mode.engine
	if err := e.sleep(ctx, chainPause); err != nil {
		return nil, e.acquireError(ctx, err, core.ErrNotAcquired)
	}
	return a.askBackend(ctx, try)
}

// handedOver returns what the previous holder in this provider has passed to the attempt, or nil.
func (a *attempt) handedOver() *chainLink {
	if a.turn == nil {
		return nil
	}
	link, _ := a.turn.Handoff().(*chainLink)
	return link
}

// askBackend gets a claim from the backend, records the outcome, and tells the local queue of a success.
func (a *attempt) askBackend(ctx context.Context, try bool) (Claim, error) {
	if a.reasons.wasQueued() {
		if err := a.resumeAfterQueue(ctx); err != nil {
			return nil, err
		}
	}
	claim, claimErr := a.claimOrWait(ctx, try)
	if err := a.reasons.recordResult(ctx, claimErr, try); err != nil {
		return nil, err
	}
	if a.turn != nil {
		a.turn.Holding()
	}
	return claim, nil
}

// resumeAfterQueue prepares the first request of an attempt that has waited in the local queue. A failover may
// have ended its epoch meanwhile, and its wait for the backend begins only here.
func (a *attempt) resumeAfterQueue(ctx context.Context) error {
	e := a.mode.engine
	ep, open := a.epoch.orCurrent(a.mode)
	a.epoch = ep
	if !open {
		return e.callError(ctx, errUnconfirmed)
	}
	a.wait.setAsked(e.elapsed())
	return nil
}

// claimOrWait asks the backend for the object. Unless try is set, it waits for a holder and outlasts an outage.
func (a *attempt) claimOrWait(ctx context.Context, try bool) (Claim, error) {
	// The Wait of a [Queuer] begins with a request of its own. A single request before that is worthwhile only
	// if it is cheap, which Config.NeverBlocks promises.
	waitsAtOnce := !try && a.mode.queuer != nil && !a.mode.engine.cfg.NeverBlocks
	if waitsAtOnce {
		return a.waitForClaim(ctx, nil)
	}

	claim, err := a.claimOnce(ctx)
	if failure := a.reasons.retryableFailure(ctx, tryOr(wait.Acquire, try), err); failure != nil {
		return a.waitForClaim(ctx, failure)
	}
	if !try && errors.Is(err, core.ErrNotAcquired) {
		return a.waitForClaim(ctx, nil)
	}
	return claim, err
}

// claimOnce makes one request, which does not wait for a holder.
func (a *attempt) claimOnce(ctx context.Context) (Claim, error) {
	e := a.mode.engine
	request := ctx
	if !e.cfg.BoundsItself && !e.cfg.NeverBlocks { // Such a request could block Close.
		closable, stop := e.UntilClosed(ctx)
		defer stop()
		request = closable
	}
	claim, err := a.mode.claimer.Claim(request)
	if errors.Is(err, core.ErrNotAcquired) {
		// A refusal is a reply too, and so ends any outage that is being reported.
		e.Replied()
		a.reasons.request.Record(ctx, resultOf(err))
	}
	return claim, err
}

// waitForClaim waits at the backend until it has a claim, ctx ends, Close begins, or an error comes that is not
// retried. After a retryable failure it pauses and waits again. failure is such an error of the request that
// came before this call, or nil.
func (a *attempt) waitForClaim(ctx context.Context, failure error) (Claim, error) {
	e := a.mode.engine
	waitCtx := ctx
	if !e.cfg.BoundsItself { // The backend does not notice Close by itself.
		closable, stop := e.UntilClosed(ctx)
		defer stop()
		waitCtx = closable
	}
	reportReason := func(reason error) { a.reasons.atBackend(ctx, reason) }
	outagePauses := e.outageBackoff()
	// A mistake, such as a wrong password, is retried more slowly: a server logs each login that it refuses.
	mistakePauses := Backoff{Min: 100 * time.Millisecond, Max: 2 * time.Second}
	for {
		if failure != nil {
			reportReason(failure)
			pauses := &outagePauses
			if core.IsMistake(failure) {
				pauses = &mistakePauses
			}
			if e.sleep(ctx, pauses.Next()) != nil {
				return nil, failure
			}
		}
		claim, err := a.waitOnce(waitCtx, reportReason)
		failure = a.reasons.retryableFailure(ctx, wait.Acquire, err)
		if failure == nil {
			return claim, err
		}
	}
}

// waitOnce waits in the backend's own queue if there is one, and otherwise in the engine's wait loop.
func (a *attempt) waitOnce(ctx context.Context, busy func(error)) (Claim, error) {
	m := a.mode
	if m.queuer != nil {
		return m.queuer.Wait(ctx, busy)
	}
	waker, _ := m.claimer.(Waker)
	return m.engine.Retry(ctx, waker, busy, m.claimer.Claim)
}

// giveUp leaves the local queue after a failure. A [PlaceKeeper] is told first: leaving admits the next
// attempt, which Engine.LastQueued then no longer counts.
func (a *attempt) giveUp() {
	if keeper, ok := a.mode.claimer.(PlaceKeeper); ok && a.reasons.wasQueued() {
		keeper.GaveUp()
	}
	a.leaveQueue()
}

// startHold turns the attempt into the hold of c, and returns its handle. After an error, c is being released.
func (a *attempt) startHold(c Claim) (*handle, error) {
	a.claim = c
	hd := &handle{&a.hold}
	a.gc.handle = hd
	if err := a.start(); err != nil {
		return nil, err
	}
	return hd, nil
}

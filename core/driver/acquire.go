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
	claim, err := a.takeHandOver(ctx)
	if claim == nil && err == nil {
		claim, err = a.askBackend(ctx, try)
	}
	if err != nil {
		a.giveUp()
		return nil, err
	}
	// 5. Begin the hold. If its lease or its epoch has ended already, the claim is released, and
	// lockMode.runAttempts may make another attempt.
	return a.startHold(claim)
}

// begin is step 1.
func (a *attempt) begin(ctx context.Context) error {
	switch {
	case a.mode.invalid != nil:
		return a.mode.invalid
	case ctx.Err() != nil:
		return contextError(ctx)
	}
	return a.mode.engine.beginAcquire(&a.hold)
}

// enterEpoch is step 2. It sets the epoch of the attempt.
func (a *attempt) enterEpoch(ctx context.Context, try bool) (err error) {
	e := a.mode.engine
	if e.cfg.Failover == nil {
		return nil
	}
	a.epoch, err = e.cfg.Failover.enterEpoch(ctx, &a.reasons, try)
	return e.acquireError(ctx, err, nil)
}

// enterQueue is step 3. It sets the turn of the attempt, unless all waiters queue at the server.
func (a *attempt) enterQueue(ctx context.Context, try bool) error {
	m := a.mode
	e := m.engine
	if e.cfg.ServerQueue && e.cfg.LocalHandoff.Count == 0 {
		return nil
	}
	req := queue.Request{Shared: m.shared, Limit: m.limit, Try: try, Waiter: m.claimer}
	if e.queues.TryEnterAs(&a.inlineTurn, m.key(), req) {
		a.turn = &a.inlineTurn
		return nil
	}
	a.reasons.enterQueue()
	req.EndedBy = a.reasons.endsAtOnce
	turn, err := e.queues.Enter(ctx, m.key(), req, func(reason error) { a.reasons.inQueue(ctx, reason, try) })
	if refusal, ok := errors.AsType[*queue.RefusedError](err); ok {
		return a.reasons.refusedByQueue(ctx, refusal)
	}
	a.turn = turn
	a.reasons.admittedByQueue(ctx, turn)
	if turn.Handoff() != nil { // Its claim must not be lost.
		return nil
	}
	return e.acquireError(ctx, e.Usable(ctx), a.reasons.current())
}

// takeHandOver returns the claim that the previous holder has made for this attempt, or nil. If that
// holder has ended a chain of hand-overs, the attempt first leaves the object free for a moment; see [Chained].
func (a *attempt) takeHandOver(ctx context.Context) (claim Claim, err error) {
	var link *chainLink
	if a.turn != nil {
		link, _ = a.turn.Handoff().(*chainLink)
	}
	switch e := a.mode.engine; {
	case link == nil:
	case link.claim == nil:
		err = e.acquireError(ctx, e.sleep(ctx, chainPause), core.ErrNotAcquired)
	default:
		a.link = link
		a.epoch = link.epoch
		claim = link.claim
	}
	return claim, err
}

// askBackend returns a claim of the backend. It begins with a single request, unless the backend has a wait
// of its own that would repeat that request. Config.NeverBlocks marks a backend whose single request is cheap,
// and Config.BoundsItself one whose requests end at Close without the engine.
func (a *attempt) askBackend(ctx context.Context, try bool) (claim Claim, err error) {
	e := a.mode.engine
	if a.reasons.queued != nil {
		var open bool
		if a.epoch, open = a.epoch.orCurrent(a.mode); !open {
			return nil, e.acquireError(ctx, errUnconfirmed, nil)
		}
		a.wait.asking(e.elapsed())
	}
	mustWait := true
	var failure error // of the single request, if the attempt waits that out
	if try || a.mode.queuer == nil || e.cfg.NeverBlocks {
		claim, err = a.claimOnce(ctx)
		failure = a.reasons.toWaitOut(ctx, tryOr(wait.Acquire, try), err)
		waitsForHolder := !try && errors.Is(err, core.ErrNotAcquired)
		mustWait = failure != nil || waitsForHolder
	}
	if mustWait {
		claim, err = a.waitForClaim(ctx, failure)
	}
	if err := a.reasons.result(ctx, err, try); err != nil {
		return nil, err
	}
	if a.turn != nil {
		a.turn.Holding()
	}
	return claim, nil
}

// claimOnce makes one request, which does not wait for a holder.
func (a *attempt) claimOnce(ctx context.Context) (Claim, error) {
	e := a.mode.engine
	request := ctx
	if !e.cfg.BoundsItself && !e.cfg.NeverBlocks {
		closable, stop := e.UntilClosed(ctx)
		defer stop()
		request = closable
	}
	claim, err := a.mode.claimer.Claim(request)
	if errors.Is(err, core.ErrNotAcquired) {
		e.Replied()
		a.reasons.request.Record(ctx, resultOf(err))
	}
	return claim, err
}

// waitForClaim waits at the backend. After each failure that the attempt waits out, beginning with the given
// one, it pauses and waits again. It ends with a claim, with ctx, with Close, or with any other error.
func (a *attempt) waitForClaim(ctx context.Context, failure error) (claim Claim, err error) {
	m := a.mode
	e := m.engine
	waiting := ctx
	if !e.cfg.BoundsItself {
		closable, stop := e.UntilClosed(ctx)
		defer stop()
		waiting = closable
	}
	busy := func(reason error) { a.reasons.atBackend(ctx, reason) }
	outagePauses := e.outageBackoff()
	mistakePauses := Backoff{Min: 100 * time.Millisecond, Max: 2 * time.Second} // A server logs each login that it refuses.
	for {
		if failure != nil {
			busy(failure)
			pauses := &outagePauses
			if core.IsMistake(failure) {
				pauses = &mistakePauses
			}
			if e.sleep(ctx, pauses.Next()) != nil {
				return nil, failure
			}
		}
		if m.queuer != nil {
			claim, err = m.queuer.Wait(waiting, busy)
		} else {
			waker, _ := m.claimer.(Waker)
			claim, err = e.Retry(waiting, waker, busy, m.claimer.Claim)
		}
		if failure = a.reasons.toWaitOut(ctx, wait.Acquire, err); failure == nil {
			return claim, err
		}
	}
}

// giveUp leaves the local queue after a failure. A [PlaceKeeper] is told first: leaving admits the next
// attempt, which Engine.LastQueued then no longer counts.
func (a *attempt) giveUp() {
	if keeper, ok := a.mode.claimer.(PlaceKeeper); ok && a.reasons.queued != nil {
		keeper.GaveUp()
	}
	a.leaveQueue()
}

// startHold is step 5.
func (a *attempt) startHold(c Claim) (*handle, error) {
	a.claim = c
	hd := &handle{&a.hold}
	a.gc.handle = hd
	if err := a.start(); err != nil {
		return nil, err
	}
	return hd, nil
}

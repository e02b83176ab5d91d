package driver

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/lease"
	"github.com/distlock/distlock-go/core/internal/queue"
)

// A Chained claim can be released by the same request that claims the object for the next
// waiter of this process. A hand-over then takes one round trip instead of two. Unlike with
// [Successive], the server makes each grant, so the waiters of other processes keep their turns.
//
// A process that only polls has no turn, and would never find the object free. So the engine ends
// a chain of hand-overs once it has 8 of them and has lasted 100 ms: the next release is a plain
// one, and the next waiter leaves the object free for 5 ms.
type Chained interface {
	Claim

	// ReleaseAndClaim does what Release and then next.Claim would do. The engine calls it instead
	// of the first Release if the claim is exclusive and the first waiter in the local queue
	// waits for an exclusive claim, so never with Config.ServerQueue. next is the claimer of that
	// waiter, which may have another lease duration. ctx is that of the release.
	//
	// The error is that of the release alone. The claim is nil if the object was not claimed,
	// for whatever reason; the waiter then makes its own attempt. The failures:
	//
	//   - The reply is lost, or ctx ends: both outcomes are unknown. The engine retries Release,
	//     and the backend frees what the new attempt may have taken, as Claim must.
	//   - The request arrives twice: the copy must affect no later claim, as a repeated Release
	//     must not, and is the same attempt as the first request.
	//   - The hold was already lost: the error matches core.ErrLost. The new attempt is an
	//     ordinary one, which succeeds only if the object is free.
	//   - The waiter is cancelled meanwhile: its acquire returns at once, and the engine
	//     releases the new claim before the release of the old one returns.
	ReleaseAndClaim(ctx context.Context, next Claimer) (Claim, error)
}

// The bounds of a chain; see [Chained]. The pause takes a twentieth of the time at most. The
// count keeps it rare where holds are long.
const (
	chainCount = 8
	chainTime  = 100 * time.Millisecond
	chainPause = 5 * time.Millisecond
)

// A chain counts the hand-overs of an object that have followed each other within the process.
type chain struct {
	began time.Time
	count int
}

// extended returns the chain with one more hand-over.
func (c chain) extended() chain { return chain{began: c.began, count: c.count + 1} }

// mustEnd reports whether the chain is so long that other processes must get a chance; see [Chained].
func (c chain) mustEnd(now time.Time) bool {
	return c.count >= chainCount && now.Sub(c.began) >= chainTime
}

// A chainLink is what a release passes to the next waiter.
type chainLink struct {
	chain
	claim Claim        // or nil: the chain has ended, and the waiter pauses before its own attempt
	lease *lease.Entry // which a [Successive] claim continues, so that there is no gap in the renewals; or nil
	epoch *epoch       // in which the claim was requested
}

// releaseOrHandOver makes the first attempt to release the claim, and returns its result. If a goroutine of this
// provider waits for the object, and the backend can claim the object in the same step, that waiter gets the
// new claim. leaseEntry is the hold's lease, or nil.
func (h *hold) releaseOrHandOver(ctx context.Context, leaseEntry *lease.Entry) error {
	turn, waiter := h.nextWaiter()
	if waiter == nil {
		h.mode.engine.stopRenewal(leaseEntry)
		return h.claim.Release(ctx)
	}
	link, err := h.releaseFor(ctx, leaseEntry, waiter.Waiter().(Claimer))
	if link == nil { // There is nothing to hand over, so the waiter will make its own request.
		return err
	}
	if !turn.HandOffTo(waiter, link) { // The waiter has given up meanwhile.
		h.releaseUnwanted(ctx, link)
		return err
	}
	h.mu.Lock()
	h.turn = nil // HandOffTo has ended this turn in the local queue.
	h.mu.Unlock()
	return err
}

// releaseUnwanted releases the claim, if any, that was made for a waiter who has left.
func (h *hold) releaseUnwanted(ctx context.Context, link *chainLink) {
	if link.claim == nil {
		return
	}
	e := h.mode.engine
	e.stopRenewal(link.lease)
	if err := link.claim.Release(ctx); !claimEnded(err) {
		failed := h.mode.event(core.EventGiveBackFailed)
		e.work.Go(func() { e.retryRelease(link.claim.Release, failed) })
	}
}

// nextWaiter returns the turn of the hold and the waiter to which it may be handed over, or nil.
func (h *hold) nextWaiter() (turn, next *queue.Turn) {
	if _, chained := h.claim.(Chained); !chained && !h.mode.engine.cfg.LocalHandoff.enabled() {
		return nil, nil
	}
	h.mu.Lock()
	turn = h.turn
	h.mu.Unlock()
	if turn == nil {
		return nil, nil
	}
	return turn, turn.Successor()
}

// releaseFor gives up the claim in favor of a waiter of this provider, whose claimer is next. It returns what to
// pass to that waiter, or nil, and the error of the release. Both may be set.
func (h *hold) releaseFor(ctx context.Context, leaseEntry *lease.Entry, next Claimer) (*chainLink, error) {
	e := h.mode.engine
	now := e.clock.Now()
	soFar := h.chainSoFar(now)
	link := &chainLink{chain: soFar.extended(), epoch: h.epoch}

	// The cheapest way needs no request, and the lease goes on.
	if claim, ok := h.succeedLocally(soFar, now); ok {
		link.claim = claim
		link.lease = leaseEntry
		return link, nil
	}

	e.stopRenewal(leaseEntry)
	chained, ok := h.claim.(Chained)
	if !ok { // The backend cannot release and claim in one request.
		return nil, h.claim.Release(ctx)
	}
	if soFar.mustEnd(now) {
		return h.endChain(ctx)
	}
	claim, err := chained.ReleaseAndClaim(ctx, next)
	if claim == nil {
		return nil, err
	}
	link.claim = claim
	return link, err
}

// chainSoFar returns the hand-overs that have led to this hold. If there were none, it returns a new chain.
func (h *hold) chainSoFar(now time.Time) chain {
	switch {
	case h.link != nil:
		return h.link.chain
	case h.mode.engine.cfg.LocalHandoff.enabled():
		return chain{began: *h.began} // Handoff.For counts from the server's grant.
	}
	return chain{began: now}
}

// succeedLocally replaces a [Successive] claim by its successor, if Config.LocalHandoff allows one more.
func (h *hold) succeedLocally(soFar chain, now time.Time) (_ Claim, ok bool) {
	limit := h.mode.engine.cfg.LocalHandoff
	successive, ok := h.claim.(Successive)
	if !ok || soFar.count >= limit.Count || now.Sub(soFar.began) >= limit.For {
		return nil, false
	}
	return successive.Succeed()
}

// endChain makes a plain release, and returns the link without a claim that tells the next waiter to pause.
func (h *hold) endChain(ctx context.Context) (*chainLink, error) {
	if err := h.claim.Release(ctx); err != nil {
		return nil, err
	}
	return new(chainLink), nil
}

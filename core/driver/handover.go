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

// A chainLink is what a release passes to the next waiter.
type chainLink struct {
	chain
	claim Claim        // or nil: the chain has ended, and the waiter pauses before its own attempt
	lease *lease.Entry // which a [Successive] claim continues, so that there is no gap in the renewals; or nil
	epoch *epoch       // in which the claim was requested
}

// releaseOrHandOver is the first release of the claim, whose lease is entry, and returns its result.
// If the backend can claim the object for the next waiter in the same step, that waiter gets the new
// claim. If the waiter has left by then, the new claim is released.
func (h *hold) releaseOrHandOver(ctx context.Context, entry *lease.Entry) error {
	e := h.mode.engine
	turn, next := h.nextWaiter()
	if next == nil {
		e.stopRenewal(entry)
		return h.claim.Release(ctx)
	}
	link, err := h.releaseFor(ctx, entry, next.Waiter().(Claimer))
	switch {
	case link == nil:
	case turn.HandOffTo(next, link):
		h.mu.Lock()
		h.turn = nil
		h.mu.Unlock()
	case link.claim != nil:
		e.stopRenewal(link.lease)
		if !claimEnded(link.claim.Release(ctx)) {
			failed := h.mode.event(core.EventGiveBackFailed)
			e.work.Go(func() { e.retryRelease(link.claim.Release, failed) })
		}
	}
	return err
}

// nextWaiter returns the turn of the hold and the waiter to which it may be handed over, or nil.
func (h *hold) nextWaiter() (turn, next *queue.Turn) {
	if _, chained := h.claim.(Chained); !chained && h.mode.engine.cfg.LocalHandoff.Count == 0 {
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

// releaseFor releases the claim, and returns what to pass to the waiter with the claimer next, or nil.
func (h *hold) releaseFor(ctx context.Context, entry *lease.Entry, next Claimer) (*chainLink, error) {
	e := h.mode.engine
	now, local := e.clock.Now(), e.cfg.LocalHandoff
	link := &chainLink{chain: chain{began: now}, epoch: h.epoch}
	if h.link != nil {
		link.chain = h.link.chain
	} else if local.Count > 0 {
		link.began = *h.began
	}
	count, age := link.count, now.Sub(link.began)
	link.count++

	if successive, ok := h.claim.(Successive); ok && count < local.Count && age < local.For {
		if link.claim, ok = successive.Succeed(); ok {
			link.lease = entry
			return link, nil
		}
	}
	e.stopRenewal(entry)
	chained, ok := h.claim.(Chained)
	if !ok {
		return nil, h.claim.Release(ctx)
	}
	if count >= chainCount && age >= chainTime {
		if err := h.claim.Release(ctx); err != nil {
			return nil, err
		}
		return new(chainLink), nil
	}
	var err error
	if link.claim, err = chained.ReleaseAndClaim(ctx, next); link.claim == nil {
		return nil, err
	}
	return link, err
}

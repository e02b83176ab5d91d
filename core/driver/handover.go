package driver

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core"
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

// A chainLink is what a release passes to the next waiter.
type chainLink struct {
	handoffChain       // since the first hand-over
	claim        Claim // or nil: the chain has ended, and the waiter pauses before its own attempt
}

// releaseOrHandOver sends the first release of the claim, and returns its result. If the same
// request can claim the object for the next waiter, that waiter gets the new claim.
func (h *hold) releaseOrHandOver(ctx context.Context) error {
	chained, ok := h.claim.(Chained)
	if !ok {
		return h.claim.Release(ctx)
	}
	h.mu.Lock()
	turn := h.turn
	h.mu.Unlock()
	var next *queue.Turn
	if turn != nil {
		next = turn.Successor()
	}
	if next == nil {
		return h.claim.Release(ctx)
	}
	e := h.mode.engine
	now := e.clock.Now()
	chain := handoffChain{began: now}
	if h.link != nil {
		chain = h.link.handoffChain
	}
	if chain.count >= chainCount && now.Sub(chain.began) >= chainTime {
		err := h.claim.Release(ctx)
		if err == nil {
			h.passTurn(turn, next, &chainLink{})
		}
		return err
	}
	chain.count++
	claim, err := chained.ReleaseAndClaim(ctx, next.Waiter().(Claimer))
	if claim != nil && !h.passTurn(turn, next, &chainLink{chain, claim}) && !claimEnded(claim.Release(ctx)) {
		failed := h.mode.event(core.EventGiveBackFailed)
		e.work.Go(func() { e.retryRelease(claim.Release, failed) })
	}
	return err
}

// passTurn ends the turn of the hold and gives link to next, unless next has left the queue.
func (h *hold) passTurn(turn, next *queue.Turn, link *chainLink) bool {
	if !turn.HandOffTo(next, link) {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.turn = nil
	return true
}

package server

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A Hold is a claim that the server has granted.
type Hold struct {
	c        *Claimer
	seq      uint64
	single   bool        // its attempt has never queued, so no message announces its grant
	Part     script.Part // its token
	fence    uint64
	from     time.Time // not after the lease began at the server
	duration time.Duration

	writes    atomic.Uint64 // the sequence number of the last WriteWord
	tokenKept atomic.Int64  // when the TTL of its fencing token last began, as a time.Duration since from

	mu            sync.Mutex
	onLost        func(error) // the engine's callback, once it watches
	lostErr       error       // a loss that came before the engine watched
	maybeReleased bool        // a release got no reply, or lateRequests cancels the attempt
	clientClosed  bool        // a release has found the client closed
}

var (
	_ driver.Leased        = (*Hold)(nil)
	_ driver.Watched       = (*Hold)(nil)
	_ driver.Placed        = (*Hold)(nil)
	_ driver.PortableClaim = (*Hold)(nil)
	_ driver.WordedClaim   = (*Hold)(nil)
)

// Token implements driver.Claim.
func (h *Hold) Token() uint64 { return h.fence }

// Lease implements driver.Leased.
func (h *Hold) Lease() (time.Time, time.Duration) { return h.from, h.duration }

// Watch implements driver.Watched. If the hold lasts, the provider subscribes to
// messages, so that it learns at once when somebody breaks the hold.
func (h *Hold) Watch(lose func(error)) {
	if end := h.OnLost(lose); end != nil {
		lose(end)
		return
	}
	h.c.p.subscriber.startIfHeld()
}

// OnLost sets the callback for the loss of the hold. If the hold is already lost, OnLost returns
// the cause.
func (h *Hold) OnLost(lose func(error)) (end error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.onLost = lose
	return h.lostErr
}

// Unregister removes the hold from the registry, so that messages no longer find it.
func (h *Hold) Unregister() { h.c.p.holds.remove(h) }

// markLost ends a hold that the server has reported as lost.
func (h *Hold) markLost(cause error) {
	h.mu.Lock()
	h.lostErr = cause
	lose := h.onLost
	h.mu.Unlock()
	if lose != nil {
		lose(cause)
	}
}

// Release implements driver.Claim. If a release got no reply, the server may have
// executed it. So if the next release finds no hold, that is not a loss.
//
// Once a release has been sent, messages about the hold no longer matter, and the
// provider forgets the hold whatever the outcome, because Release may never be called
// again. If a grant for the hold is still on its way, it then belongs to an attempt
// that is over, and is released.
//
// A release that finds the client closed fails, and the next one reports a loss: nothing can
// be released any more, so nobody should go on trying.
func (h *Hold) Release(ctx context.Context) error {
	p := h.c.p
	cancelsAgain := p.lateRequests.attemptEnds(h.c, h.Part.Token)
	call := h.releaseCall()
	err := p.Servers.Call(ctx, call)
	p.holds.remove(h)

	h.mu.Lock()
	before := h.maybeReleased || cancelsAgain
	h.maybeReleased = before || wire.IsContextError(ctx, err) || wire.MaybeExecuted(err) || err != nil && call.Repeated
	again := h.clientClosed
	h.clientClosed = p.Servers.ClientClosed(err) && !p.opts.Votes
	giveUp := again && h.clientClosed
	h.mu.Unlock()
	switch {
	case giveUp:
		ev := core.Event{Type: core.EventGiveBackFailed, Kind: h.c.kind, Name: h.c.name, Token: h.fence, Err: p.explain.Diagnose(err)}
		p.engine.Observe(ctx, ev)
		return Lost("the client is closed; the lease ends by itself")
	case err == nil && call.Result == int64(0) && !before && !call.Repeated:
		err = Lost("the server no longer had it")
	case err == nil && p.recent != nil:
		p.recent.add(h)
	case err == nil:
	case goredis.HasErrorPrefix(err, "WRONGTYPE"):
		err = Lost("the key was overwritten")
	default:
		err = p.explain.DiagnoseContext(ctx, err)
	}
	return err
}

// releaseCall returns a call that releases the hold.
func (h *Hold) releaseCall() *wire.Call {
	p := h.c.p
	call := h.c.newCall(h.c.Release, h.c.Keys[:])
	call.Direct = !p.opts.Votes // The acquires of votes are never direct, and would need another connection.
	tokenTTL := h.c.lease
	if h.c.ScriptSet != p.lock {
		tokenTTL *= 4 // see shared_extend.lua
	}
	longLease := tokenTTL > p.opts.TokenRetention // The release then shortens the TTL.
	switch {
	case h.c.ScriptSet == p.lock && call.Lease <= p.opts.Lease && !longLease: // A merged call has the provider's lease.
		call.Part = &h.Part
	case h.c.ScriptSet == p.shared:
		call.Args = []any{h.Part.Token, string(h.c.mode)}
	default:
		call.Args = []any{h.Part.Token}
	}
	if longLease {
		call.Args = append(call.Args, "long")
	}
	return call
}

// Server implements driver.Placed. It returns the server to which a renewal of the
// hold goes. That changes once the slot has moved and the driver knows it.
func (h *Hold) Server() any { return h.c.p.Servers.Master(h.c.Keys[script.StateKey]) }

// Export implements driver.PortableClaim. The server knows a holder by its token.
func (h *Hold) Export() string {
	p := h.c.p
	p.holds.export(h)
	if p.settings.guarded.Load() {
		p.exports.add(p.space.GuardKey(h.c.Keys[script.StateKey]), h.c.lease)
	}
	return h.Part.Token
}

// WriteWord implements driver.WordedClaim. Each call has a greater sequence number than all
// earlier ones, and the server ignores a number below the last one of this hold. So a request
// that timed out, or a duplicate, cannot undo a later write.
func (h *Hold) WriteWord(ctx context.Context, text string) error {
	p, state := h.c.p, h.c.Keys[script.StateKey]
	keys := []string{state, p.space.ValueKey(state), p.space.WriteSeqKey(state)}
	call := p.Servers.Script(p.lock.WriteValue, keys, h.Part.Token, strconv.FormatUint(h.fence, 10), text, h.writes.Add(1))
	switch err := p.Servers.Call(ctx, call); {
	case err != nil:
		return p.explain.DiagnoseTransient(ctx, err)
	case call.Int() != 1:
		return Lost("the server no longer had it")
	}
	return nil
}

// Lost returns an error that matches core.ErrLost and says why the hold ended.
func Lost(why string) error { return fmt.Errorf("%w: %s", core.ErrLost, why) }

var errBroken = fmt.Errorf("%w: it was broken by an operator", core.ErrLost)

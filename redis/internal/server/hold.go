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
	claimer     *Claimer
	seq         uint64      // the number of its attempt
	neverQueued bool        // so no pub/sub message announces its grant
	Part        script.Part // its attempt ID
	token       uint64      // its fencing token
	from        time.Time   // not after the lease began at the server
	duration    time.Duration

	writes    atomic.Uint64 // the sequence number of the last WriteWord
	tokenKept atomic.Int64  // when the TTL of its fencing token last began, as a time.Duration since from

	// maybeReleased says that a request of this process may have ended the hold although no Release has reported
	// that: a release that failed, or the second cancellation that lateRequests sends.
	maybeReleased atomic.Bool
	clientClosed  atomic.Bool // the last release has found the client closed

	mu      sync.Mutex
	onLost  func(error) // the engine's callback, once it watches
	lostErr error       // a loss that came before the engine watched
}

var (
	_ driver.Leased        = (*Hold)(nil)
	_ driver.Watched       = (*Hold)(nil)
	_ driver.Placed        = (*Hold)(nil)
	_ driver.PortableClaim = (*Hold)(nil)
	_ driver.WordedClaim   = (*Hold)(nil)
)

// Token implements driver.Claim.
func (h *Hold) Token() uint64 { return h.token }

// Lease implements driver.Leased.
func (h *Hold) Lease() (time.Time, time.Duration) { return h.from, h.duration }

// Watch implements driver.Watched. If the hold lasts, the provider subscribes to
// messages, so that it learns at once when somebody breaks the hold.
func (h *Hold) Watch(lose func(error)) {
	if end := h.OnLost(lose); end != nil {
		lose(end)
		return
	}
	h.claimer.provider.subscriber.startIfHeld()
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
func (h *Hold) Unregister() { h.claimer.provider.holds.remove(h) }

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

// Release implements driver.Claim. It may be called again after an error.
func (h *Hold) Release(ctx context.Context) error {
	p := h.claimer.provider
	call, err := h.sendRelease(ctx)

	// Forget the hold whatever the outcome: messages about it no longer matter, and Release may never be called
	// again. If its grant is still on the way, that grant belongs to an attempt that is over, and is released.
	p.holds.remove(h)

	clientStaysClosed := h.recordClientClosed(err)
	switch {
	case clientStaysClosed:
		return h.abandon(ctx, err)
	case err != nil && goredis.HasErrorPrefix(err, "WRONGTYPE"):
		return Lost("the key was overwritten")
	case err != nil:
		return p.explain.DiagnoseContext(ctx, err)
	case h.wasLostBefore(call):
		return Lost("the server no longer had it")
	}
	if p.recentReleases != nil {
		p.recentReleases.add(h) // to be repeated after a Sentinel failover
	}
	return nil
}

// sendRelease sends the release and waits for its reply. It keeps h.maybeReleased up to date.
func (h *Hold) sendRelease(ctx context.Context) (*wire.Call, error) {
	p := h.claimer.provider
	if cancelsAgain := p.lateRequests.attemptEnds(h.claimer, h.Part.AttemptID); cancelsAgain {
		h.maybeReleased.Store(true) // The cancellation may overtake the release.
	}
	call := h.releaseCall()
	err := p.Servers.Call(ctx, call)
	if failedButMaybeExecuted(ctx, call, err) {
		h.maybeReleased.Store(true)
	}
	return call, err
}

// wasLostBefore reports whether the reply to a release shows a loss: the server did not have the hold, and
// neither an earlier delivery of this call nor another request of this process can have ended the hold.
func (h *Hold) wasLostBefore(release *wire.Call) bool {
	missing := release.Result == int64(0)
	return missing && !release.Repeated && !h.maybeReleased.Load()
}

// recordClientClosed remembers whether a release has found the go-redis client closed, and reports whether this
// is the second such release in a row. A closed client does not count for the votes of a RedLock.
func (h *Hold) recordClientClosed(err error) (twice bool) {
	p := h.claimer.provider
	closed := p.Servers.ClientClosed(err) && !p.opts.Votes
	closedBefore := h.clientClosed.Swap(closed)
	return closed && closedBefore
}

// failedButMaybeExecuted reports whether the server may have executed a call although waiting for it gave an error.
func failedButMaybeExecuted(ctx context.Context, call *wire.Call, err error) bool {
	if wire.IsContextError(ctx, err) || wire.MaybeExecuted(err) {
		return true
	}
	return err != nil && call.Repeated
}

// abandon gives up on releasing the hold, because the application has closed its client. It returns a loss, so
// that nobody goes on trying.
func (h *Hold) abandon(ctx context.Context, cause error) error {
	p := h.claimer.provider
	p.engine.Observe(ctx, core.Event{
		Type:  core.EventGiveBackFailed,
		Kind:  h.claimer.kind,
		Name:  h.claimer.name,
		Token: h.token,
		Err:   p.explain.Diagnose(cause),
	})
	return Lost("the client is closed; the lease ends by itself")
}

// releaseCall returns a call that releases the hold.
func (h *Hold) releaseCall() *wire.Call {
	c := h.claimer
	p := c.provider
	call := c.newCall(c.Release, c.Keys[:])
	// The caller's own goroutine may send the release, except in a RedLock. Its acquires are never sent that way,
	// so the release would need another connection.
	call.Direct = !p.opts.Votes

	shortenTTL := c.tokenOutlastsRetention()
	mergeable := c.ScriptSet == p.lockScripts && call.Lease <= p.opts.Lease && !shortenTTL
	if mergeable { // with other calls into one script, which knows only locks with the provider's lease
		call.Part = &h.Part
		return call
	}

	if c.ScriptSet == p.sharedScripts {
		call.Args = []any{h.Part.AttemptID, string(c.mode)}
	} else {
		call.Args = []any{h.Part.AttemptID}
	}
	if shortenTTL {
		call.Args = append(call.Args, "long") // The script cuts the fencing token's TTL back to the retention.
	}
	return call
}

// tokenOutlastsRetention reports whether the lease is so long that it extends the TTL of the fencing token's key
// beyond Config.TokenRetention.
func (c *Claimer) tokenOutlastsRetention() bool {
	ttl := c.lease
	if c.ScriptSet != c.provider.lockScripts {
		ttl *= 4 // see shared_extend.lua
	}
	return ttl > c.provider.opts.TokenRetention
}

// Server implements driver.Placed. It returns the server to which a renewal of the
// hold goes. That changes once the hash slot has moved and the driver knows it.
func (h *Hold) Server() any {
	return h.claimer.provider.Servers.Master(h.claimer.Keys[script.StateKey])
}

// Export implements driver.PortableClaim. The server knows a holder by its attempt ID.
func (h *Hold) Export() string {
	p := h.claimer.provider
	p.holds.export(h)
	if p.settings.guarded.Load() {
		p.exports.add(p.space.GuardKey(h.claimer.Keys[script.StateKey]), h.claimer.lease)
	}
	return h.Part.AttemptID
}

// WriteWord implements driver.WordedClaim. Each call has a greater sequence number than all
// earlier ones, and the server ignores a number below the last one of this hold. So a request
// that timed out, or a duplicate, cannot undo a later write.
func (h *Hold) WriteWord(ctx context.Context, text string) error {
	p := h.claimer.provider
	state := h.claimer.Keys[script.StateKey]
	keys := []string{state, p.space.ValueKey(state), p.space.WriteSeqKey(state)}
	call := p.Servers.Script(p.lockScripts.WriteValue, keys, h.Part.AttemptID, strconv.FormatUint(h.token, 10), text, h.writes.Add(1))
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

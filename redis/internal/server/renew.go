package server

import (
	"context"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// RenewEach implements driver.StreamingRenewer. The claims have one server, which replies for all of them at once.
func (p *Provider) RenewEach(ctx context.Context, claims []driver.Claim, report func(...driver.RenewResult)) {
	report(driver.RenewResults(p.Renew(ctx, claims))...)
}

// Renew implements driver.Renewer. It runs one script for many holds of a server, and one
// pipeline for each server.
func (p *Provider) Renew(ctx context.Context, claims []driver.Claim) []error {
	batches := p.renewCalls(claims)
	calls := make([]*wire.Call, 0, len(batches))
	for _, b := range batches {
		calls = append(calls, b.call)
	}
	var tokens []tokenCall
	for _, b := range batches {
		if t, due := p.tokenCall(claims, b); due {
			tokens = append(tokens, t)
			calls = append(calls, t.call)
		}
	}
	// The upkeep shares the pipeline. By itself it would take the idle connection, and the renewal would need a login.
	var reads []settingsRead
	for _, b := range batches {
		if read := p.settings.plan(b.call.Keys[script.StateKey], settingsInterval, nil); read.isNew {
			reads = append(reads, read)
			calls = append(calls, read.info)
		}
	}
	if entry := p.owners.publishCall(); entry != nil {
		calls = append(calls, entry)
	}
	p.Servers.SendSeparately(calls...)
	for _, read := range reads {
		p.settings.await(read)
	}
	for _, t := range tokens {
		p.Servers.After(t.call, t.record)
	}
	errs := make([]error, len(claims))
	var split []int
	for _, b := range batches {
		err := b.call.Wait(ctx)
		if len(b.indexes) > 1 && wire.IsCrossSlot(err) {
			// The only master of a cluster allows one slot for each script, although it has
			// all slots.
			p.renewSingly.Store(true)
			return p.Renew(ctx, claims)
		}
		if wire.IsMigrating(err) && b.call.Variant.Script != nil {
			split = append(split, b.indexes...)
		}
		for i, at := range b.indexes {
			switch {
			case err != nil:
				errs[at] = fmt.Errorf("renewal: %w", p.explain.Diagnose(err))
			case b.call.Reply().Int(i) != 1:
				errs[at] = Lost("the key is gone: it was deleted, broken, evicted, or forgotten by a failover")
			}
		}
	}
	p.renewSplit(ctx, claims, split, errs)
	return errs
}

// renewMoveTimeout is the longest time for which a renewal waits for the move of its slot. The other
// holds of its round wait with it.
const renewMoveTimeout = 250 * time.Millisecond

// renewSplit renews the locks among the claims at those indexes, whose state and guard may be on two
// nodes because their slot is being moved, and clears their errors. A cluster still serves a script
// with one key, so each key gets its own. Neither script creates a key, and the renewal counts only
// if both have found the token. Anything else proves no loss: the state may have been evicted.
func (p *Provider) renewSplit(ctx context.Context, claims []driver.Claim, indexes []int, errs []error) {
	calls := make(map[int][2]*wire.Call)
	for _, at := range indexes {
		h := claims[at].(*Hold)
		if h.c.ScriptSet != p.lock {
			continue
		}
		scripts := p.customLease()
		state := h.c.Keys[script.StateKey]
		both := [2]*wire.Call{
			p.Servers.Script(scripts.extendState, []string{state}, h.Part.Token, h.c.lease.Milliseconds()),
			p.Servers.Script(scripts.extendGuard, []string{p.space.GuardKey(state)}, h.Part.Token, h.c.lease.Milliseconds()),
		}
		p.Servers.SendSeparately(both[:]...)
		calls[at] = both
	}
	renewed := func(c *wire.Call) bool { return c.Wait(ctx) == nil && c.Reply().Int(0) == 1 }
	for at, both := range calls {
		if renewed(both[0]) && renewed(both[1]) {
			errs[at] = nil
		}
	}
}

// A renewCall is one script that renews several holds.
type renewCall struct {
	call    *wire.Call
	indexes []int // in the list of claims
}

// renewBatch is how many holds one script renews. That takes the server less than a
// millisecond.
const renewBatch = 200

func (p *Provider) renewCalls(claims []driver.Claim) []*renewCall {
	var batches []*renewCall
	current := make(map[leaseScripts]*renewCall, 2)
	for i, claim := range claims {
		h := claim.(*Hold)
		h.c.noteLease()
		b := current[h.c.leaseScripts]
		if b == nil || len(b.indexes) == renewBatch || p.Servers.Clustered() || p.renewSingly.Load() {
			b = &renewCall{call: p.Servers.Script(h.c.Extend, nil)}
			b.call.AwaitUntil = time.Now().Add(h.c.lease)
			b.call.MoveTimeout = min(h.c.lease/20, renewMoveTimeout)
			current[h.c.leaseScripts] = b
			batches = append(batches, b)
		}
		b.indexes = append(b.indexes, i)
		if h.c.ScriptSet == p.lock {
			b.call.Keys = append(b.call.Keys, h.c.Keys[script.StateKey])
			b.call.Args = append(b.call.Args, h.Part.Token)
		} else {
			b.call.Keys = append(b.call.Keys, h.c.Keys[script.StateKey], h.c.Keys[script.FenceKey])
			b.call.Args = append(b.call.Args, string(h.c.mode)+"|"+h.Part.Token)
		}
	}
	for _, b := range batches {
		b.call.Args = claims[b.indexes[0]].(*Hold).c.args(b.call.Args)
	}
	return batches
}

// A tokenCall keeps the fencing tokens of locks that are held for long, so that Inspect and Break find them. It
// follows the renewals in their pipeline, and no renewal waits for it. If it fails, the next renewal repeats it.
//
// It is not a part of lock_extend, because a cluster refuses a script with two keys while their slot is being moved.
type tokenCall struct {
	call  *wire.Call
	holds []*Hold
}

// tokenCall returns the call for those holds of a batch whose tokens would not outlast the renewed lease by half of the
// retention. With the defaults, that is once in seven minutes. The scripts of other kinds keep their tokens themselves.
func (p *Provider) tokenCall(claims []driver.Claim, b *renewCall) (t tokenCall, due bool) {
	var keys []string
	for _, at := range b.indexes {
		h := claims[at].(*Hold)
		age := time.Since(h.from) - time.Duration(h.tokenKept.Load())
		if h.c.ScriptSet == p.lock && age+h.c.lease > p.opts.TokenRetention/2 {
			t.holds = append(t.holds, h)
			keys = append(keys, h.c.Keys[script.FenceKey])
		}
	}
	if len(keys) == 0 {
		return t, false
	}
	ttl := max(p.settings.tokenRetention(), t.holds[0].c.lease) // A batch has one lease.
	t.call = p.Servers.Script(p.keepTokens(), keys, ttl.Milliseconds())
	return t, true
}

// record notes the result of the call, which is done.
func (t tokenCall) record() {
	if t.call.Err != nil {
		return
	}
	for _, h := range t.holds {
		h.tokenKept.Store(int64(t.call.Sent.Sub(h.from)))
	}
}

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

// Renew implements driver.Renewer. It runs one script for many holds of a server, and one pipeline for each
// server. The result has an error, or nil, for each claim.
func (p *Provider) Renew(ctx context.Context, claims []driver.Claim) []error {
	batches := p.renewCalls(claims)
	p.sendRenewals(claims, batches)

	errs := make([]error, len(claims))
	var migrating []int // indexes of claims
	for _, batch := range batches {
		err := batch.call.Wait(ctx)
		if len(batch.indexes) > 1 && wire.IsCrossSlot(err) {
			// The server is the only master of a cluster. It allows one hash slot for each script, although it has all
			// slots. Start again with a script for each hold.
			p.renewSingly.Store(true)
			return p.Renew(ctx, claims)
		}
		// A script with eviction guards has two keys for a lock, which a hash slot migration may have separated.
		if wire.IsMigrating(err) && batch.usedGuards() {
			migrating = append(migrating, batch.indexes...)
		}
		for i, claimIndex := range batch.indexes {
			errs[claimIndex] = p.renewalError(batch, i, err)
		}
	}
	p.renewMigrating(ctx, claims, migrating, errs)
	return errs
}

// sendRenewals sends the batches, followed by the upkeep that is due: extending the TTL of fencing tokens, reading
// the servers' settings, and publishing the provider's owner. It waits for no reply.
//
// The upkeep shares the pipeline of the renewals. By itself it would take the idle connection, and the renewals
// would have to dial and log in.
func (p *Provider) sendRenewals(claims []driver.Claim, batches []*renewCall) {
	calls := make([]*wire.Call, 0, len(batches))
	for _, batch := range batches {
		calls = append(calls, batch.call)
	}
	var tokenCalls []tokenCall
	for _, batch := range batches {
		if tokens, due := p.tokenCall(claims, batch); due {
			tokenCalls = append(tokenCalls, tokens)
			calls = append(calls, tokens.call)
		}
	}
	var reads []settingsRead
	for _, batch := range batches {
		read := p.settings.planRead(batch.call.Keys[script.StateKey], settingsInterval, nil)
		if read.mustSend {
			reads = append(reads, read)
			calls = append(calls, read.info)
		}
	}
	if publish := p.owners.publishCall(); publish != nil {
		calls = append(calls, publish)
	}

	p.Servers.SendSeparately(calls...)

	for _, read := range reads {
		p.settings.learnWhenDone(read)
	}
	for _, tokens := range tokenCalls {
		p.Servers.After(tokens.call, tokens.record)
	}
}

// renewalError returns the result for hold i of a batch whose call has ended with callErr.
func (p *Provider) renewalError(batch *renewCall, i int, callErr error) error {
	if callErr != nil {
		return fmt.Errorf("renewal: %w", p.explain.Diagnose(callErr))
	}
	if batch.call.Reply().Int(i) != 1 {
		return Lost("the key is gone: it was deleted, broken, evicted, or forgotten by a failover")
	}
	return nil
}

// renewMoveTimeout is the longest time for which a renewal waits for the move of its hash slot. The other
// holds of its round wait with it.
const renewMoveTimeout = 250 * time.Millisecond

// renewMigrating retries the claims at the given indexes, whose renewal has failed during a hash slot migration, and
// clears errs for those that it renews. It handles only plain locks.
//
// The key of a lock and its eviction guard may then be on two nodes. A cluster still serves a script with one key,
// so each key gets its own. Neither script creates a key, and the renewal counts only if both have found the attempt
// ID. Anything else proves no loss, because the lock's key may have been evicted; the first error then stays.
func (p *Provider) renewMigrating(ctx context.Context, claims []driver.Claim, indexes []int, errs []error) {
	type callPair struct{ state, guard *wire.Call }
	pairs := make(map[int]callPair)
	for _, i := range indexes {
		h := claims[i].(*Hold)
		if h.claimer.ScriptSet != p.lockScripts {
			continue
		}
		scripts := p.customLeaseScripts()
		stateKey := h.claimer.Keys[script.StateKey]
		leaseMillis := h.claimer.lease.Milliseconds()
		pair := callPair{
			state: p.Servers.Script(scripts.extendState, []string{stateKey}, h.Part.AttemptID, leaseMillis),
			guard: p.Servers.Script(scripts.extendGuard, []string{p.space.GuardKey(stateKey)}, h.Part.AttemptID, leaseMillis),
		}
		p.Servers.SendSeparately(pair.state, pair.guard)
		pairs[i] = pair
	}
	renewed := func(c *wire.Call) bool { return c.Wait(ctx) == nil && c.Reply().Int(0) == 1 }
	for i, pair := range pairs {
		if renewed(pair.state) && renewed(pair.guard) {
			errs[i] = nil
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

// renewCalls groups the claims into batches, each of which one script renews. The holds of a batch have the same
// script and the same lease.
func (p *Provider) renewCalls(claims []driver.Claim) []*renewCall {
	var batches []*renewCall
	filling := make(map[leaseScripts]*renewCall, 2)
	for i, claim := range claims {
		h := claim.(*Hold)
		h.claimer.noteLease() // Keep a long lease on record: after an eviction, grants must pause for that long.
		batch := filling[h.claimer.leaseScripts]
		if batch == nil || p.batchIsFull(batch) {
			batch = h.claimer.newRenewCall()
			filling[h.claimer.leaseScripts] = batch
			batches = append(batches, batch)
		}
		batch.add(i, h)
	}
	for _, batch := range batches { // A custom lease follows the arguments of all holds.
		first := claims[batch.indexes[0]].(*Hold)
		batch.call.Args = first.claimer.appendExtraArgs(batch.call.Args)
	}
	return batches
}

// batchIsFull reports whether a batch with at least one hold can take no more. In a cluster each hold needs a
// script of its own, because the keys of a script must be in one hash slot.
func (p *Provider) batchIsFull(batch *renewCall) bool {
	return len(batch.indexes) == renewBatch || p.Servers.Clustered() || p.renewSingly.Load()
}

// newRenewCall returns an empty batch for holds with the claimer's script and lease.
func (c *Claimer) newRenewCall() *renewCall {
	call := c.provider.Servers.Script(c.Extend, nil)
	call.AwaitUntil = time.Now().Add(c.lease)
	call.MoveTimeout = min(c.lease/20, renewMoveTimeout)
	return &renewCall{call: call}
}

// add appends the keys and the argument by which the script finds a hold.
func (b *renewCall) add(claimIndex int, h *Hold) {
	c := h.claimer
	b.indexes = append(b.indexes, claimIndex)
	if c.ScriptSet == c.provider.lockScripts {
		b.call.Keys = append(b.call.Keys, c.Keys[script.StateKey])
		b.call.Args = append(b.call.Args, h.Part.AttemptID)
	} else {
		b.call.Keys = append(b.call.Keys, c.Keys[script.StateKey], c.Keys[script.TokenKey])
		b.call.Args = append(b.call.Args, string(c.mode)+"|"+h.Part.AttemptID)
	}
}

// usedGuards reports whether the finished call was sent in its variant for a server that may evict keys.
func (b *renewCall) usedGuards() bool { return b.call.Variant.Script != nil }

// A tokenCall keeps the fencing tokens of locks that are held for long, so that Inspect and Break find them. It
// follows the renewals in their pipeline, and no renewal waits for it. If it fails, the next renewal repeats it.
//
// It is not a part of lock_extend, because a cluster refuses a script with two keys while their hash slot is being
// moved.
type tokenCall struct {
	call  *wire.Call
	holds []*Hold
}

// tokenCall returns the call that extends the TTL of the fencing tokens in a batch of renewals, if any is due.
//
// Renewing a plain lock does not extend the key of its fencing token, as the scripts of other kinds do. That key
// is due when it would not outlast the renewed lease by half of TokenRetention: by default, once in seven minutes.
func (p *Provider) tokenCall(claims []driver.Claim, batch *renewCall) (_ tokenCall, due bool) {
	var holds []*Hold
	var keys []string
	for _, i := range batch.indexes {
		h := claims[i].(*Hold)
		expiresSoon := h.sinceTokenKept()+h.claimer.lease > p.opts.TokenRetention/2
		if h.claimer.ScriptSet == p.lockScripts && expiresSoon {
			holds = append(holds, h)
			keys = append(keys, h.claimer.Keys[script.TokenKey])
		}
	}
	if len(holds) == 0 {
		return tokenCall{}, false
	}
	ttl := max(p.settings.tokenRetention(), holds[0].claimer.lease) // A batch has one lease.
	return tokenCall{call: p.Servers.Script(p.keepTokensScript(), keys, ttl.Milliseconds()), holds: holds}, true
}

// sinceTokenKept returns how long ago the TTL of the hold's fencing token last began.
func (h *Hold) sinceTokenKept() time.Duration {
	return time.Since(h.from) - time.Duration(h.tokenKept.Load())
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

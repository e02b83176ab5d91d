package server

import (
	"context"
	"fmt"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// Renew implements driver.Renewer. It runs one script for many holds of a server, and one
// pipeline for each server.
func (p *Provider) Renew(ctx context.Context, claims []driver.Claim) []error {
	batches := p.renewCalls(claims)
	calls := make([]*wire.Call, 0, len(batches))
	for _, b := range batches {
		calls = append(calls, b.call)
		p.settings.refresh(b.call.Keys[script.StateKey], settingsInterval)
	}
	p.owners.refresh()
	p.Servers.SendSeparately(calls...)
	errs := make([]error, len(claims))
	for _, b := range batches {
		err := b.call.Wait(ctx)
		if len(b.indexes) > 1 && wire.IsCrossSlot(err) {
			// The only master of a cluster allows one slot for each script, although it has
			// all slots.
			p.renewSingly.Store(true)
			return p.Renew(ctx, claims)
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
	return errs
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
		b := current[h.c.leaseScripts]
		if b == nil || len(b.indexes) == renewBatch || p.Servers.Clustered() || p.renewSingly.Load() {
			b = &renewCall{call: p.Servers.Script(h.c.Extend, nil)}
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

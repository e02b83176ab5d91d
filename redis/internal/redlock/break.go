package redlock

import (
	"context"
	"slices"
	"sync"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A breakOp ends the holds on one object.
//
// The servers execute it one after the other. As soon as a hold has lost its majority, its
// process releases the other votes, and the next acquire may have a majority before the last
// server is reached. So the operation first reads the holders from all servers, and changes
// nothing until it knows them. Then it ends votes by their attempt IDs, which no later acquire has:
// however late such a request arrives, it ends no other hold.
type breakOp struct {
	redlock *RedLock
	kind    core.Kind
	name    string
	shown   func(acquire string) bool // selects the holds to end; nil: all

	mu      sync.Mutex
	before  *voteSnapshot   // what the servers reported before any vote was ended
	replied int             // how many servers reported
	ended   map[string]bool // the acquires that had a vote which the operation has ended
}

func newBreakOp(l *RedLock, kind core.Kind, name string, shown func(string) bool) *breakOp {
	return &breakOp{redlock: l, kind: kind, name: name, shown: shown, before: newVoteSnapshot(kind, name), ended: make(map[string]bool)}
}

// allHolds is a count that exceeds the number of holds of any object.
const allHolds = 1 << 30

// readHolders asks a server who holds.
func (b *breakOp) readHolders(ctx context.Context, p *peer) error {
	call := p.provider.Object(b.kind, b.name).InspectCall(allHolds)
	err := p.provider.Servers.Call(ctx, call)
	if err != nil && !b.overwritten(err) {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.replied++
	if err == nil {
		b.before.add(call.Reply())
	}
	return nil
}

// overwritten reports whether another program has put something into a key that no script
// can read. Such a server has no holder of the object.
func (b *breakOp) overwritten(err error) bool {
	return server.ReasonOf(b.redlock.explain.Diagnose(err)) == server.WrongType
}

// selected reports whether the votes of an acquire are to be ended. Unless the operator has named the holds,
// these are the acquires that may have had a majority when the operation began.
func (b *breakOp) selected(acquire string) bool {
	if b.shown != nil {
		return b.shown(acquire)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	h := b.before.holders[acquire]
	if h == nil {
		return false
	}
	votes := len(h.tokens)
	silentServers := len(b.redlock.peers) - b.replied
	mayHaveMajority := votes+silentServers >= b.redlock.quorum
	// A key without a lease is not a vote, but would block the object for ever.
	neverExpires := len(h.until) < votes
	return mayHaveMajority || neverExpires
}

// endVotes ends the selected votes on a server. It reads them again, because a hold may have got another
// vote there.
func (b *breakOp) endVotes(ctx context.Context, p *peer) error {
	c := p.provider.Object(b.kind, b.name)
	inspect := c.InspectCall(allHolds)
	if err := p.provider.Servers.Call(ctx, inspect); err != nil {
		if b.shown == nil && b.overwritten(err) {
			// The key has the wrong type. The empty attempt ID matches no hold, so this only deletes such a key.
			_, err = p.provider.Inspector().BreakMembers(ctx, b.kind, b.name, "")
		}
		return err
	}
	var acquires []string
	var calls []*wire.Call
	for _, e := range server.ParseSnapshot(b.kind, inspect.Reply()).Holders {
		if acquire := acquireOf(e.AttemptID); b.selected(acquire) {
			call := p.provider.Servers.Script(c.Break, c.Keys[:], e.Member)
			call.AtMostOnce = true // A second reply would say that there was nothing to end.
			acquires = append(acquires, acquire)
			calls = append(calls, call)
		}
	}
	if err := callInBatches(ctx, p, calls); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, call := range calls {
		if endedVotes := call.Reply().Int(0); endedVotes > 0 {
			b.ended[acquires[i]] = true
		}
	}
	return nil
}

// callInBatches executes the calls on a server, one batch at a time, and stops at the first error.
func callInBatches(ctx context.Context, p *peer, calls []*wire.Call) error {
	for batch := range slices.Chunk(calls, server.BreakBatch) {
		p.provider.Servers.Send(batch...)
		for _, call := range batch {
			if err := call.Wait(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// count returns how many holds of a majority have ended.
func (b *breakOp) count() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for acquire := range b.ended {
		if h := b.before.holders[acquire]; h != nil && len(h.tokens) >= b.redlock.quorum {
			n++
		}
	}
	return n
}

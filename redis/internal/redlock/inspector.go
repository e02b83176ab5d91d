package redlock

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/server"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// An Inspector shows an operator who holds the objects of a RedLock and who waits for them,
// and ends holds.
type Inspector struct{ redlock *RedLock }

// Inspect returns the states of the objects of that name that are in use.
func (i Inspector) Inspect(ctx context.Context, name string) ([]core.Status, error) {
	if err := driver.CheckName(name); err != nil {
		return nil, err
	}
	return i.statuses(ctx, []string{name})
}

// List returns the states of all objects in use whose names have that prefix.
func (i Inspector) List(ctx context.Context, prefix string) ([]core.Status, error) {
	var mu sync.Mutex
	found := make(map[string]bool)
	err := i.redlock.onMajority(ctx, func(ctx context.Context, p *peer) error {
		names, err := p.provider.Inspector().Names(ctx, prefix)
		mu.Lock()
		defer mu.Unlock()
		for _, name := range names {
			found[name] = true
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	all, err := i.statuses(ctx, slices.Collect(maps.Keys(found)))
	slices.SortFunc(all, driver.CompareStatus)
	return all, err
}

// Sweep removes the guards of dead holders from every server, and returns their number.
func (i Inspector) Sweep(ctx context.Context) (removed int, err error) {
	for _, p := range i.redlock.peers {
		n, failed := p.provider.Sweep(ctx)
		removed += n
		if failed != nil && err == nil {
			err = fmt.Errorf("%s: %w", p.addr, failed)
		}
	}
	return removed, err
}

// statuses returns the states of the objects with these names that are in use.
func (i Inspector) statuses(ctx context.Context, names []string) ([]core.Status, error) {
	var mu sync.Mutex
	var snapshots []*voteSnapshot
	for _, name := range names {
		for _, kind := range server.Kinds {
			snapshots = append(snapshots, newVoteSnapshot(kind, name))
		}
	}
	err := i.redlock.onMajority(ctx, func(ctx context.Context, p *peer) error {
		calls := make([]*wire.Call, len(snapshots))
		for at, s := range snapshots {
			calls[at] = p.provider.Object(s.kind, s.name).InspectCall(server.MaxReported)
		}
		p.provider.Servers.Send(calls...)
		for at, c := range calls {
			if err := c.Wait(ctx); err != nil {
				return err
			}
			mu.Lock()
			snapshots[at].add(c.Reply())
			mu.Unlock()
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var all []core.Status
	for _, s := range snapshots {
		if st := i.describe(ctx, s); len(st.Holders)+len(st.Waiters) > 0 {
			all = append(all, st)
		}
	}
	return all, nil
}

// describe builds a status from the servers' replies. Only an acquire with a majority of the votes is a holder.
// Holders are sorted by their fencing tokens, and waiters by their tickets, which are their times of arrival.
func (i Inspector) describe(ctx context.Context, s *voteSnapshot) core.Status {
	st := core.Status{Name: s.name, Kind: s.kind, Limit: s.limit, Holders: []core.Holder{}, Waiters: []core.Waiter{}}
	for acquire, votes := range s.holders {
		if len(votes.tokens) >= i.redlock.quorum {
			st.Holders = append(st.Holders, i.describeHolder(ctx, acquire, votes))
		}
	}
	slices.SortFunc(st.Holders, func(a, b core.Holder) int { return cmp.Compare(a.Token, b.Token) })
	byTicket := func(a, b *acquireVotes) int { return cmp.Compare(a.ticket, b.ticket) }
	for _, w := range slices.SortedFunc(maps.Values(s.waiters), byTicket) {
		st.Waiters = append(st.Waiters, core.Waiter{Owner: i.owner(ctx, w.providerID), Shared: w.shared, Since: time.UnixMicro(w.ticket)})
	}
	return st
}

// describeHolder describes an acquire that has a majority. Its hold lasts while a majority of the votes does.
func (i Inspector) describeHolder(ctx context.Context, acquire string, votes *acquireVotes) core.Holder {
	quorum := i.redlock.quorum
	token := votes.token(quorum)
	holder := core.Holder{
		Owner:  i.owner(ctx, votes.providerID),
		Shared: votes.shared,
		Token:  token,
		Since:  time.UnixMicro(int64(token)), // Fencing tokens follow the servers' time.
		ID:     server.HoldID(acquire),
	}
	if len(votes.until) >= quorum {
		latestFirst := func(a, b time.Time) int { return b.Compare(a) }
		slices.SortFunc(votes.until, latestFirst)
		holder.Until = votes.until[quorum-1]
	}
	return holder
}

// owner asks the servers that are up until one knows the owner.
func (i Inspector) owner(ctx context.Context, providerID string) core.Owner {
	if providerID == "" {
		return core.Owner{}
	}
	for _, p := range i.redlock.peers {
		if p.up() {
			if owner := p.provider.Owner(ctx, providerID); owner != (core.Owner{}) {
				return owner
			}
		}
	}
	return core.Owner{}
}

// Break ends the current holds on an object, and returns how many there were.
func (i Inspector) Break(ctx context.Context, kind core.Kind, name string) (int, error) {
	return i.breakHolds(ctx, kind, name, nil)
}

// BreakHolds ends those holds that were shown, and returns how many there still were.
func (i Inspector) BreakHolds(ctx context.Context, kind core.Kind, name string, shown []core.Holder) (int, error) {
	return i.breakHolds(ctx, kind, name, func(acquire string) bool { return driver.Shown(shown, server.HoldID(acquire)) })
}

// breakHolds ends the holds of the acquires that shown selects, or all if it is nil, and returns their number.
// It reads all holders before it ends any vote, so that it cannot end the hold of a successor.
func (i Inspector) breakHolds(ctx context.Context, kind core.Kind, name string, shown func(acquire string) bool) (int, error) {
	if err := driver.CheckObject(kind, name); err != nil {
		return 0, err
	}
	object := newBreakOp(i.redlock, kind, name, shown)
	ops := []*breakOp{object}
	if kind == core.KindSemaphore && shown == nil {
		// An acquire of several permits holds an internal lock, the gate, while it collects them. The gate is
		// broken first, so that such an acquire does not get the permits that become free.
		ops = []*breakOp{newBreakOp(i.redlock, script.KindGate, name, nil), object}
	}
	for _, op := range ops {
		if err := i.redlock.onMajority(ctx, op.readHolders); err != nil {
			return 0, err
		}
	}
	for _, op := range ops {
		if err := i.redlock.onMajority(ctx, op.endVotes); err != nil {
			return object.count(), err
		}
	}
	return object.count(), nil
}

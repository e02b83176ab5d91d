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
	err := i.redlock.onMajority(ctx, func(ctx context.Context, x *peer) error {
		names, err := x.provider.Inspector().Names(ctx, prefix)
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
	for _, x := range i.redlock.peers {
		n, failed := x.provider.Sweep(ctx)
		if removed += n; failed != nil && err == nil {
			err = fmt.Errorf("%s: %w", x.addr, failed)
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
	err := i.redlock.onMajority(ctx, func(ctx context.Context, x *peer) error {
		calls := make([]*wire.Call, len(snapshots))
		for at, s := range snapshots {
			calls[at] = x.provider.Object(s.kind, s.name).InspectCall(server.MaxReported)
		}
		x.provider.Servers.Send(calls...)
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

// describe builds a status from the servers' replies.
func (i Inspector) describe(ctx context.Context, s *voteSnapshot) core.Status {
	st := core.Status{Name: s.name, Kind: s.kind, Limit: s.limit, Holders: []core.Holder{}, Waiters: []core.Waiter{}}
	for acquire, h := range s.holders {
		if len(h.fences) < i.redlock.quorum {
			continue
		}
		token := h.token(i.redlock.quorum)
		one := core.Holder{Owner: i.owner(ctx, h.providerID), Shared: h.shared, Token: token, Since: time.UnixMicro(int64(token)), ID: server.HoldID(acquire)}
		if len(h.until) >= i.redlock.quorum {
			slices.SortFunc(h.until, func(a, b time.Time) int { return b.Compare(a) })
			one.Until = h.until[i.redlock.quorum-1]
		}
		st.Holders = append(st.Holders, one)
	}
	slices.SortFunc(st.Holders, func(a, b core.Holder) int { return cmp.Compare(a.Token, b.Token) })
	for _, w := range slices.SortedFunc(maps.Values(s.waiters), func(a, b *acquireVotes) int { return cmp.Compare(a.ticket, b.ticket) }) {
		st.Waiters = append(st.Waiters, core.Waiter{Owner: i.owner(ctx, w.providerID), Shared: w.shared, Since: time.UnixMicro(w.ticket)})
	}
	return st
}

// owner asks the servers that are up until one knows the owner.
func (i Inspector) owner(ctx context.Context, inst string) core.Owner {
	if inst == "" {
		return core.Owner{}
	}
	for _, x := range i.redlock.peers {
		if x.up() {
			if owner := x.provider.Owner(ctx, inst); owner != (core.Owner{}) {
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

// breakHolds ends the holds of the acquires that shown selects, or all if it is nil.
func (i Inspector) breakHolds(ctx context.Context, kind core.Kind, name string, shown func(acquire string) bool) (int, error) {
	err := driver.CheckObject(kind, name)
	all := []*breakOp{newBreakOp(i.redlock, kind, name, shown)}
	if kind == core.KindSemaphore && shown == nil {
		// The gate is broken first, so that an acquire of several permits does not get those that become
		// free.
		all = slices.Insert(all, 0, newBreakOp(i.redlock, script.KindGate, name, nil))
	}
	for _, step := range []func(*breakOp, context.Context, *peer) error{(*breakOp).readHolders, (*breakOp).endVotes} {
		for _, s := range all {
			if err == nil {
				err = i.redlock.onMajority(ctx, func(ctx context.Context, x *peer) error { return step(s, ctx, x) })
			}
		}
	}
	return all[len(all)-1].count(), err
}

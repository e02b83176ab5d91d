package core

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// A PartitionGroup shares partitions of work evenly among the replicas of a program, such as the shards of an
// outbox, or tenants. It is the step after [Elect], for work that is too much for one leader. Each replica makes
// the group with the same name and calls [PartitionGroup.Run], which makes it a member.
//
// A partition is the ordinary [Lock] with the name group + "/" + partition. Exclusion rests on that lock alone,
// and its [Value] is yours, for example for a checkpoint.
//
// A group has up to 20,000 partitions and 512 members. Its methods are safe for concurrent use.
type PartitionGroup struct {
	locks   LockProvider
	name    string
	list    atomic.Pointer[partitionList]
	running atomic.Bool // Run has been called, and has not returned
	changed wakeup      // wakes the balancer
}

// NewPartitionGroup returns a group with these partitions, in any order. It does no I/O. Run reports names that
// are not valid; see [PartitionGroup.SetPartitions].
func NewPartitionGroup(locks LockProvider, name string, partitions []string) *PartitionGroup {
	g := &PartitionGroup{locks: locks, name: name, changed: newWakeup()}
	g.list.Store(newPartitionList(name, partitions))
	return g
}

// Run makes this replica a member of the group until ctx ends. It calls fn, in a goroutine of its own, for each
// partition that the member holds. At rest, the shares of members with the same list differ by at most one.
//
// fn must work until its context ends, and then return. That happens when the partition moves to another member
// or leaves the list, when ctx ends, and when the lock is lost; in the last case the cause matches [ErrLost].
// The lock is released only after fn has returned, and two calls for one partition never overlap in one member.
// [Leading] gives fn the hold, for its fencing token and for [WriteValue].
//
// If fn returns earlier, with or without an error, only its partition stops. The member keeps the lock during a
// pause, which doubles from a second to a minute while the failures go on. Then it offers the partition to the
// others, and runs it again itself if nobody takes it. The [Observer] gets [EventDegraded]; without one, the
// failure is logged. A panic in fn ends the process, as in any goroutine.
//
// When ctx ends, Run waits for all calls of fn, leaves the group and returns ctx.Err(). Run also returns for a name
// that is not valid, a closed provider, locks that have no values, a second Run at the same time, and a mistake such
// as a wrong password before the member has joined; see [IsMistake]. An outage of the backend never ends Run.
func (g *PartitionGroup) Run(ctx context.Context, fn func(ctx context.Context, partition string) error) error {
	switch {
	case g.list.Load().invalid != nil:
		return g.wrapError(g.list.Load().invalid)
	case fn == nil:
		return g.wrapError(fmt.Errorf("%w: the function is nil", ErrInvalid))
	case ctx.Err() != nil:
		return ctx.Err()
	case !g.running.CompareAndSwap(false, true):
		return g.wrapError(fmt.Errorf("%w: Run was called again before it had returned; make a group for each member", ErrInvalid))
	}
	defer g.running.Store(false)

	working, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	member := newGroupMember(g, func(err error) { stop(g.wrapError(withoutName(err))) })
	leave := member.start(ctx)
	leave(newBalancer(member, fn).run(working))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return context.Cause(working)
}

// SetPartitions replaces the list of this member, before or during Run, and returns at once. The member stops the
// partitions that the new list lacks. Members may have different lists, as during a rollout: a partition runs
// while any member has it in its list.
//
// The list may be empty. The error matches [ErrInvalid] if a name is empty, repeated, not valid UTF-8 or too long for
// a lock, or if there are more than 20,000. The old list then stays.
func (g *PartitionGroup) SetPartitions(partitions []string) error {
	list := newPartitionList(g.name, partitions)
	if list.invalid != nil {
		return g.wrapError(list.invalid)
	}
	g.list.Store(list)
	g.changed.signal()
	return nil
}

// Holder asks the backend who holds a partition. held is false if nobody does. The caller need not be a member,
// or have the partition in its list. A member that has crashed is reported until the backend frees its locks.
// The cost and the errors are those of [Inspect].
func (g *PartitionGroup) Holder(ctx context.Context, partition string) (holder Holder, held bool, err error) {
	if invalid := newPartitionList(g.name, []string{partition}).invalid; invalid != nil {
		return Holder{}, false, g.wrapError(invalid)
	}
	objects, err := Inspect(ctx, g.locks, g.lockName(partition))
	for _, object := range objects {
		if object.Kind == KindLock && len(object.Holders) > 0 {
			return object.Holders[0], true, nil
		}
	}
	return Holder{}, false, err
}

func (g *PartitionGroup) lockName(partition string) string { return g.name + "/" + partition }

func (g *PartitionGroup) wrapError(err error) error {
	return &Error{Op: "share partitions of", Name: g.name, Err: err}
}

const (
	maxPartitions = 20_000
	maxLockName   = 64 << 10 // in bytes; see LockProvider
)

// A partition is one name of a list.
type partition struct {
	name string
	hash roster.Hash
}

// A partitionList is the partitions that one member knows. It never changes.
type partitionList struct {
	sorted  []partition
	index   map[partition]int // the position in sorted
	hash    roster.Hash       // of the whole list
	invalid error             // why the list is refused; the other fields are then empty
}

func newPartitionList(group string, names []string) *partitionList {
	sorted := slices.Sorted(slices.Values(names))
	if err := checkPartitionNames(group, sorted); err != nil {
		return &partitionList{invalid: err}
	}
	list := &partitionList{index: make(map[partition]int, len(sorted))}
	for i, name := range sorted {
		p := partition{name, roster.HashOf(name)}
		list.sorted = append(list.sorted, p)
		list.index[p] = i
		list.hash += p.hash
	}
	return list
}

func checkPartitionNames(group string, sorted []string) error {
	switch {
	case group == "" || !utf8.ValidString(group) || len(group) >= maxLockName:
		return fmt.Errorf("%w: the name of a group must be valid UTF-8, not empty, and shorter than 64 KiB", ErrInvalid)
	case len(sorted) > maxPartitions:
		return fmt.Errorf("%w: there are %d partitions, and the limit is %d; give each partition more keys", ErrInvalid, len(sorted), maxPartitions)
	}
	for i, name := range sorted {
		switch {
		case name == "":
			return fmt.Errorf("%w: the name of a partition is empty", ErrInvalid)
		case !utf8.ValidString(name):
			return fmt.Errorf("%w: the name of the partition %.80q is not valid UTF-8", ErrInvalid, name)
		case len(group)+len("/")+len(name) > maxLockName:
			return fmt.Errorf("%w: the names of the group and of the partition %.80q have more than 64 KiB together", ErrInvalid, name)
		case i > 0 && name == sorted[i-1]:
			return fmt.Errorf("%w: the list has the partition %.80q twice", ErrInvalid, name)
		}
	}
	return nil
}

func (l *partitionList) has(p partition) bool {
	_, ok := l.index[p]
	return ok
}

// matching returns the partitions that may be in the filter.
func (l *partitionList) matching(filter roster.Filter) (found []partition) {
	if filter.IsEmpty() {
		return nil
	}
	for _, p := range l.sorted {
		if filter.Has(p.hash) {
			found = append(found, p)
		}
	}
	return found
}

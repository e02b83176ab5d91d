package core

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/distlock/distlock-go/core/internal/balance"
	"github.com/distlock/distlock-go/core/internal/roster"
	"github.com/distlock/distlock-go/core/internal/wait"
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
	changed wakeup      // wakes the partitionRunner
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
// If fn returns earlier, with or without an error, only its partition stops. It runs again under a new hold after a
// pause, which doubles from a second to a minute, and is shorter after a slow call. From its third failure in a row, the
// partition goes to another member if there is one. The count begins anew when a call outlasts the failed one by 45 s,
// or lasts 195 s, so give the requests of fn a timeout well below that. The [Observer] gets [EventDegraded]; without one,
// the failure is logged. A panic in fn ends the process, as in any goroutine. Unless fn was stopping, the partition first
// gets the longest pause. If a partition has no more work, fn should wait for its context.
//
// When ctx ends, Run waits for all calls of fn, leaves the group and returns ctx.Err(). Run also returns for a name
// that is not valid, a closed provider, locks that have no values, a second Run at the same time, and a mistake such
// as a wrong password before the member has joined or run a partition; see [IsMistake]. An outage of the backend
// never ends Run.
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
	newGroupMember(g, stop).run(working, fn) // It returns only after working has ended.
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
	return holderOfLock(ctx, g.locks, g.lockName(partition))
}

func holderOfLock(ctx context.Context, locks LockProvider, name string) (holder Holder, held bool, err error) {
	objects, err := Inspect(ctx, locks, name)
	for _, object := range objects {
		if object.Kind == KindLock && len(object.Holders) > 0 {
			return object.Holders[0], true, nil
		}
	}
	return Holder{}, false, err
}

// A GroupMember is a member of a [PartitionGroup], as the backend has it. Like a [Status], it is for people.
type GroupMember struct {
	Owner Owner `json:"owner"` // the zero value once the backend has freed the locks of a dead member

	// State is "active" for a member with a share, "standby" for one that is stopping or leaves its share to the others
	// for a while, and "gone" for one that has crashed or is cut off.
	State string `json:"state"`

	// Partitions estimates how many partitions the member holds, or held when it was last heard of. Only a summary is
	// stored, so the number can be off by one or by a few percent, and is too high while partitions move or fail.
	Partitions int `json:"partitions"`
}

// Members asks the backend for the members of the group. The caller need not be one, and its list does not matter.
// Each member costs an [Inspect] and a [ReadValue], whose errors Members returns.
func (g *PartitionGroup) Members(ctx context.Context) ([]GroupMember, error) {
	if invalid := checkPartitionNames(g.name, nil); invalid != nil {
		return nil, g.wrapError(invalid)
	}
	members, err := newGroupStore(g).readMembers(ctx)
	if err != nil {
		return nil, &Error{Op: "inspect", Name: g.name, Err: withoutName(err)}
	}
	return members, nil
}

func (g *PartitionGroup) lockName(partition string) string { return g.name + "/" + partition }

func (g *PartitionGroup) wrapError(err error) error {
	return &Error{Op: "share partitions of", Name: g.name, Err: err}
}

const (
	maxPartitions = balance.MaxPartitions
	maxLockName   = 64 << 10 // in bytes; see LockProvider
)

// A partitionList is a list of partitions, or the reason why it is refused.
type partitionList struct {
	*balance.List
	invalid error
}

func newPartitionList(group string, names []string) *partitionList {
	sorted := slices.Sorted(slices.Values(names))
	if err := checkPartitionNames(group, sorted); err != nil {
		return &partitionList{invalid: err}
	}
	return &partitionList{List: balance.NewList(sorted)}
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

// A groupStore makes the requests of a PartitionGroup. A member needs only TryAcquire and values, so
// groups work on every backend, and need no connection to wait on. Inspect would not do: files show only 14
// readers, and PostgreSQL opens a connection for each call.
//
// Beside the lock of each partition, a group has these internal locks:
//
//   - group:KEY is held only for a write. Its value is the roster.Roster.
//   - member:KEY:ID is held for as long as that member lives. Its value is the member's roster.Report.
//   - failures:KEY2 is held only for a write. Its value is the roster.Failures of one partition.
type groupStore struct {
	group      *PartitionGroup
	key        string // see internalKey
	rosterLock Lock
	times      balance.Times
}

func newGroupStore(g *PartitionGroup) *groupStore {
	s := &groupStore{group: g, key: internalKey(g.name), times: balance.NewTimes(0, false, 0)}
	s.rosterLock = g.locks.NewLock(internalPrefix + "group:" + s.key)
	if e, ok := engineOf(s.rosterLock); ok {
		lease, watched := e.Expiry()
		s.times = balance.NewTimes(lease, watched, e.WriteInterval())
	}
	return s
}

func (s *groupStore) failuresLock(partition string) Lock {
	return s.group.locks.NewLock(internalPrefix + "failures:" + internalKey(s.group.lockName(partition)))
}

func (s *groupStore) memberName(id int) string {
	return internalPrefix + "member:" + s.key + ":" + strconv.Itoa(id)
}

func (s *groupStore) memberLock(id int) Lock { return s.group.locks.NewLock(s.memberName(id)) }

func (s *groupStore) tryMemberLock(ctx context.Context, id int) (Handle, error) {
	ctx, cancel := context.WithTimeout(ctx, s.times.Timeout)
	defer cancel()
	return tryBriefly(ctx, s.memberLock(id))
}

// tryPartition tries the lock of a partition. The try counts as a part of a wait, and its context gets no
// deadline. So it never ends a hold by a server's clock, just like the wait of Elect. The try outlasts ctx: after an
// unknown outcome, a member that leaves in order would have to stay listed like one that has crashed.
func (s *groupStore) tryPartition(ctx context.Context, partition string) (Handle, error) {
	ctx, cancel := context.WithCancel(wait.With(context.WithoutCancel(ctx), wait.Settings{WaitFollows: true, Probe: true}))
	defer time.AfterFunc(s.times.Timeout, cancel).Stop()
	h, err := s.group.locks.NewLock(s.group.lockName(partition)).TryAcquire(ctx)
	if errors.Is(err, context.Canceled) {
		err = &BackendError{Class: Unreachable, Err: fmt.Errorf("no reply within %v", s.times.Timeout)}
	}
	return h, err
}

func (s *groupStore) readReport(ctx context.Context, id int) (roster.Report, error) {
	return readStored[roster.Report](ctx, s.memberLock(id), s.times.Timeout)
}

func (s *groupStore) readMembers(ctx context.Context) (members []GroupMember, err error) {
	current, err := readStored[roster.Roster](ctx, s.rosterLock, s.times.Timeout)
	if err != nil {
		return nil, err
	}
	for id := range current.Listed.All() {
		report, err := s.readReport(ctx, id)
		if err != nil {
			return nil, err
		}
		holder, held, err := holderOfLock(ctx, s.group.locks, s.memberName(id))
		if err != nil {
			return nil, err
		}
		member := GroupMember{Owner: holder.Owner, State: "active", Partitions: report.Partitions.EstimateLen()}
		if !held || !current.Alive.Has(id) { // After the crash of the last member, nobody corrects the roster.
			member.State = "gone"
		} else if !current.Active.Has(id) {
			member.State = "standby"
		}
		members = append(members, member)
	}
	return members, nil
}

// readStored returns the value of an internal lock of a group.
func readStored[T roster.Stored](ctx context.Context, lock Lock, limit time.Duration) (v T, err error) {
	value, err := ReadValue(ctx, Within(lock, limit))
	if err != nil {
		return v, err
	}
	return decodeStored[T](value.Text)
}

func decodeStored[T roster.Stored](text string) (T, error) {
	v, err := roster.Decode[T](text)
	if err != nil {
		return v, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return v, nil
}

// updateStored changes the value of an internal lock of a group, and returns the result. After an error the change
// may have been stored, so it must do no harm twice. The error matches ErrNotAcquired if the lock was busy for a tick.
func updateStored[T roster.Stored](ctx context.Context, s *groupStore, lock Lock, change func(*T)) (v T, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.times.Timeout)
	defer cancel()
	update := func(text string) (_ string, err error) {
		if v, err = decodeStored[T](text); err != nil {
			return "", err
		}
		change(&v)
		return roster.Encode(v), nil
	}
	done, err := swapValue(ctx, lock, nil, update)
	if !done {
		err = updateValue(ctx, lock, s.pollBriefly, update)
	}
	return v, err
}

// pollBriefly is an acquireFunc that repeats its try for a tick. A wait would cost each member another
// connection to PostgreSQL, and a waiter that has died may be granted the lock.
func (s *groupStore) pollBriefly(ctx context.Context, lock Lock) (Handle, error) {
	began := time.Now()
	for pause := s.times.Tick / 50; ; pause = min(2*pause, s.times.Tick/3) {
		h, err := tryBriefly(ctx, lock)
		if !errors.Is(err, ErrNotAcquired) || time.Since(began) >= s.times.Tick || sleep(ctx, rand.N(pause)) != nil {
			return h, err
		}
	}
}

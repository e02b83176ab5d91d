package history

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// ErrFull means that a recorder had no room for some operations. The missing operations
// may be what makes the rest legal, so the history cannot be checked.
var ErrFull = errors.New("history: the record is full")

// Read returns the operations that were recorded in the files, in order of their
// calls. It numbers the processes from 1, in the order of the files, and the
// actors so that those of two processes differ: process<<32 | actor. No process may
// still be writing.
//
// An operation that was in flight when its process ended has the outcome [Unknown] and
// returns [Never]. A process that has not closed its record has crashed: for each of its
// actors and objects there is a [Crash], at the time passed to [MarkKilled], or at the
// actor's last operation on the object if that is later or there is no mark. If
// [Recorder.Assure] was used, it is the last time passed to Assure, even if the actor was
// about to release.
func Read(paths ...string) ([]Op, error) {
	var all []Op
	for i, path := range paths {
		ops, err := readFile(path, uint64(i+1))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, ops...)
	}
	slices.SortStableFunc(all, func(a, b Op) int { return cmp.Compare(a.Call, b.Call) })
	return all, nil
}

func readFile(path string, process uint64) ([]Op, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r, err := mapFile(f, unix.PROT_READ)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Munmap(r.mem) }()
	if r.page.magic == 0 {
		return nil, nil // It was killed before it could begin.
	}
	if r.page.magic != magic || r.page.capacity != uint64(len(r.entries)) {
		return nil, errors.New("history: not a record")
	}
	used := r.page.used.Load()
	if used > uint64(len(r.entries)) {
		return nil, fmt.Errorf("%w: %d operations in room for %d", ErrFull, used, len(r.entries))
	}
	var ops []Op
	for i := range r.entries[:used] {
		if op, ok := r.entries[i].op(process); ok {
			ops = append(ops, op)
		}
	}
	if r.page.closed.Load() == 0 {
		if r.page.assured.Load() != 0 {
			ops = withoutLastReleases(ops)
		}
		ops = append(ops, r.page.crashes(ops)...)
	}
	return ops, nil
}

// withoutLastReleases drops the releases that were in flight when a process was killed:
// the process may have been releasing a hold that it had already lost. Such a hold need
// not have lasted for its lease.
func withoutLastReleases(ops []Op) []Op {
	unfinished := func(op Op) bool { return op.Action == Release && op.Return == Never }
	for _, release := range where(ops, unfinished) {
		for i, op := range ops {
			if op.Action.Acquires() && op.Actor == release.Actor && op.Object == release.Object {
				ops[i].Until = min(op.Until, release.Call)
			}
		}
	}
	return slices.DeleteFunc(ops, unfinished)
}

// op returns the operation in an entry, or false if the process ended while it was recording
// the call. In that case the operation was never called.
func (s *entry) op(process uint64) (Op, bool) {
	op := Op{
		Object: int(s.object), Actor: process<<32 | uint64(s.actor), Action: s.action, Shared: s.shared,
		Call: s.call, Return: Never, Token: s.token,
		Permits: int(s.permits), Value: s.value, From: s.from, Until: s.until,
	}
	switch s.state.Load() {
	case entryEnded:
		op.Return, op.Outcome = s.ret, s.outcome
	case entryBegun:
		if op.Action.Acquires() {
			op.Token = 0
		}
	default:
		return op, false
	}
	return op, true
}

// crashes returns a Crash for each actor and object of a process that has ended. A hold was
// valid until it was last assured or, if none was assured, until the process was killed;
// and in any case when the actor last recorded an operation on it.
func (h *header) crashes(ops []Op) []Op {
	type actorObject struct {
		object int
		actor  uint64
	}
	assured := h.assured.Load() != 0
	last := make(map[actorObject]int64)
	var keys []actorObject
	for _, op := range ops {
		if !op.Action.Acquires() && !op.Action.ends() || op.Action == Export && op.Outcome != OK {
			continue // It does not show that the actor still had its hold.
		}
		p := actorObject{op.Object, op.Actor}
		if _, seen := last[p]; !seen {
			keys = append(keys, p)
			last[p] = h.killed.Load()
			if assured {
				last[p] = h.assuredAt[op.Actor&math.MaxUint32].Load()
			}
		}
		last[p] = max(last[p], op.Call)
		if op.Return != Never && !assured {
			last[p] = max(last[p], op.Return)
		}
	}
	ends := make([]Op, len(keys))
	for i, p := range keys {
		ends[i] = Op{Object: p.object, Actor: p.actor, Action: Crash, Call: last[p], Return: Never}
	}
	return ends
}

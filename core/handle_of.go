package core

import (
	"context"
	"iter"
)

// HandleOf returns the hold of lock under which ctx runs, or nil if there is none. It finds the holds of all
// enclosing calls of [Do], [TryDo], [Hold], [Once], [Elect], [WithHandle] and a [Job], so the result does not depend
// on the locks that helpers have taken since. Pass the result to postgres.Fence, sqldb.Fence or [WriteValue].
// [Job.Lock] and [Election.Lock] name the locks of jobs and elections.
//
// A hold that has ended is returned too; its [Handle.Err] says why it has ended. Of several holds of lock,
// HandleOf returns the innermost.
//
// lock may be any reference to the same object from the same provider, also by [Within] or [WithTerms]. Your own
// wrappers of locks and handles need an Unwrap method, or the result is nil; see the package comment. Of a [Composite],
// the result is the member, which only the composite may release. A hold counts only if it gives all that lock asks for:
// a [Writer] does not find a reader's hold, a [Reader] finds a writer's too, and [Permits] finds a
// composite that has at least that many permits.
func HandleOf(ctx context.Context, lock Lock) Handle {
	identified, ok := unwrapTo[Identified](lock)
	if !ok {
		return nil
	}
	id := identified.Identity()
	_, mayShare := unwrapTo[reader](lock)
	needed := 1
	if p, ok := unwrapTo[permits](lock); ok {
		needed = p.n
	}
	for c := innermostHold(ctx); c != nil; c = innermostHold(c.Context) {
		found := 0
		for member := range membersOf(c.h) {
			if !isHoldOf(member, id, mayShare) {
				continue
			}
			if needed == 1 {
				return member
			}
			if found++; found == needed {
				return c.h
			}
		}
	}
	return nil
}

// isHoldOf reports whether h holds the object. The hold of a reader counts only with mayShare.
func isHoldOf(h Handle, id Identity, mayShare bool) bool {
	single, ok := unwrapTo[interface {
		HeldObject() (id Identity, shared bool)
	}](h)
	if !ok {
		return false
	}
	held, shared := single.HeldObject()
	strongEnough := mayShare || !shared
	return held == id && strongEnough
}

// membersOf yields h, or else the members of the composite that h is or wraps.
func membersOf(h Handle) iter.Seq[Handle] {
	return func(yield func(Handle) bool) { yieldMembers(h, yield) }
}

func yieldMembers(h Handle, yield func(Handle) bool) (more bool) {
	several, ok := unwrapTo[Composite](h)
	if !ok {
		return yield(h)
	}
	for _, member := range several.Handles() {
		if !yieldMembers(member, yield) {
			return false
		}
	}
	return true
}

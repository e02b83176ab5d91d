package locktest

import (
	"context"

	"github.com/distlock/distlock-go/core"
)

var reentrantRules = []rule{
	{
		name: "reentrant-shares-the-hold",
		text: "Under a context with the hold, Reentrant acquires at once and with the same token, and its release leaves the lock held.",
		test: func(t *testCase) {
			p := t.open()
			q := t.open()
			for _, mode := range exclusiveModes {
				name := t.name()
				outer, held := t.holdForNesting(mode.object(p, name))
				inner, err := core.Reentrant(mode.object(p, name)).TryAcquire(held)
				if err != nil {
					t.Fatalf("the nested acquire failed: %v", err)
				}
				if inner.Token() != outer.Token() {
					t.Errorf("the nested hold has the token %d; it must be %d", inner.Token(), outer.Token())
				}
				t.release(inner)
				t.assertHeld(outer)
				t.assertBusy(mode.object(q, name))
				t.assertBusy(core.Reentrant(mode.object(p, name))) // Its context has no hold.
				t.release(outer)
			}
		},
	},
	{
		name: "reentrant-ends-with-the-outer-hold",
		text: "A nested hold is lost when the outer one is released.",
		test: func(t *testCase) {
			lock := t.open().NewLock(t.name())
			outer, held := t.holdForNesting(lock)
			inner, err := core.Reentrant(lock).Acquire(held)
			if err != nil {
				t.Fatalf("the nested acquire failed: %v", err)
			}
			t.release(outer)
			t.await(inner.Done(), "the end of the nested hold")
			t.assertErrorIs("the nested release", inner.Release(t.Context()), core.ErrLost)
		},
	},
	{
		name: "reentrant-reader-cannot-write",
		text: "A reader that asks to write through Reentrant fails with ErrDeadlock, and keeps its hold.",
		test: func(t *testCase) {
			rw := t.open().NewRWLock(t.name())
			outer, held := t.holdForNesting(core.Reader(rw))
			_, err := core.Reentrant(core.Writer(rw)).TryAcquire(held)
			t.assertErrorIs("the nested acquire", err, core.ErrDeadlock)
			t.assertHeld(outer)
			t.release(outer)
		},
	},
}

// holdForNesting acquires a lock, and returns a context that has the hold. It skips the case if the backend's handles
// do not say what they hold, as those of package driver do.
func (t *testCase) holdForNesting(l core.Lock) (core.Handle, context.Context) {
	h := t.acquire(l)
	held, cancel := core.WithHandle(t.Context(), h)
	t.Cleanup(cancel)
	if core.HandleOf(held, l) == nil {
		t.release(h)
		t.Skip("core.HandleOf does not find the backend's holds")
	}
	return h, held
}

package file

import (
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/lockdir"
)

// A process can be paused after it has locked a file, and before it has written its entry. An operator who looks
// for the reason of a wait must see that somebody holds the object.
func TestInspectShowsAHolderWithoutAnEntryToExplainAWait(t *testing.T) {
	for _, kind := range []core.Kind{core.KindLock, core.KindRWLock, core.KindSemaphore} {
		t.Run(string(kind), func(t *testing.T) {
			dir := t.TempDir()
			paused := provider(t, dir, nil)
			waiter := provider(t, dir, nil)
			object := lockdir.NewObject(kind, "a")
			file := object.Main
			lock := of(waiter, kind)
			if kind == core.KindSemaphore {
				file = object.Permit(0)
			}
			release(t, acquire(t, lock))
			lf, err := paused.store.Files.Get(file, "")
			if err != nil {
				t.Fatal(err)
			}
			defer paused.store.Files.Put(lf)
			if err := lf.TryLock(); err != nil {
				t.Fatal(err)
			}
			if all, err := waiter.Inspect(t.Context(), "a"); err != nil || len(all) > 0 {
				t.Errorf("without a waiter, Inspect has tried the lock, which can make a try fail: %+v, %v", all, err)
			}

			got := waitAsync(t, waiter, lock, kind)
			inspected, err := waiter.Inspect(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			listed, err := waiter.List(t.Context(), "")
			if err != nil {
				t.Fatal(err)
			}
			for _, all := range [][]core.Status{inspected, listed} {
				if len(all) != 1 || len(all[0].Holders) != 1 || all[0].Holders[0] != (core.Holder{}) {
					t.Errorf("the status is %+v, want one unknown holder", all)
				}
			}
			lf.Unlock()
			release(t, granted(t, got))
		})
	}
}

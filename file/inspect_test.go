package file

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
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

// Every holder is without an entry for a moment. An operator must not take that for an unknown owner, and break it.
func TestInspectShowsNoUnknownOwnerForAHolderThatGoesOn(t *testing.T) {
	// The file is locked without an entry when each of these begins.
	steps := map[string]func(*testing.T, *Provider, *lockfile.File){
		"it unlocks": func(_ *testing.T, _ *Provider, lf *lockfile.File) { lf.Unlock() },
		"another hold passes, and a third holder has no entry yet": func(t *testing.T, p *Provider, lf *lockfile.File) {
			lf.Unlock()
			p.store.Files.Retain(lf) // The claim takes over this reference.
			const shared = false
			claim, err := lockfile.TryClaim(t.Context(), p.store, lf, lf, shared)
			if err != nil {
				t.Fatal(err)
			}
			if err := claim.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := lf.TryLock(); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(lf.Unlock)
		},
	}
	for name, goOn := range steps {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := provider(t, t.TempDir(), &Options{Polling: true})
				file := lockdir.NewObject(core.KindLock, "a").Main
				lf, err := p.store.Files.Get(file, "a")
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { p.store.Files.Put(lf) })
				if err := lf.TryLock(); err != nil {
					t.Fatal(err)
				}
				go func() {
					if holders, err := (inspector{p.store}).holdersWithoutEntry(file); err != nil || len(holders) > 0 {
						t.Errorf("the holders are %+v, %v; want none", holders, err)
					}
				}()
				synctest.Sleep(time.Millisecond)
				goOn(t, p, lf)
				synctest.Sleep(time.Second)
			})
		})
	}
}

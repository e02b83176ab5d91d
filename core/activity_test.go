package core_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// ActivityOf shows what a provider holds and waits for, as a health check needs it. The test follows the provider q
// through an idle time, a wait for a holder, two holds and an outage.
func TestActivity(t *testing.T) {
	const waited, held, unanswered = time.Minute, time.Hour, 25 * time.Second
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		var unreachable atomic.Bool
		p := open(t, &memory.Options{Server: server}) // another process
		q := open(t, &memory.Options{Server: server, Fault: func(ctx context.Context, _ memory.Message) error {
			if unreachable.Load() {
				<-ctx.Done()
			}
			return ctx.Err()
		}})
		activity := func() core.Activity {
			t.Helper()
			synctest.Wait()
			a, ok := core.ActivityOf(q)
			if !ok || a.Backend != "memory" {
				t.Fatalf("ActivityOf returned %+v, %v; want that of the backend memory", a, ok)
			}
			return a
		}
		if a := activity(); len(a.Holds) != 0 || len(a.Waits) != 0 || a.LongestWait() != 0 || a.Stalled() != 0 || a.Holding("leader") {
			t.Errorf("an idle provider has the activity %+v, want no holds and no waits", a)
		}

		// q waits for a lock that p holds. The backend replies, so the wait is not stalled.
		h, err := p.NewLock("leader").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		mine := make(chan core.Handle)
		go func() {
			h, _ := q.NewLock("leader").Acquire(t.Context())
			mine <- h
		}()
		time.Sleep(waited)
		a := activity()
		if len(a.Waits) != 1 || !errors.Is(a.Waits[0].Err, core.ErrNotAcquired) || a.Holding("leader") {
			t.Errorf("the activity is %+v, want one wait for a holder, and no hold", a)
		}
		if a.LongestWait() != waited || a.Stalled() != 0 {
			t.Errorf("LongestWait is %v and Stalled %v, want %v and 0", a.LongestWait(), a.Stalled(), waited)
		}

		// q gets that lock, and later a shared one. The older hold is listed first.
		_ = h.Release(t.Context())
		h = <-mine
		time.Sleep(held)
		r, err := core.Reader(q.NewRWLock("rates")).Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		a = activity()
		if len(a.Holds) != 2 || len(a.Waits) != 0 || !a.Holding("leader") {
			t.Fatalf("the activity is %+v, want two holds and no wait", a)
		}
		if time.Since(a.Holds[0].Since) != held || a.Holds[0].Token != h.Token() || !a.Holds[1].Shared {
			t.Errorf("the holds are %+v, want one of age %v with the token %d, and a shared one", a.Holds, held, h.Token())
		}
		if text, err := json.Marshal(a); err != nil || !strings.Contains(string(text), `"name":"leader"`) {
			t.Errorf("the JSON is %s, %v; want the name of the lock in it", text, err)
		}

		// A backend that does not reply counts as stalled, not as a holder.
		unreachable.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 2*unanswered)
		defer cancel()
		go q.NewLock("other").Acquire(ctx)
		time.Sleep(unanswered)
		if a := activity(); a.Stalled() != unanswered || a.LongestWait() != a.Stalled() {
			t.Errorf("Stalled is %v and LongestWait %v, want %v for both", a.Stalled(), a.LongestWait(), unanswered)
		}

		// That wait times out, and q releases its holds.
		time.Sleep(time.Minute)
		unreachable.Store(false)
		_ = h.Release(t.Context())
		_ = r.Release(t.Context())
		if a := activity(); len(a.Holds) != 0 || len(a.Waits) != 0 {
			t.Errorf("after all holds and waits have ended the activity is %+v", a)
		}
	})
}

// ActivityOf returns false for a provider that has only NewLock, such as a user's mock.
func TestActivityOfAnUnknownProvider(t *testing.T) {
	if a, ok := core.ActivityOf(plainProvider{}); ok {
		t.Errorf("ActivityOf returned %+v, true; want false", a)
	}
}

// A plainProvider has none of the optional methods of a provider.
type plainProvider struct{}

func (plainProvider) NewLock(string) core.Lock { return struct{ core.Lock }{} }

// A standby, which waits to take over from a leader or from the host that runs a job, may wait for ever. So
// LongestWait, on which users alert, leaves it out. A wait inside the standby's work is an ordinary one, and counts.
func TestStandbysAreNoLongWaits(t *testing.T) {
	type work = func(ctx context.Context) error
	for name, standBy := range map[string]func(ctx context.Context, p core.LockProvider, fn work) error{
		"Elect": func(ctx context.Context, p core.LockProvider, fn work) error {
			return core.Elect(ctx, p.NewLock("a"), fn)
		},
		"Once": func(ctx context.Context, p core.LockProvider, fn work) error {
			return core.Once(ctx, p.NewLock("a"), time.Now(), fn)
		},
		"Job": func(ctx context.Context, p core.LockProvider, fn work) error {
			return core.NewJob(p, "a", core.Daily(time.UTC), &core.JobOptions{Standbys: 1}).Run(ctx, fn)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := open(t, nil)
				// The test holds a, for which the standby waits, and b, for which its work will wait.
				first, err1 := p.NewLock("a").Acquire(t.Context())
				second, err2 := p.NewLock("b").Acquire(t.Context())
				if err := errors.Join(err1, err2); err != nil {
					t.Fatal(err)
				}
				done := make(chan error)
				go func() {
					done <- standBy(t.Context(), p, func(ctx context.Context) error {
						return core.Do(ctx, p.NewLock("b"), func(context.Context) error { return nil })
					})
				}()
				time.Sleep(time.Hour)
				if a, _ := core.ActivityOf(p); len(a.Waits) != 1 || !a.Waits[0].Standby || a.LongestWait() != 0 {
					t.Errorf("with a standby the activity is %+v, want one wait of a standby and no LongestWait", a)
				}

				// The standby takes over. The provider now has two holds: the test's of b, and the new one of a.
				const workWaits = time.Minute
				_ = first.Release(t.Context())
				time.Sleep(workWaits)
				if a, _ := core.ActivityOf(p); a.LongestWait() != workWaits || len(a.Holds) != 2 || a.Holds[1].Standby {
					t.Errorf("with a wait in its work the activity is %+v, want two ordinary holds and a LongestWait of %v", a, workWaits)
				}
				if err := errors.Join(second.Release(t.Context()), <-done); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

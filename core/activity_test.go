package core_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// activityOf returns the activity of p once all goroutines of the test are blocked.
func activityOf(t *testing.T, p *memory.Provider) core.Activity {
	t.Helper()
	synctest.Wait()
	a, ok := core.ActivityOf(p)
	if !ok || a.Backend != "memory" {
		t.Fatalf("ActivityOf returned %+v, %v; want that of the backend memory", a, ok)
	}
	return a
}

// ActivityOf lists the holds of a provider until they are released, the oldest first. A health check can serve the
// list as JSON.
func TestActivity(t *testing.T) {
	const age = time.Hour // of the first hold, when the second begins
	synctest.Test(t, func(t *testing.T) {
		p := open(t, nil)
		first, err1 := p.NewLock("leader").Acquire(t.Context())
		time.Sleep(age)
		second, err2 := core.Reader(p.NewRWLock("rates")).Acquire(t.Context())
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}

		a := activityOf(t, p)
		if len(a.Holds) != 2 || len(a.Waits) != 0 || !a.Holding("leader") {
			t.Fatalf("the activity is %+v, want two holds and no wait", a)
		}
		if time.Since(a.Holds[0].Since) != age || a.Holds[0].Token != first.Token() || !a.Holds[1].Shared {
			t.Errorf("the holds are %+v, want one of age %v with the token %d, and a shared one", a.Holds, age, first.Token())
		}
		if text, err := json.Marshal(a); err != nil || !strings.Contains(string(text), `"name":"leader"`) {
			t.Errorf("the JSON is %s, %v; want the name of the lock in it", text, err)
		}

		_ = first.Release(t.Context())
		_ = second.Release(t.Context())
		if a := activityOf(t, p); len(a.Holds) != 0 || len(a.Waits) != 0 {
			t.Errorf("after the releases the activity is %+v, want no holds and no waits", a)
		}
	})
}

// A provider that has done nothing has no holds and no waits.
func TestActivityOfAnIdleProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := activityOf(t, open(t, nil))
		if len(a.Holds) != 0 || len(a.Waits) != 0 || a.LongestWait() != 0 || a.Stalled() != 0 || a.Holding("leader") {
			t.Errorf("the activity is %+v, want no holds and no waits", a)
		}
	})
}

// A wait for a lock that another process holds counts for LongestWait. It does not count for Stalled, because the
// backend replies. When the lock is granted, the wait becomes a hold, whose age starts at 0.
func TestActivityOfAWaitForAHolder(t *testing.T) {
	const waited = time.Minute
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		holder, waiter := open(t, &memory.Options{Server: server}), open(t, &memory.Options{Server: server})
		h, err := holder.NewLock("leader").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		go core.Do(t.Context(), waiter.NewLock("leader"), workUntilContextEnds)
		time.Sleep(waited)
		a := activityOf(t, waiter)
		if len(a.Waits) != 1 || !errors.Is(a.Waits[0].Err, core.ErrNotAcquired) || a.Holding("leader") {
			t.Errorf("the activity is %+v, want one wait for a holder, and no hold", a)
		}
		if a.LongestWait() != waited || a.Stalled() != 0 {
			t.Errorf("LongestWait is %v and Stalled %v, want %v and 0", a.LongestWait(), a.Stalled(), waited)
		}

		_ = h.Release(t.Context())
		if a := activityOf(t, waiter); len(a.Waits) != 0 || len(a.Holds) != 1 || time.Since(a.Holds[0].Since) != 0 {
			t.Errorf("after the grant the activity is %+v, want no wait and one new hold", a)
		}
	})
}

// A wait for a backend that does not reply counts for both Stalled and LongestWait, until the caller gives up.
func TestActivityOfAWaitForASilentBackend(t *testing.T) {
	const deadline = 50 * time.Second
	synctest.Test(t, func(t *testing.T) {
		neverReply := func(ctx context.Context, _ memory.Message) error {
			<-ctx.Done()
			return ctx.Err()
		}
		p := open(t, &memory.Options{Fault: neverReply})
		ctx, cancel := context.WithTimeout(t.Context(), deadline)
		defer cancel()
		go p.NewLock("a").Acquire(ctx)
		time.Sleep(deadline / 2)
		if a := activityOf(t, p); a.Stalled() != deadline/2 || a.LongestWait() != deadline/2 {
			t.Errorf("Stalled is %v and LongestWait %v, want %v for both", a.Stalled(), a.LongestWait(), deadline/2)
		}

		time.Sleep(deadline)
		if a := activityOf(t, p); len(a.Holds) != 0 || len(a.Waits) != 0 {
			t.Errorf("after the deadline the activity is %+v, want no holds and no waits", a)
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
	// Each of these calls waits as a standby for the lock "role", and then runs work.
	for name, standBy := range map[string]func(ctx context.Context, p core.LockProvider, work workFunc) error{
		"Elect": func(ctx context.Context, p core.LockProvider, work workFunc) error {
			return core.Elect(ctx, p.NewLock("role"), work)
		},
		"Once": func(ctx context.Context, p core.LockProvider, work workFunc) error {
			return core.Once(ctx, p.NewLock("role"), time.Now(), work)
		},
		"Job": func(ctx context.Context, p core.LockProvider, work workFunc) error {
			// With a limit on its standbys, a job takes an internal lock while it waits, which must not count either.
			return core.NewJob(p, "role", core.Daily(time.UTC), &core.JobOptions{Standbys: 1}).Run(ctx, work)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// The test holds "role", for which the standby waits, and "data", for which its work will wait.
				p := open(t, nil)
				role, err1 := p.NewLock("role").Acquire(t.Context())
				data, err2 := p.NewLock("data").Acquire(t.Context())
				if err := errors.Join(err1, err2); err != nil {
					t.Fatal(err)
				}
				lockData := func(ctx context.Context) error { return core.Do(ctx, p.NewLock("data"), succeedAtOnce) }
				done := make(chan error)
				go func() { done <- standBy(t.Context(), p, lockData) }()

				time.Sleep(time.Hour)
				if a, _ := core.ActivityOf(p); len(a.Waits) != 1 || !a.Waits[0].Standby || a.LongestWait() != 0 {
					t.Errorf("with a standby the activity is %+v, want one wait of a standby and no LongestWait", a)
				}

				// The standby takes over, and its work waits for "data".
				const workWaits = time.Minute
				_ = role.Release(t.Context())
				time.Sleep(workWaits)
				a, _ := core.ActivityOf(p)
				if a.LongestWait() != workWaits {
					t.Errorf("with a wait in the work LongestWait is %v, want %v", a.LongestWait(), workWaits)
				}
				if len(a.Holds) != 2 || a.Holds[1].Standby {
					t.Errorf("the holds are %+v, want the test's hold of data, and then an ordinary hold of role", a.Holds)
				}
				if err := errors.Join(data.Release(t.Context()), <-done); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

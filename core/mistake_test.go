package core_test

import (
	"context"
	"errors"
	"io/fs"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
)

// A login is a provider whose server can deny its requests. That is a mistake in the sense of core.IsMistake:
// an error that lasts until somebody corrects a login, a permission or a setting.
type login struct {
	*memory.Provider
	other *memory.Provider // on the same server, and never denied

	mu     sync.Mutex
	denied []memory.Op
	events []core.EventType // degraded and recovered
}

func newLogin(t *testing.T) *login {
	server := memory.NewServer()
	l := &login{other: open(t, &memory.Options{Server: server})}
	l.Provider = open(t, &memory.Options{Server: server, Fault: l.fault, Observer: l})
	return l
}

// deny waits until all goroutines are blocked. From then on the server denies exactly the requests of those kinds.
func (l *login) deny(ops ...memory.Op) {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.denied = ops
}

func (l *login) allowAll() { l.deny() }

// denyAll denies acquires, reads and writes. Holds can still be renewed and released.
func (l *login) denyAll() {
	l.deny(memory.OpClaim, memory.OpWait, memory.OpReadWord, memory.OpWriteWord)
}

func (l *login) fault(_ context.Context, m memory.Message) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.Contains(l.denied, m.Op) {
		return fs.ErrPermission
	}
	return nil
}

func (l *login) Observe(_ context.Context, e core.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.Type == core.EventDegraded || e.Type == core.EventRecovered {
		l.events = append(l.events, e.Type)
	}
}

// holdLockAElsewhere takes the lock "a" by the other provider.
func (l *login) holdLockAElsewhere(t *testing.T) core.Handle {
	h, err := l.other.NewLock("a").Acquire(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return h
}

// expectSuccessAfterRepair keeps denying for an hour, and then allows all requests. The call whose result it gets must
// last that long, and then succeed soon. The observer must hear once of the problem, and once of the recovery.
func (l *login) expectSuccessAfterRepair(t *testing.T, result chan error) {
	t.Helper()
	const soon = 2 * time.Second // The call has to finish its pause between two tries.
	time.Sleep(time.Hour)
	if len(result) > 0 {
		t.Fatalf("the mistake has ended the call: %v", <-result)
	}
	l.allowAll()
	repaired := time.Now()
	if err := <-result; err != nil || time.Since(repaired) > soon {
		t.Errorf("%v after the repair the call returned %v, want nil within %v", time.Since(repaired), err, soon)
	}
	if want := []core.EventType{core.EventDegraded, core.EventRecovered}; !slices.Equal(l.events, want) {
		t.Errorf("the events are %v, want %v", l.events, want)
	}
}

// inBackground starts call, and returns a channel for its result once all goroutines are blocked.
func inBackground(call func() error) chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	synctest.Wait()
	return result
}

// A candidate runs fn under a lock, after it has stored a value.
type candidate func(ctx context.Context, p core.LockProvider, fn func(context.Context) error) error

// forEachCandidate runs test in virtual time for an Election, for Once and for a Job, each with a new login.
// All three use the lock "a".
func forEachCandidate(t *testing.T, test func(*testing.T, *login, candidate)) {
	for name, run := range map[string]candidate{
		"Election": func(ctx context.Context, p core.LockProvider, fn func(context.Context) error) error {
			return core.NewElection(p.NewLock("a"), "host:80").Run(ctx, fn)
		},
		"Once": func(ctx context.Context, p core.LockProvider, fn func(context.Context) error) error {
			return core.Once(ctx, p.NewLock("a"), time.Now(), fn)
		},
		"Job": func(ctx context.Context, p core.LockProvider, fn func(context.Context) error) error {
			return core.NewJob(p, "a", core.Daily(time.UTC), nil).Run(ctx, fn)
		},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, newLogin(t), run) }) })
	}
}

func noWork(context.Context) error { return nil }

// A missing permission is a mistake (IsMistake). A new call of an Election, Once or a Job that meets one fails at once,
// because its configuration is probably wrong.
func TestMistakeEndsTheFirstContact(t *testing.T) {
	forEachCandidate(t, func(t *testing.T, l *login, run candidate) {
		if !isFree(t, l.NewLock("a")) { // This earlier success of the provider must not count for a new call.
			t.Fatal("the lock is held")
		}
		for _, denied := range [][]memory.Op{
			{memory.OpReadWord},             // reads of values
			{memory.OpClaim, memory.OpWait}, // acquires
			{memory.OpWriteWord},            // writes of values
		} {
			l.deny(denied...)
			start := time.Now()
			if err := run(t.Context(), l, panicIfCalled); !core.IsMistake(err) || time.Since(start) > 0 {
				t.Errorf("without %v the call returned %v after %v, want a mistake at once", denied, err, time.Since(start))
			}
		}
	})
}

// An Election, Once or a Job is waiting for the lock when its login loses all permissions. The login has
// worked before, so the call keeps trying, and succeeds once the permissions are back.
func TestStandbyWaitsOutAMistake(t *testing.T) {
	forEachCandidate(t, func(t *testing.T, l *login, run candidate) {
		h := l.holdLockAElsewhere(t)
		result := inBackground(func() error { return run(t.Context(), l, noWork) })
		l.denyAll()
		h.Release(t.Context())
		l.expectSuccessAfterRepair(t, result)
	})
}

// An Election, Once or a Job waits for the lock with a login that may lock, but never could write. When it gets the
// lock, it retries only a few times, and returns the missing permission without calling its function.
func TestStandbyThatNeverCouldWriteGivesUp(t *testing.T) {
	forEachCandidate(t, func(t *testing.T, l *login, run candidate) {
		l.deny(memory.OpWriteWord)
		h := l.holdLockAElsewhere(t)
		result := inBackground(func() error { return run(t.Context(), l, panicIfCalled) })
		h.Release(t.Context())
		const limit = 5 * time.Second // for three retries, up to a second apart, with slack
		start := time.Now()
		if err := <-result; !core.IsMistake(err) || time.Since(start) > limit {
			t.Errorf("the call returned %v after %v, want a mistake within %v", err, time.Since(start), limit)
		}
	})
}

// A leader loses its lock, and may no longer acquire it, or no longer write its name. It has led
// before, so it keeps campaigning, and leads again once the permission is back.
func TestFormerLeaderWaitsOutAMistake(t *testing.T) {
	for _, op := range []memory.Op{
		memory.OpWait,      // It may not acquire.
		memory.OpWriteWord, // It may not write its name.
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newLogin(t)
			terms := 0
			result := inBackground(func() error {
				return core.NewElection(l.NewLock("a"), "host:80").Run(t.Context(), func(ctx context.Context) error {
					terms++
					if terms == 1 { // The second term ends the election at once.
						<-ctx.Done()
					}
					return nil
				})
			})
			l.deny(memory.OpClaim, op) // Acquires that do not wait are denied in both cases.
			lose(t, l.other, "a")
			l.expectSuccessAfterRepair(t, result)
		})
	}
}

// The login loses all permissions while the function of an Election, Once or a Job runs, and gets them back
// after half a minute. The call still succeeds, because the write of a result is retried for a minute.
func TestResultIsStoredAfterAMistake(t *testing.T) {
	forEachCandidate(t, func(t *testing.T, l *login, run candidate) {
		result := inBackground(func() error {
			return run(t.Context(), l, func(context.Context) error {
				time.Sleep(time.Second)
				return nil
			})
		})
		l.denyAll() // inBackground has returned when the function began to sleep.
		time.Sleep(30 * time.Second)
		l.allowAll()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

// A missing permission (IsMistake) ends a call at once, unless the call's context says that it has reached its backend
// before. The function of an Election, Once or a Job does not inherit that mark: if its own acquire of another lock is
// denied, that acquire fails, instead of trying until its deadline.
func TestWorkUnderTheLockMakesAFirstContact(t *testing.T) {
	forEachCandidate(t, func(t *testing.T, l *login, run candidate) {
		reachedBefore := driver.AsReturningStandby(t.Context())
		err := run(reachedBefore, l, func(ctx context.Context) error {
			l.denyAll()
			defer l.allowAll()
			limited, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			return core.Do(limited, l.NewLock("b"), panicIfCalled)
		})
		if !core.IsMistake(err) || errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the inner call returned %v, want a mistake before the deadline", err)
		}
	})
}

// AcquireAll waits for lock a, and meanwhile its login loses all permissions. The login has worked before, so the call
// keeps trying until the permissions are back.
func TestAcquireAllWaitsOutAMistakeOfABackendThatItHasReached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLogin(t)
		h := l.holdLockAElsewhere(t)
		var acquired core.Handle
		result := inBackground(func() (err error) {
			acquired, err = core.AcquireAll(t.Context(), l.NewLock("a"), l.NewLock("b"))
			return err
		})
		l.denyAll()
		h.Release(t.Context())
		l.expectSuccessAfterRepair(t, result)
		runtime.KeepAlive(acquired) // The release of a dropped handle would disturb the test.
	})
}

// AcquireAll waits for lock a, and is then denied lock b on another backend. That login has never worked, so the
// call fails with the missing permission (IsMistake).
func TestAcquireAllFailsOnAMistakeOfAnotherBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		backendOfA := newLogin(t)
		backendOfB := newLogin(t)
		h := backendOfA.holdLockAElsewhere(t)
		result := inBackground(func() error {
			_, err := core.AcquireAll(t.Context(), backendOfA.NewLock("a"), backendOfB.NewLock("b"))
			return err
		})
		backendOfB.denyAll()
		h.Release(t.Context())
		if err := <-result; !core.IsMistake(err) {
			t.Errorf("the call returned %v, want a mistake", err)
		}
	})
}

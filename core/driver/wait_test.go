package driver

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A replyingClaimer fails each claim with its reply, after a millisecond. Without a reply it grants the claim. It is
// also an observer, which records EventDegraded and EventRecovered.
type replyingClaimer struct {
	nopClaimer
	mu       sync.Mutex
	reply    error
	requests int              // since the reply was set
	events   []core.EventType // degraded and recovered
}

func (c *replyingClaimer) Claim(ctx context.Context) (Claim, error) {
	time.Sleep(time.Millisecond)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	if c.reply != nil {
		return nil, c.reply
	}
	return c.nopClaimer.Claim(ctx)
}

func (c *replyingClaimer) Observe(_ context.Context, e core.Event) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.Type == core.EventDegraded || e.Type == core.EventRecovered {
		c.events = append(c.events, e.Type)
	}
}

// replyFromNowOn sets the reply to all further requests.
func (c *replyingClaimer) replyFromNowOn(reply error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reply = reply
	c.requests = 0
}

// grantFromNowOn makes all further requests succeed.
func (c *replyingClaimer) grantFromNowOn() { c.replyFromNowOn(nil) }

// replyFor sets the reply, sleeps for d, and returns the number of requests that have arrived meanwhile. The reply stays set.
func (c *replyingClaimer) replyFor(d time.Duration, reply error) int {
	c.replyFromNowOn(reply)
	time.Sleep(d)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.requests
}

// newHeldLock returns a lock that is held elsewhere, and its backend, which is also the observer of its engine.
func newHeldLock(t *testing.T) (core.Lock, *replyingClaimer) {
	c := &replyingClaimer{reply: core.ErrNotAcquired}
	e, err := New(Config{Backend: "test", Observer: c})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	return e.NewLock("a", c), c
}

// errorOf returns a backend's error of that class, without the mark of MayPass.
func errorOf(class core.ErrorClass) error { return errclass.New(class, errors.New(string(class)), "") }

// A wait that has found its lock held knows that its configuration was right. So it outlasts an outage, and errors
// that an operator can fix, which the observer gets as EventDegraded and EventRecovered. Other errors end the wait.
func TestWaitThatHasFoundAHolderOutlasts(t *testing.T) {
	const episodes = 2 // how often the error comes and goes
	degradedAndRecovered := slices.Repeat([]core.EventType{core.EventDegraded, core.EventRecovered}, episodes)
	for _, c := range []struct {
		err          error
		wantAcquired bool
		wantEvents   []core.EventType
	}{
		// An operator can fix these: a login, a setting, or a missing feature of the server.
		{err: errorOf(core.Denied), wantAcquired: true, wantEvents: degradedAndRecovered},
		{err: errorOf(core.Misconfigured), wantAcquired: true, wantEvents: degradedAndRecovered},
		{err: errorOf(core.Unsupported), wantAcquired: true, wantEvents: degradedAndRecovered},

		// An outage passes by itself, and causes neither event.
		{err: errorOf(core.Unreachable), wantAcquired: true},

		// These end the wait: a request that the server rejects, an invalid argument, and a deadlock.
		{err: errorOf(core.Refused), wantAcquired: false},
		{err: errclass.Invalid("name"), wantAcquired: false},
		{err: core.ErrDeadlock, wantAcquired: false},
	} {
		synctest.Test(t, func(t *testing.T) {
			l, server := newHeldLock(t)
			result := make(chan error, 1)
			go func() { result <- core.Do(t.Context(), l, func(context.Context) error { return nil }) }()
			time.Sleep(time.Second) // The wait finds the holder.

			// The first episode ends with the lock still held, and the second with a grant.
			server.replyFor(time.Minute, c.err)
			server.replyFor(time.Minute, core.ErrNotAcquired)
			server.replyFor(time.Minute, c.err)
			server.grantFromNowOn()

			if err := <-result; (err == nil) != c.wantAcquired {
				t.Errorf("after %v the wait returned %v; want success: %v", c.err, err, c.wantAcquired)
			}
			if !slices.Equal(server.events, c.wantEvents) {
				t.Errorf("after %v the events are %v, want %v", c.err, server.events, c.wantEvents)
			}
		})
	}
}

// A crowd is the goroutines of one process that wait for one lock.
type crowd struct {
	lock   core.Lock
	all    sync.WaitGroup
	joined int
	order  []int // in which they got the lock, each by its place in the line
}

// join adds n waiters to the end of the line, and gives them a second to reach the server. Each releases the lock as soon as it has it.
func (c *crowd) join(ctx context.Context, n int) {
	for range n {
		place := c.joined
		c.joined++
		c.all.Go(func() {
			_ = core.Do(ctx, c.lock, func(context.Context) error {
				c.order = append(c.order, place)
				return nil
			})
		})
		synctest.Wait()
	}
	time.Sleep(time.Second)
}

// wantAllServedInOrder waits for all waiters, and checks that each has got the lock, in the order in which they joined.
func (c *crowd) wantAllServedInOrder(t *testing.T) {
	t.Helper()
	c.all.Wait()
	if len(c.order) != c.joined || !slices.IsSorted(c.order) {
		t.Errorf("the lock went to %v, want all %d waiters in order", c.order, c.joined)
	}
}

// Many goroutines of one process wait for a held lock, when the server begins to refuse logins. An operator can fix
// that, so they go on waiting, keep their order, and send only as many requests as a single waiter would.
func TestCrowdWaitsOutAMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			refusalLasts = 1000 * time.Second
			longestPause = 2 * time.Second // of the engine after a refused login; jitter takes up to half off
			minRequests  = int(refusalLasts / longestPause)
			maxRequests  = int(refusalLasts / (longestPause / 2))
		)
		l, server := newHeldLock(t)
		waiters := crowd{lock: l}
		waiters.join(t.Context(), 100)

		requests := server.replyFor(refusalLasts, errorOf(core.Denied)) // It sleeps for that time.
		if requests < minRequests || requests > maxRequests {
			t.Errorf("%d requests in %v, want %d to %d", requests, refusalLasts, minRequests, maxRequests)
		}

		server.grantFromNowOn()
		waiters.wantAllServedInOrder(t)
	})
}

// Of the goroutines that wait for a held lock, only the first sends requests. If it times out while the server refuses
// logins, its error names both causes. The others go on waiting, and still send no more requests than a single waiter would.
func TestCrowdOutlastsItsFirstWaiterDuringAMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const (
			refusalLasts = 1000 * time.Second
			longestPause = 2 * time.Second // of the engine after a refused login; jitter takes up to half off
			minRequests  = int(refusalLasts / longestPause)
			maxRequests  = int(refusalLasts / (longestPause / 2))
		)
		l, server := newHeldLock(t)
		first := startAcquire(t.Context(), core.Within(l, refusalLasts/100))
		others := crowd{lock: l}
		others.join(t.Context(), 100)

		requests := server.replyFor(refusalLasts, errorOf(core.Denied)) // It sleeps for that time.
		if err := <-first; !core.IsMistake(err) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the first waiter got %v, want the refused login and the deadline", err)
		}
		if requests < minRequests || requests > maxRequests {
			t.Errorf("%d requests in %v, want %d to %d", requests, refusalLasts, minRequests, maxRequests)
		}

		server.grantFromNowOn()
		others.wantAllServedInOrder(t)
	})
}

// Goroutines that have reached the server before go on waiting while it refuses logins. A new call has never
// reached it, so its configuration may be wrong: it fails at once with the refused login, and does not join their line.
func TestNewCallFailsWhileACrowdWaitsOutAMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, server := newHeldLock(t)
		waiters := crowd{lock: l}
		waiters.join(t.Context(), 3)
		server.replyFor(time.Minute, errorOf(core.Denied)) // The refusals go on after this minute.

		start := time.Now()
		if _, err := core.Within(l, time.Minute).Acquire(t.Context()); !core.IsMistake(err) || time.Since(start) > 0 {
			t.Errorf("a new call returned %v after %v, want the refused login at once", err, time.Since(start))
		}

		server.grantFromNowOn()
		waiters.wantAllServedInOrder(t)
	})
}

// AsReturningStandby marks a caller that has reached the server in an earlier call. While the server refuses logins,
// such a caller does not fail as a new one would, but joins the end of the line.
func TestReturningStandbyJoinsACrowdDuringAMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, server := newHeldLock(t)
		waiters := crowd{lock: l}
		waiters.join(t.Context(), 3)
		server.replyFor(time.Minute, errorOf(core.Denied)) // The refusals go on after this minute.

		waiters.join(AsReturningStandby(t.Context()), 1)

		server.grantFromNowOn()
		waiters.wantAllServedInOrder(t)
	})
}

// If the server refuses the login from the start, the configuration is probably wrong. Each of many concurrent
// acquires then fails with that error (for which IsMistake is true), and none waits until its deadline.
func TestCrowdFailsAtItsFirstContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, server := newHeldLock(t)
		server.replyFromNowOn(errorOf(core.Denied))
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() {
				_, err := core.Within(l, time.Second).Acquire(t.Context())
				if !core.IsMistake(err) || errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("Acquire returned %v, want the refused login, before the deadline", err)
				}
			})
		}
		callers.Wait()
	})
}

// An Acquire outlasts a refused login only if it has reached the server before. Calls that share a context from
// AsWait count as one wait for that rule, so an earlier TryAcquire that found the lock held is enough.
func TestTryAndWaitShareTheirContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, server := newHeldLock(t)
		ctx := AsWait(t.Context())
		_, err := l.TryAcquire(ctx)
		wantError(t, "the first TryAcquire", err, core.ErrNotAcquired)

		server.replyFromNowOn(errorOf(core.Denied))
		if _, err := l.TryAcquire(ctx); !core.IsMistake(err) {
			t.Errorf("the second TryAcquire returned %v, want the refused login, because a try never retries", err)
		}
		if _, err := core.Within(l, time.Minute).Acquire(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Acquire returned %v, want it to retry until its deadline", err)
		}
	})
}

// IsWait tells a backend that the caller of a TryAcquire will go on to wait. Only AsWait sets that mark. A callback for
// the reasons of a wait does not, and AsStandby neither sets nor removes it.
func TestOnlyAsWaitMakesATryPartOfAWait(t *testing.T) {
	withCallback := context.WithValue(t.Context(), core.EventWaiting, func(error) {})
	wantSame(t, "IsWait with a callback", IsWait(withCallback), false)
	wantSame(t, "IsWait after AsStandby", IsWait(AsStandby(t.Context())), false)
	wantSame(t, "IsWait after AsWait and AsStandby", IsWait(AsStandby(AsWait(t.Context()))), true)
}

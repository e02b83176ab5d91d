package driver

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// A followFunc is a Follower: it reports whether the provider has moved to a new primary.
type followFunc func(context.Context) (bool, error)

func (f followFunc) Follow(ctx context.Context) (bool, error) { return f(ctx) }

// While a provider holds a lock, it regularly calls its Follower, which checks whether the address leads to a new
// primary. Repeated failures make these checks rarer, and a refused login makes them much rarer, so that the account
// is not locked. No failure ends the hold.
func TestFollowingBacksOffAndRecovers(t *testing.T) {
	const (
		interval    = 20 * time.Second // followInterval
		longest     = 80 * time.Second // maxFollowInterval
		afterDenial = time.Hour        // deniedInterval
	)
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) {
			c.Follower = followFunc(func(context.Context) (moved bool, err error) { return false, <-results })
		})
		h := acquire(t, f.lock(e, "x"))

		for i, check := range []struct {
			wantAfter time.Duration // since the previous check
			result    error
		}{
			{wantAfter: interval, result: nil},
			{wantAfter: interval, result: errDown},
			{wantAfter: interval, result: errDown},     // One failure changes nothing.
			{wantAfter: 2 * interval, result: errDown}, // Each further one doubles the interval,
			{wantAfter: longest, result: errDown},
			{wantAfter: longest, result: nil},      // up to the limit.
			{wantAfter: interval, result: errDown}, // The success has reset the interval.
			{wantAfter: interval, result: errclass.New(core.Denied, errDown, "")},
			{wantAfter: afterDenial, result: nil},
		} {
			start := time.Now()
			results <- check.result // This blocks until the engine calls the Follower.
			jitter := check.wantAfter / 4
			if took := time.Since(start); took < check.wantAfter || took > check.wantAfter+jitter {
				t.Fatalf("check %d came after %v, want %v and up to %v of jitter", i, took, check.wantAfter, jitter)
			}
		}
		wantSame(t, "the error of the hold", h.Err(), nil)
	})
}

// An idle provider does not call its Follower, which checks whether the address leads to a new primary. An acquire
// after a long idle time starts the one check that is overdue, and does not wait for its result.
func TestOnlyAProviderInUseFollows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var checks atomic.Int64
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) {
			c.Follower = followFunc(func(ctx context.Context) (moved bool, err error) {
				checks.Add(1)
				return false, neverReply(ctx)
			})
		})

		// At the first acquire the provider is new, so no check is due. Each later one finds a check overdue.
		for _, wantChecks := range []int64{0, 1, 2} {
			start := time.Now()
			h := acquire(t, f.lock(e, "x"))
			wantSame(t, "the error of the release", h.Release(t.Context()), nil)
			wantSame(t, "the time for the acquire and the release", time.Since(start), 0)

			time.Sleep(time.Hour)
			wantSame(t, "checks so far", checks.Load(), wantChecks)
		}
	})
}

// When the Follower reports a move to a new primary, the engine renews all leases at once. So a holder soon learns
// that the new primary does not know its hold. Without a move it learns that only at the regular renewal.
func TestAMoveRenewsLongLeasesAtOnce(t *testing.T) {
	const (
		longLease    = time.Hour                // Its first regular renewal is many minutes away.
		firstCheckBy = 20 * time.Second * 5 / 4 // followInterval, and up to a quarter of jitter
	)
	for _, moved := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f := &fakeBackend{duration: longLease}
			e := f.engine(t, func(c *Config) {
				c.Lease = longLease
				c.Follower = followFunc(func(context.Context) (bool, error) { return moved, nil })
			})
			h := acquire(t, f.lock(e, "x"))
			f.mu.Lock()
			clear(f.owners) // The server forgets the hold.
			f.mu.Unlock()

			took := lostAfter(t, h, time.Now())
			if lostAtTheCheck := took <= firstCheckBy; lostAtTheCheck != moved {
				t.Errorf("moved: %t; the hold was lost after %v, want within %v only after a move", moved, took, firstCheckBy)
			}
		})
	}
}

// The context of a call of the Follower is cancelled when the call returns, so that its timer is freed at once.
func TestFollowingLeaksNoContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := make(chan context.Context)
		f := new(fakeBackend)
		e := f.engine(t, func(c *Config) {
			c.Follower = followFunc(func(ctx context.Context) (moved bool, err error) {
				calls <- ctx
				return false, nil
			})
		})
		holdUntilCleanup(t, f.lock(e, "x")) // Only a provider that is in use calls its Follower.

		ctx := <-calls
		synctest.Wait()
		wantError(t, "the context after the call", ctx.Err(), context.Canceled)
	})
}

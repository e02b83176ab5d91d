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

// While a provider holds a lock, it calls its Follower every 20 s, which checks whether the address leads to a new
// primary. Repeated failures make these checks rarer, and a refused login makes them much rarer, so that the account
// is not locked. No failure ends the hold.
func TestFollowingBacksOffAndRecovers(t *testing.T) {
	const usual = 20 * time.Second
	refusedLogin := errclass.New(core.Denied, errDown, "")
	for name, c := range map[string]struct {
		results      []error       // of the checks so far; nil is a success
		wantInterval time.Duration // until the next check
	}{
		"the first check":               {results: nil, wantInterval: usual},
		"a success changes nothing":     {results: []error{nil}, wantInterval: usual},
		"one failure changes nothing":   {results: []error{nil, errDown}, wantInterval: usual},
		"a second failure doubles":      {results: []error{errDown, errDown}, wantInterval: 2 * usual},
		"a third failure doubles again": {results: []error{errDown, errDown, errDown}, wantInterval: 4 * usual},
		"four times is the limit":       {results: []error{errDown, errDown, errDown, errDown}, wantInterval: 4 * usual},
		"a success resets the interval": {results: []error{errDown, errDown, errDown, nil}, wantInterval: usual},
		"a success resets the count":    {results: []error{errDown, errDown, nil, errDown}, wantInterval: usual},
		"an hour after a refused login": {results: []error{errDown, refusedLogin}, wantInterval: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				results := make(chan error) // A send blocks until the engine calls the Follower.
				f := new(fakeBackend)
				e := f.engine(t, func(cfg *Config) {
					cfg.Follower = followFunc(func(context.Context) (moved bool, err error) { return false, <-results })
				})
				h := acquire(t, f.lock(e, "x"))
				for _, result := range c.results {
					results <- result
				}

				start := time.Now()
				results <- nil               // the next check
				jitter := c.wantInterval / 4 // The engine adds up to a quarter at random.
				if took := time.Since(start); took < c.wantInterval || took > c.wantInterval+jitter {
					t.Errorf("the next check came after %v, want %v and up to %v of jitter", took, c.wantInterval, jitter)
				}
				wantSame(t, "the error of the hold", h.Err(), nil)
			})
		})
	}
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

		// A check is due about 20 s after the provider has opened, or after the last check. So the first acquire starts
		// none, and each later one, after an idle hour, starts one.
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
		firstCheckBy = 20 * time.Second * 5 / 4 // The engine calls the Follower after 20 s, plus up to a quarter.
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
			if moved && took > firstCheckBy {
				t.Errorf("after a move, the hold was lost after %v, want at most %v", took, firstCheckBy)
			}
			if !moved && took <= firstCheckBy {
				t.Errorf("without a move, the hold was lost after %v, want more than %v", took, firstCheckBy)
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

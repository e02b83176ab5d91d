package record

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/errclass"
	"github.com/distlock/distlock-go/core/option"
)

// sweepKey is the key of a record whose version is the time of the last sweep. No object has this key.
const sweepKey = ".sweep"

const (
	// sweepGrace is how long Close lets a sweep continue. Some stores have only short-lived processes.
	sweepGrace = 2 * time.Second

	// sweepTimeout bounds one call of the store in a sweep or a metered listing, which may look at every record.
	sweepTimeout = time.Minute
)

// A sweeper deletes the unused records of a provider.
type sweeper struct {
	p    *backend
	next atomic.Pointer[time.Time] // when this process next checks whether a sweep is due
}

// maybeSweep sweeps in the background if a sweep may be due, so that unused records do not stay
// forever. All processes share one sweep for each quarter of the retention. The caller must be a running Release.
func (sw *sweeper) maybeSweep() {
	if _, ok := sw.p.store.(Sweeper); !ok {
		return
	}
	due := sw.next.Load()
	isFirstCall := due == nil
	if !isFirstCall && !time.Now().After(*due) {
		return
	}
	next := time.Now().Add(sw.p.opts.Retention / 4)
	if !sw.next.CompareAndSwap(due, &next) { // Another goroutine was quicker.
		return
	}
	// Finding out whether a sweep is due costs a read. So that not every short-lived process pays for one, only
	// one in 16 checks at its first release.
	if isFirstCall && rand.N(16) != 0 {
		return
	}
	// GiveBack runs work in the background, and Close waits for it. Its context is not used, because a large table
	// may take longer than a release may.
	sw.p.engine.GiveBack(func(context.Context) error {
		sw.sweepIfDue()
		return nil
	})
}

// sweepIfDue sweeps and then notes the time, unless another process has done so recently. If Close ends a
// sweep that was deleting records, the sweep stays due, and another process continues it. After any other
// failure the next regular sweep does the work.
func (sw *sweeper) sweepIfDue() {
	ctx, cancel := sw.afterClose(sweepGrace)
	defer cancel()
	marker, err := sw.p.read(ctx, sweepKey)
	if err != nil {
		return
	}
	// The marker record is written after each sweep, and a version is roughly the time of its write.
	lastSweep := time.UnixMicro(int64(marker.Version))
	if marker.Now.Sub(lastSweep) <= sw.p.opts.Retention/4 {
		return
	}
	deleted, err := sw.sweep(ctx, marker.Now, sw.p.opts.Retention)
	if endedByClose := err != nil && ctx.Err() != nil; endedByClose && deleted > 0 {
		return
	}
	sw.markSwept()
}

// markSwept writes the record of sweepKey, whose version thereby becomes the current time.
func (sw *sweeper) markSwept() {
	ctx, cancel := sw.afterClose(sweepGrace / 2)
	defer cancel()
	touch := change{key: sweepKey, priority: priorityRelease, apply: func(*state, clockBounds) bool { return true }}
	_ = sw.p.queues.execute(ctx, &touch, nil) // After a failure, another process merely sweeps again.
}

// afterClose returns a context that ends d after Close has begun, or d from now if that is later.
func (sw *sweeper) afterClose(d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	stop := context.AfterFunc(sw.p.engine.Context(), func() {
		_ = driver.Sleep(ctx, d)
		cancel()
	})
	return ctx, func() { stop(); cancel() }
}

// collect implements [Provider.GC].
func (sw *sweeper) collect(ctx context.Context, olderThan time.Duration) (removed int, err error) {
	if olderThan < 0 {
		err = errclass.Invalid("the age is %v; it must not be negative", olderThan)
	} else {
		removed, err = sw.sweepNow(ctx, max(olderThan, option.Retention(nil).Min, sw.p.opts.Lease))
	}
	return removed, driver.OpError("gc", "", err)
}

// sweepNow deletes the records that nobody has used for the retention, and returns their number.
func (sw *sweeper) sweepNow(ctx context.Context, retention time.Duration) (int, error) {
	if err := sw.p.engine.Usable(ctx); err != nil {
		return 0, err
	}
	if _, ok := sw.p.store.(Sweeper); !ok {
		return 0, unavailable(errors.ErrUnsupported)
	}
	total := 0
	err := sw.p.metering.retry(ctx, func() error {
		r, err := sw.p.read(ctx, sweepKey) // for the store's time
		if err != nil {
			return err
		}
		deleted, err := sw.sweep(ctx, r.Now, retention)
		total += deleted
		return err
	})
	return total, err
}

// sweep deletes the records that were last used more than retention before now, which is the store's time.
// It begins with the empty ones, so that a sweep makes progress even if it has no time for a scan.
func (sw *sweeper) sweep(ctx context.Context, now time.Time, retention time.Duration) (int, error) {
	store := sw.p.store.(Sweeper)
	// The version of a record is about the time of its last use, in microseconds.
	below := uint64(max(now.Add(-retention).Add(-sw.p.clock.skew).UnixMicro(), 0))
	return longRequest(ctx, &sw.p.requests, func(ctx context.Context) (int, error) {
		deleted, err := deleteEmpty(ctx, store, below)
		scanner, ok := store.(Scanner)
		if !ok || err != nil {
			return deleted, err
		}
		if emptied, err := sw.emptyAbandoned(ctx, scanner, below); !emptied || err != nil {
			return deleted, err
		}
		more, err := deleteEmpty(ctx, store, below)
		return deleted + more, err
	})
}

// deleteEmpty calls the store's Sweep, and again after each timeout for as long as that deletes records.
func deleteEmpty(ctx context.Context, store Sweeper, below uint64) (total int, err error) {
	for {
		limited, cancel := context.WithTimeout(ctx, sweepTimeout)
		n, err := store.Sweep(limited, below)
		timedOut := limited.Err() != nil && ctx.Err() == nil
		cancel()
		total += n
		if err == nil || !timedOut || n == 0 {
			return total, err
		}
	}
}

// emptyAbandoned removes the value of each record whose holders and waiters all expired before the time below, so
// that the store's Sweep deletes it. It reports whether it has found any.
func (sw *sweeper) emptyAbandoned(ctx context.Context, store Scanner, below uint64) (found bool, _ error) {
	after := ""
	for {
		pageCtx, cancel := context.WithTimeout(ctx, sweepTimeout)
		page, err := store.Scan(pageCtx, after, below)
		swaps, lastKey := sw.emptyingSwaps(page, below)
		if err == nil && len(swaps) > 0 {
			found = true
			err = swapEach(pageCtx, store, swaps)
		}
		cancel()
		if err != nil || len(page) == 0 {
			return found, err
		}
		after = lastKey
	}
}

// emptyingSwaps returns the swaps that empty the abandoned records of a page, and the page's last key.
//
// Such a swap fails if anybody has used the record since it was read. The next version is only one more, so the
// record still counts as old. If the process dies before the record is deleted, the next sweep deletes it.
func (sw *sweeper) emptyingSwaps(page map[string]Record, below uint64) (swaps []Exchange, lastKey string) {
	for _, key := range slices.Sorted(maps.Keys(page)) {
		lastKey = key
		old := page[key]
		if s, err := sw.p.loadState(key, old); err == nil && s.abandoned(int64(below)) {
			swaps = append(swaps, Exchange{Key: key, Old: old, Next: Record{Version: old.Version + 1}})
		}
	}
	return swaps, lastKey
}

// swapEach tries the swaps, in as few requests as the store allows.
func swapEach(ctx context.Context, store Store, swaps []Exchange) error {
	if b, ok := store.(Batcher); ok {
		_, _, err := b.SwapAll(ctx, swaps)
		return err
	}
	for _, x := range swaps {
		if _, _, err := store.Swap(ctx, x.Key, x.Old, x.Next); err != nil {
			return err
		}
	}
	return nil
}

package record

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// These tests call single rules, whose effect on a whole workload is too small to fail a test every time.

// A singleRecord is a store for one key. It has no other methods of a Batcher than those below.
type singleRecord struct {
	Batcher
	stored  atomic.Pointer[Record]
	delay   time.Duration // of each read
	batches int           // calls of ReadAll
}

func (s *singleRecord) Read(ctx context.Context, _ string) (Record, error) {
	err := driver.Sleep(ctx, s.delay)
	r := *s.stored.Load()
	r.Now = time.Now()
	return r, err
}

func (s *singleRecord) Swap(_ context.Context, _ string, old, next Record) (Record, bool, error) {
	r := s.stored.Load()
	return Record{Now: time.Now()}, r.Version == old.Version && s.stored.CompareAndSwap(r, &next), nil
}

func (s *singleRecord) ReadAll(ctx context.Context, keys []string) ([]Record, error) {
	s.batches++
	r, err := s.Read(ctx, keys[0])
	return []Record{r}, err
}

// withClaimer runs a test in virtual time, with the claimer of a lock.
func withClaimer(t *testing.T, test func(*testing.T, *claimer, *singleRecord)) {
	synctest.Test(t, func(t *testing.T) {
		store := new(singleRecord)
		store.stored.Store(new(Record))
		p, err := New(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		test(t, newClaimer(p.backend, core.KindLock, "a", exclusive), store)
	})
}

// addEntry takes the lock, or joins its queue.
func addEntry(t *testing.T, c *claimer) {
	if _, _, err := c.newHold(t.Context()).acquire(t.Context(), acquireOptions{mayWait: true}); err != nil && !errors.Is(err, core.ErrNotAcquired) {
		t.Error(err)
	}
}

func idleWriter(c *claimer, batch ...*change) *batchWriter {
	w := &batchWriter{p: c.p, batch: batch, state: new(state)}
	w.queue = &changeQueue{key: c.key, writer: w}
	return w
}

func TestAWriterIsStuckOnlyIfItsCurrentAttemptIsOld(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		w := idleWriter(c, new(change))
		c.p.queues.byKey[c.key] = w.queue
		w.prepareBatch()
		c.p.queues.replaceStuckWriter(t.Context(), &change{key: c.key})
		if w.queue.writer != w {
			t.Error("a writer that has just begun an attempt was replaced")
		}
	})
}

func TestASuccessfulSwapSettlesEarlierOnes(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		w := idleWriter(c, new(change))
		w.endSwap(false, errors.New("no reply"))
		for _, done := range []bool{false, true} {
			w.endSwap(done, nil)
			if pending := w.batch[0].pending; pending.exists == done {
				t.Errorf("after a swap with the result %v: %+v", done, pending)
			}
		}
	})
}

func TestOnlyAnAcquireInAHurryBacksOffBriefly(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		for hurryIn, brief := range map[time.Duration]bool{-time.Second: true, time.Second: false} {
			var longest time.Duration
			for range 100 {
				w := idleWriter(c, &change{priority: priorityAcquire, hurryAt: time.Now().Add(hurryIn)})
				w.conflicts = 4
				longest = max(longest, w.afterConflict())
			}
			if (longest <= hurriedBackoff) != brief {
				t.Errorf("with %v to spare, the longest backoff is %v", hurryIn, longest)
			}
		}
	})
}

func TestAWaitPausesForALateHolderLongerThanATry(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, store *singleRecord) {
		store.delay = time.Millisecond
		for mayWait, want := range map[bool]time.Duration{false: c.lease / 3, true: time.Hour} {
			store.stored.Store(new(Record))
			c := newClaimer(c.p, core.KindLock, fmt.Sprint(mayWait), exclusive)
			go c.newHold(t.Context()).acquire(t.Context(), acquireOptions{mayWait: mayWait})
			synctest.Wait() // The change now waits for its read.
			c.p.queues.mu.Lock()
			w := idleWriter(c, c.p.queues.byKey[c.key].writer.batch...)
			w.state.pausedForRenewal = true
			if got := w.affordable(time.Hour); got != want {
				t.Errorf("mayWait %v: the pause is %v, want %v", mayWait, got, want)
			}
			c.p.queues.mu.Unlock()
			time.Sleep(time.Minute)
		}
	})
}

// Without a short queue, the waiters in the record store the timers.
func TestAnAttemptWithoutAnEntryStoresTimersOnlyForAShortQueue(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		now := clockBounds{earliest: 1, latest: 1, local: time.Now(), inexact: true}
		for _, short := range []bool{true, false} {
			c.p.metering.shortQueue = short
			late := entry{id: 1, token: 1, limit: exclusive, lease: c.lease.Microseconds(), expires: 2}
			late.deadline = time.Now().Add(time.Second)
			step := acquireStep{h: c.newHold(t.Context()), savesTimers: true}
			if writes := step.apply(&state{entries: []entry{late}}, now); writes != short {
				t.Errorf("short queue %v: writes %v", short, writes)
			}
		}
	})
}

func TestThePauseForOverflowWaitersLeavesTimeForTheWait(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		addEntry(t, c)
		addEntry(t, c)
		start := time.Now()
		c.p.cache.updateTraffic(c.key, func(tr *traffic) { tr.releasedToOverflow = start })
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Millisecond)
		defer cancel()
		c.pauseForOverflow(ctx)
		if took := time.Since(start); took != 10*time.Millisecond {
			t.Errorf("the pause took %v", took)
		}
	})
}

func TestRenewalsDoNotReadCachedRecords(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, store *singleRecord) {
		addEntry(t, c)
		loaded := (&renewCall{p: c.p}).loadAll(t.Context(), store, map[string]*batchWriter{c.key: idleWriter(c)})
		if len(loaded) != 1 || store.batches != 0 {
			t.Errorf("%d records after %d reads", len(loaded), store.batches)
		}
	})
}

func TestAPollTakesALimitedNumberOfDuePollsAlong(t *testing.T) {
	for dueIn, want := range map[time.Duration]int{0: maxPolls, time.Hour: 1} {
		first := &plannedPoll{key: "first"}
		polls := pollSet{planned: map[*plannedPoll]bool{first: true}}
		for i := range 2 * maxPolls {
			polls.planned[&plannedPoll{key: strconv.Itoa(i), from: time.Now().Add(dueIn)}] = true
		}
		if got := len(polls.take(first)); got != want {
			t.Errorf("of polls that are due in %v, %d were taken", dueIn, got)
		}
	}
}

func TestCloseStopsTheTimersOfIdleWatches(t *testing.T) {
	idle := &watch{key: "a", cancel: func() {}, linger: time.NewTimer(time.Hour)}
	(&watchSet{byKey: map[string]*watch{"a": idle}}).close()
	if idle.linger.Stop() {
		t.Error("the timer was still running")
	}
}

func TestATimeoutOfTheStoreSaysWhatToCheck(t *testing.T) {
	if e := core.Explain(unavailable(context.DeadlineExceeded)); e.Class != core.Unreachable || !strings.Contains(e.Fix, "firewall") {
		t.Errorf("the class is %q, and the fix %q", e.Class, e.Fix)
	}
}

func TestClockSampleCountsUpToItsMaximumAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c storeClock
		c.addSample(time.Now(), time.Now(), time.Now())
		time.Sleep(time.Second)
		for maxAge, want := range map[time.Duration]bool{time.Second: true, time.Second - 1: false} {
			if _, ok := c.bounds(maxAge); ok != want {
				t.Errorf("with a maximum of %v: got %v", maxAge, ok)
			}
		}
	})
}

func TestLongRequestLeavesNoContextBehind(t *testing.T) {
	g := requestGroup{ctx: t.Context()}
	ctxErr, _ := longRequest(t.Context(), &g, func(ctx context.Context) (func() error, error) { return ctx.Err, nil })
	if ctxErr() == nil {
		t.Error("the context of the work has not ended, so the caller's context still refers to it")
	}
}

package record

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
)

// These tests call the single rules of a waiter, as those in rules_test.go do.

// queueOf returns a state with holders, which were granted at the time 0, and waiters. The ids count from 1.
func queueOf(holders, waiters int) *state {
	s := new(state)
	for i := range holders + waiters {
		e := entry{id: uint64(i + 1), lease: (15 * time.Second).Microseconds(), expires: time.Hour.Microseconds()}
		if i < holders {
			e.token = e.id
		}
		s.entries = append(s.entries, e)
	}
	return s
}

func clockAt(d time.Duration) clockBounds {
	return clockBounds{earliest: d.Microseconds(), latest: d.Microseconds(), local: time.Now(), stableFor: 1 << 62}
}

// checkPause allows for a jitter of an eighth.
func checkPause(t *testing.T, what string, got, want time.Duration) {
	t.Helper()
	if got > want || got < want-want/8 {
		t.Errorf("%s: the pause is %v, want %v", what, got, want)
	}
}

func TestPollIntervals(t *testing.T) {
	const ms = time.Millisecond
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		c.p.clock.quickest = ms
		for what, x := range map[string]struct {
			held              time.Duration
			ahead, quickReads int
			inexact           bool
			want              time.Duration
		}{
			"a new hold":                     {ahead: 3, want: 6 * ms},
			"by an inexact clock":            {ahead: 3, inexact: true, want: 2 * ms},
			"a grant slightly in the future": {held: -50 * ms, ahead: 3, want: 2 * ms},
			"the clock was set back":         {held: -51 * ms, want: 50 * ms},
			"the first behind a young hold":  {held: 9 * ms, want: 0},
			"after its quick reads":          {held: 9 * ms, quickReads: maxQuickReads, want: 9 * ms / 2},
			"behind an older hold":           {held: 10 * ms, want: 5 * ms},
		} {
			h := &hold{c: c, quickReads: x.quickReads, waitDeadline: waitDeadline{since: time.Now()}}
			now := clockAt(x.held)
			now.inexact = x.inexact
			checkPause(t, what, h.pollInterval(queueOf(1, 4), now, x.ahead), x.want)
		}
	})
}

func TestAWaiterWakesWhenALeaseEnds(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		h := &hold{c: c}
		s := queueOf(1, 1)
		checkPause(t, "a second is left", h.untilExpiry(s, clockAt(time.Hour-time.Second)), 1002*time.Millisecond)
		checkPause(t, "an expired lease that must stay", h.untilExpiry(s, clockAt(time.Hour)), c.lease)

		h.waitDeadline = waitDeadline{since: time.Now(), until: time.Now().Add(6 * time.Second)}
		s.entries[0].deadline = time.Now().Add(c.lease)
		checkPause(t, "a short wait by an exact clock", h.untilExpiry(s, clockAt(0)), c.lease)

		s.entries[0].deadline = time.Now().Add(time.Second)
		checkPause(t, "an overflow waiter with a watch", h.overflowPause(s, clockAt(0), true), time.Second)
		checkPause(t, "one that polls", h.overflowPause(s, clockAt(time.Second), false), time.Second/4)
	})
}

func TestOnlyAQueuedWaiterWakesToLeaveAShortQueue(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		c.p.metering.shortQueue = true
		for hasEntry, want := range map[bool]time.Duration{true: time.Millisecond, false: time.Second} {
			h := &hold{c: c, id: 2, hasEntry: hasEntry, waitDeadline: waitDeadline{until: time.Now().Add(1001 * time.Millisecond)}}
			checkPause(t, "just before it must leave", h.shortQueuePause(queueOf(1, 1), clockAt(time.Minute)), want)
		}
	})
}

func TestWaiterBackoffFollowsThePlaceInTheQueue(t *testing.T) {
	const turn = longestTurn
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		backoff := func(h *hold, holders int) time.Duration {
			h.c = c
			h.progress.since = time.Now().Add(-8 * turn)
			return h.waiterBackoff(queueOf(holders, 24), clockAt(0))
		}
		checkPause(t, "the second waiter", backoff(&hold{id: 3}, 1), 0)
		checkPause(t, "the third waiter", backoff(&hold{id: 4}, 1), turn)
		checkPause(t, "the first waiter for one of 32 permits", backoff(&hold{id: 33}, 32), 2*turn)
		checkPause(t, "an overflow waiter", backoff(&hold{overflows: true}, 1), 12*turn)
		checkPause(t, "a waiter whose renewal is due", backoff(&hold{id: 20, hasEntry: true}, 1), time.Millisecond)
	})
}

// A scripted store is a SharedPool that counts its reads, and fails as its fields say.
type scripted struct {
	*singleRecord
	reads     atomic.Int64
	down      atomic.Bool
	exhausted error
	reserved  error
}

var errDown = errors.New("the store is down")

func (s *scripted) Read(ctx context.Context, key string) (Record, error) {
	if s.reads.Add(1); s.down.Load() {
		return Record{}, errDown
	}
	return s.singleRecord.Read(ctx, key)
}

func (s *scripted) MaxConns() int    { return 0 }
func (s *scripted) Reserve() error   { return s.reserved }
func (s *scripted) Unreserve()       {}
func (s *scripted) Exhausted() error { return s.exhausted }

type silentWatcher struct{ *scripted }

func (silentWatcher) Watch(ctx context.Context, _ string, _ Record, _ func(Record)) error {
	<-ctx.Done()
	return nil
}

// withHeldLock runs a test on a lock that another process has held for a minute, and will hold for an hour.
func withHeldLock(t *testing.T, test func(*testing.T, *claimer, *scripted)) {
	withClaimer(t, func(t *testing.T, c *claimer, store *singleRecord) {
		s := &scripted{singleRecord: store}
		c.p.store = s
		now := time.Now()
		held := state{entries: []entry{{id: 1, token: 1, since: now.Add(-time.Minute).UnixMicro(), expires: now.Add(time.Hour).UnixMicro(), lease: time.Hour.Microseconds()}}}
		store.stored.Store(new(held.encode(2)))
		test(t, c, s)
	})
}

// waitFor waits until it is cancelled after d, and returns the reasons that were reported.
func waitFor(t *testing.T, c *claimer, d time.Duration) (reasons []error, err error) {
	ctx, cancel := context.WithCancel(t.Context())
	defer time.AfterFunc(d, cancel).Stop()
	_, err = c.Wait(ctx, func(reason error) { reasons = append(reasons, reason) })
	return reasons, err
}

func TestPlacesInTheRecord(t *testing.T) {
	withHeldLock(t, func(t *testing.T, c *claimer, store *scripted) {
		c.p.store = silentWatcher{store}
		s := queueOf(1, 200)
		if idle := c.places(s, clockAt(c.lease/2)); idle != placesIfIdle {
			t.Errorf("an idle queue has %d places", idle)
		}
		c.kind = core.KindRWLock
		if writers := c.places(s, clockAt(0)); writers < 200 {
			t.Errorf("writers have %d places", writers)
		}
	})
}

func TestAnEndedWaitLeavesNothingInTheProvider(t *testing.T) {
	withHeldLock(t, func(t *testing.T, c *claimer, _ *scripted) {
		if _, err := waitFor(t, c, 100*time.Millisecond); !errors.Is(err, context.Canceled) {
			t.Errorf("the wait ends with %v", err)
		}
		for id := range c.p.waiters.wakeups.Range {
			t.Errorf("the waiter %d is still known", id)
		}
		if len(c.p.polls.planned) > 0 {
			t.Error("a poll is still planned")
		}
	})
}

func TestAWaiterDoesNotPollOnceItsWatchIsOpen(t *testing.T) {
	withHeldLock(t, func(t *testing.T, c *claimer, store *scripted) {
		c.p.store = silentWatcher{store}
		if _, _ = waitFor(t, c, 2*time.Second); store.reads.Load() != 1 {
			t.Errorf("%d reads", store.reads.Load())
		}
	})
}

// A waiter that leaves its watch polls, and so must look again before its deadline.
func TestAWaiterThatBacksOffPlansAPoll(t *testing.T) {
	withHeldLock(t, func(t *testing.T, c *claimer, store *scripted) {
		c.p.store = silentWatcher{store}
		go waitFor(t, c, time.Second)
		time.Sleep(100 * time.Millisecond)
		c.p.clock.mu.Lock()
		c.p.clock.quickest = 5 * time.Millisecond
		c.p.clock.mu.Unlock()
		s, _ := decode(*store.stored.Load())
		s.entries[0].since = time.Now().UnixMicro()
		ahead := s.entries[1]
		for ahead.id = range uint64(30) {
			s.entries = slices.Insert(s.entries, 1, ahead)
		}
		store.stored.Store(new(s.encode(s.version + 1)))
		c.p.watches.deliver(c.key, *store.stored.Load())
		synctest.Wait()
		c.p.polls.mu.Lock()
		if n := len(c.p.polls.planned); n != 1 {
			t.Errorf("%d polls are planned", n)
		}
		c.p.polls.mu.Unlock()
		time.Sleep(time.Second)
	})
}

func TestAWaiterBacksOffAnewInEachOutage(t *testing.T) {
	withHeldLock(t, func(t *testing.T, c *claimer, store *scripted) {
		c.p.opts.Poll = time.Millisecond
		go waitFor(t, c, 8*time.Second)
		for range 2 {
			time.Sleep(1500 * time.Millisecond)
			store.down.Store(true)
			store.reads.Store(0)
			time.Sleep(400 * time.Millisecond)
			early := store.reads.Swap(0)
			time.Sleep(2 * time.Second)
			if late := store.reads.Load(); early <= maxFailures || late > 7*maxFailures {
				t.Errorf("%d reads in the first 400 ms, and %d in the next 2 s", early, late)
			}
			store.down.Store(false)
		}
		time.Sleep(time.Minute)
	})
}

func TestAWaiterReportsAnExhaustedPoolAndThenTheHolderAgain(t *testing.T) {
	withHeldLock(t, func(t *testing.T, c *claimer, store *scripted) {
		store.exhausted = errDown
		store.delay = 1100 * time.Millisecond
		reasons, _ := waitFor(t, c, 3*time.Second)
		if len(reasons) != 4 || !errors.Is(reasons[2], errDown) || !errors.Is(reasons[3], core.ErrNotAcquired) {
			t.Errorf("the reasons are %v", reasons)
		}
	})
}

func TestAPoolWithoutASpareConnectionIsReportedOnce(t *testing.T) {
	var events []error
	store := new(scripted)
	p, err := New(store, &Options{Observer: core.ObserverFunc(func(_ context.Context, ev core.Event) { events = append(events, ev.Err) })})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for _, store.reserved = range []error{nil, errDown, errDown} {
		newClaimer(p.backend, core.KindLock, "a", exclusive).newHold(t.Context())
	}
	if len(events) != 1 || !errors.Is(events[0], errDown) {
		t.Errorf("the events have the errors %v", events)
	}
}

type justStarted struct{ Store }

func (justStarted) Forgets() bool                                 { return true }
func (justStarted) Uptime(context.Context) (time.Duration, error) { return 0, nil }

func TestAWaitGivesBackAGrantOfAStoreThatHasJustStarted(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, store *singleRecord) {
		c.p.restartGrace.store = justStarted{store}
		_, err := waitFor(t, c, time.Minute)
		if synctest.Wait(); !errors.Is(err, errRestarted) || len(store.stored.Load().Value) > 0 {
			t.Errorf("%v; the record is %+v", err, store.stored.Load())
		}
	})
}

func TestAnOverflowWaiterSleepsOnlyBehindAQueue(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		for i, waiters := range []int{placesIfIdle, 0} {
			c.p.cache.putEvent(c.key, queueOf(1, waiters).encode(uint64(i+2)))
			began := time.Now()
			(&waiter{hold: &hold{c: c, overflows: true}, reread: make(chan struct{})}).sleepWhileHeld(t.Context(), time.Minute)
			if slept := time.Since(began); (slept == time.Minute) != (waiters > 0) || len(c.p.waiters.overflow) > 0 {
				t.Errorf("behind %d waiters it has slept for %v, and left %v", waiters, slept, c.p.waiters.overflow)
			}
		}
	})
}

func TestAWakeUpGoesBeforeAPauseOfZero(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		woken := make(chan struct{})
		close(woken)
		for range 50 {
			if (&waiter{hold: &hold{c: c}, wakeup: woken, reread: woken}).sleepWhileHeld(t.Context(), 0) == 0 {
				t.Fatal("the waiter would read a record that is cached")
			}
		}
	})
}

func TestARefusedStepKeepsItsArrivalAndItsTimeToSaveTimers(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		h := &hold{c: c}
		_ = (&acquireStep{h: h, arrived: 7, savesTimers: true, refusal: core.ErrNotAcquired}).finish(t.Context(), nil)
		if h.place.arrived != 7 || !h.saveTimersAt.IsZero() {
			t.Errorf("it has arrived at %d, and saves its timers at %v", h.place.arrived, h.saveTimersAt)
		}
		expired, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		if err := h.explainTimeout(expired, &change{rateLimited: true}, nil); err != nil {
			t.Errorf("after a holder was seen, the timeout is blamed on: %v", err)
		}
	})
}

func TestAWaiterYieldsToOthersOnlyWithinItsLease(t *testing.T) {
	for _, hasEntry := range []bool{false, true} {
		withClaimer(t, func(t *testing.T, c *claimer, store *singleRecord) {
			store.delay = time.Millisecond
			h := c.newHold(t.Context())
			h.hasEntry = hasEntry
			h.lease.confirmed = time.Now()
			go h.acquire(t.Context(), acquireOptions{mayWait: true})
			synctest.Wait() // The change now waits for its read.
			c.p.queues.mu.Lock()
			w := idleWriter(c, c.p.queues.byKey[c.key].writer.batch...)
			if pause := w.affordable(time.Hour); pause > c.lease {
				t.Errorf("it pauses for %v", pause)
			}
			if backoff := w.batch[0].maxBackoff; hasEntry && backoff > c.lease/30 {
				t.Errorf("with an entry it backs off for %v", backoff)
			} else if !hasEntry && backoff < c.lease/2 {
				t.Errorf("a crowd without entries backs off for only %v", backoff)
			}
			c.p.queues.mu.Unlock()
			time.Sleep(time.Second)
		})
	}
}

// Others may have started a timer for each expiry time that the attempt has stored before.
func TestALeaseNeverRepeatsAnExpiryTime(t *testing.T) {
	for _, lease := range []int64{1, 100} {
		s := new(state)
		own := ownLease{whileWaiting: 1, maxExpires: 100}
		if own.acquire(s, entry{id: 1, lease: lease}, true, clockBounds{inexact: true}); s.entries[0].expires <= 100 {
			t.Errorf("the entry is %+v", s.entries[0])
		}
		if own.maxExpires != s.entries[0].expires {
			t.Errorf("the attempt remembers the expiry time %d", own.maxExpires)
		}
	}
}

func TestAShortWaitIsRemembered(t *testing.T) {
	withHeldLock(t, func(t *testing.T, c *claimer, store *scripted) {
		c.p.cache.put(c.key, *store.stored.Load(), time.Now())
		ctx, cancel := context.WithTimeout(t.Context(), shortTimeout/2)
		defer cancel()
		_, _ = c.Wait(ctx, func(error) {})
		var remembered time.Time
		c.p.cache.updateTraffic(c.key, func(tr *traffic) { remembered = tr.lastShortWait })
		if remembered.IsZero() {
			t.Error("the process may pause its next acquires")
		}
	})
}

func TestAnOverflowWaiterKeepsItsTimeOfArrival(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		for arrived, want := range map[int64]int64{0: 50, 20: 20} {
			s := queueOf(1, 1)
			s.entries[1].since = 50
			step := acquireStep{h: c.newHold(t.Context()), arrived: arrived}
			if step.placeOrOverflow(s, 1, true); s.entries[1].since != want {
				t.Errorf("after an arrival at %d, the entry is %+v", arrived, s.entries[1])
			}
		}
	})
}

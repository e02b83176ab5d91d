package record

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// These tests call the single rules of a batchWriter and of the limiter, as those in rules_test.go do.

// newAcquire returns a change that always writes.
func newAcquire() *change {
	return &change{priority: priorityAcquire, isNewAcquire: true, startsLease: true, apply: func(*state, clockBounds) bool { return true }}
}

// snapshotOf samples the clock, and returns a snapshot with an empty record of that version.
func snapshotOf(c *claimer, version uint64, fresh bool) snapshot {
	c.p.clock.addSample(time.Now(), time.Now(), time.Now())
	snap, _ := freshSnapshot(&c.p.clock, Record{Version: version}, time.Now(), version)
	snap.fresh = fresh
	return snap
}

func TestLimiterAlternatesBetweenAcquiresAndOtherChanges(t *testing.T) {
	l := limiter{inFlight: defaultInFlight}
	first := l.acquire(priorityAcquire)
	third := l.acquire(priorityAcquire)
	second := l.acquire(priorityRelease)
	l.release(true)
	for i, req := range []*slotRequest{first, second, third} {
		select {
		case <-req.granted:
			l.cancel(req) // That frees the slot.
		default:
			t.Fatalf("request %d has no slot", i)
		}
	}
}

func TestElasticLimitChangesStepByStep(t *testing.T) {
	now := time.Now()
	e := elasticLimit{least: func() int { return 3 }}
	const grows = growAfter * toleratedShare / (toleratedShare - 1)
	for i, step := range []struct {
		after  time.Duration
		queued bool
		want   int
	}{
		{0, false, 3}, {grows, true, 4}, {grows / 2, true, 4}, {time.Minute, true, 5},
		{time.Second, false, 5}, {time.Second, false, 4}, {time.Second, false, 4}, {time.Hour, false, 3},
	} {
		now = now.Add(step.after)
		if got := e.update(now, step.queued, 15); got != step.want {
			t.Fatalf("step %d: the limit is %d, want %d", i, got, step.want)
		}
	}
}

type fixedPool struct{ *scripted }

func (fixedPool) UsualConns() int { return 0 }

func TestSomeLoadsNeedNoGrowthOfThePool(t *testing.T) {
	p, err := New(fixedPool{new(scripted)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if n := p.backend.limiter.grant(15); n != 15 {
		t.Errorf("a pool that is not elastic has %d slots", n)
	}
	p.backend.clock.quickest = 50 * time.Millisecond
	if n := p.backend.leastInFlight(4); n != 10 {
		t.Errorf("a distant store has %d slots", n)
	}
	if _ = p.Close(); p.backend.leastInFlight(4) < defaultInFlight {
		t.Error("Close would wait for growth")
	}
}

func TestAReleaseMovesItsWriterToTheOtherQueueOfTheLimiter(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		w := idleWriter(c, newAcquire())
		w.queue.waiting = []*change{{priority: priorityRelease}}
		if err := w.awaitSlot(new(slotRequest)); !errors.Is(err, errRequeue) || w.throttled {
			t.Errorf("%v; still throttled: %v", err, w.throttled)
		}
	})
}

func TestAnIdleWorkerTakesTheNextTask(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		for range 2 {
			c.p.requests.background(func() {})
			synctest.Wait()
		}
		if n := c.p.requests.idle.Load(); n != 1 {
			t.Errorf("%d workers", n)
		}
	})
}

func TestTheNextBatchBeginsWithTheCachedRecordAndARecentTime(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		w := idleWriter(c, &change{apply: readOnly, startsLease: true})
		w.usedVersion = 5
		w.attemptOn(t.Context(), snapshotOf(c, 5, true))
		if _, ok := w.loadCached(); !ok {
			t.Error("a record that was just read is read again")
		}
		w.finishSwap(snapshotOf(c, 5, true), Record{Version: 6}, swapReply{Record{Tag: "new"}, true}, nil)
		if snap, _ := w.loadCached(); snap.Tag != "new" {
			t.Errorf("after a swap the tag is %q", snap.Tag)
		}
		time.Sleep(2 * maxSampleAge)
		if _, ok := w.loadCached(); ok {
			t.Error("a lease would start from an old time, although swaps return none")
		}
	})
}

func TestStaleReadsEndAChange(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		w := idleWriter(c, newAcquire())
		w.staleReads = maxStaleReads - 1
		snap := snapshotOf(c, 5, true)
		snap.maxSeen++
		for _, want := range []error{nil, errStale} {
			if err := w.attemptOn(t.Context(), snap).err; !errors.Is(err, want) {
				t.Errorf("%v, want %v", err, want)
			}
		}
	})
}

// Another program has created the record, perhaps just after a deletion.
func TestTheFirstTokenOfAForeignRecordIsAheadOfTheTime(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		c.p.clock.inexact = true
		c.p.clock.tokenLead = time.Minute
		next, _, _ := idleWriter(c, newAcquire()).applyBatch(snapshotOf(c, 1, true))
		if lead := time.Until(time.UnixMicro(int64(next.Version))); lead < time.Minute {
			t.Errorf("the lead is %v", lead)
		}
	})
}

// A cached record lacks the latest renewals, so only a pause for a late holder needs a read.
func TestAWriterReadsBeforeItPausesForALateHolder(t *testing.T) {
	for _, late := range []bool{false, true} {
		withClaimer(t, func(t *testing.T, c *claimer, single *singleRecord) {
			store := &scripted{singleRecord: single}
			store.down.Store(true)
			c.p.store = store
			snap := snapshotOf(c, 5, false)
			s := queueOf(2, 0)
			s.entries[1].expires = time.Now().Add(c.lease).UnixMicro()
			s.entries[0].expires = s.entries[1].expires
			if late {
				s.entries[0].expires -= (c.lease * 2 / 5).Microseconds()
			}
			snap.Record = s.encode(5)
			c.p.clock.quickest = 2 * slowRoundTrip // The writer pauses after a win.
			c.p.cache.updateTraffic(c.key, func(tr *traffic) {
				*tr = traffic{busyAt: time.Now(), lastSwap: time.Now(), lastConflictStreak: time.Now()}
			})
			w := idleWriter(c, newAcquire())
			if err := w.attemptOn(t.Context(), snap).err; (err != nil) != late || (w.postponedBy == 0) != late {
				t.Errorf("late: %v; the read: %v; the pause: %v", late, err, w.postponedBy)
			}
		})
	}
}

// A refusing store is a FreeSwapper that refuses, and returns found. It is also the primary of a failover.
type refusing struct {
	Store
	found    Record
	failover *driver.Failover
	marker   string
}

func (*refusing) GuessFree() bool { return true }

func (r *refusing) SwapFree(context.Context, string, Record, Record, uint64) (Record, bool, error) {
	return r.found, false, nil
}

func (r *refusing) Address() (driver.Follower, *driver.Failover) { return nil, r.failover }

type onePrimary struct{ *refusing }

func (p onePrimary) Read(context.Context) (driver.Sighting, error) {
	return driver.Sighting{Server: "one", Marker: p.marker, Now: time.Now()}, nil
}

func (p onePrimary) Mark(_ context.Context, _ driver.Sighting, marker string) error {
	p.marker = marker
	return nil
}

func (onePrimary) LeaveOthers(string) {}

func TestOnlyAnUnreadRecordIsTakenForFreeAndOnlyOnce(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, single *singleRecord) {
		store := &refusing{Store: single}
		c.p.store = store
		w := idleWriter(c, newAcquire())
		unknown := snapshotOf(c, 0, false)
		cached := snapshotOf(c, 5, false)
		uncertain := unknown
		uncertain.clock.latest += (10 * time.Millisecond).Microseconds()
		if !w.guessesFree(unknown) || w.guessesFree(cached) || w.guessesFree(uncertain) || w.guessesFree(snapshotOf(c, 0, true)) {
			t.Error("only an unknown record at a well-known time should be guessed")
		}
		c.p.cache.put(c.key, cached.Record, time.Now())
		w.swapFree(t.Context(), store, cached, Record{})
		if _, usable := w.loadCached(); usable || w.guessesFree(unknown) {
			t.Error("no read follows a refusal")
		}

		store.found = Record{Version: 6, Now: time.Now().Add(time.Minute)}
		var seen int64
		w.batch[0].apply = func(_ *state, t clockBounds) bool { seen = t.latest; return false }
		finished := w.swapFree(t.Context(), store, cached, Record{}).finished
		if !finished || w.batch[0].inFlight || seen != store.found.Now.UnixMicro() {
			t.Errorf("a refusal with the record does not count as a read: %+v at %d", w.batch[0], seen)
		}
	})
}

func TestOnlyWhatPrecedesAFailoverIsUnsettled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		single := new(singleRecord)
		single.stored.Store(new(Record))
		store := &refusing{Store: single}
		store.failover, _ = driver.NewFailover(20*time.Second, onePrimary{store})
		p, err := New(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		c := newClaimer(p.backend, core.KindLock, "unknown", exclusive)
		old := snapshotOf(c, 5, true)
		time.Sleep(time.Second)
		h, err := p.NewLock("a").Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer h.Release(t.Context())
		w := idleWriter(c, newAcquire())
		if _, usable := w.loadCached(); !usable {
			t.Error("no guess after the pause")
		}
		w.batch[0].apply = func(_ *state, t clockBounds) bool { return t.unsettled }
		if _, unsettled, _ := w.applyBatch(old); !unsettled {
			t.Error("the time of another server could end a lease")
		}
	})
}

func TestAnUnfinishedAttemptIsAConflictOrAPauseOrAFailure(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		for _, x := range []struct {
			pause     time.Duration
			err       error
			conflicts int
		}{{conflicts: 1}, {pause: time.Second}, {err: errDown}} {
			acquire := newAcquire()
			w := idleWriter(c, acquire)
			w.latePause = time.Second
			w.postponedBy = x.pause
			w.deliver(unfinished(x.err))
			if postponed := acquire.postponed != nil; w.conflicts != x.conflicts || postponed != (x.pause > 0) {
				t.Errorf("%+v: %d conflicts; postponed: %v", x, w.conflicts, postponed)
			}
		}
	})
}

func TestChangesSeeWhatTheWriterKnowsOfTheRecord(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		snap := busyRecordWithLateHolder(c)
		c.p.cache.put(c.key, snap.Record, time.Now())
		w := idleWriter(c, newAcquire())
		if next, _, _ := w.applyBatch(snap); next.Version <= snap.maxSeen {
			t.Errorf("the version goes back to %d", next.Version)
		}
		if !w.state.fresh || !w.state.pausedForRenewal || !w.lookedAt.Equal(snap.currentAt) {
			t.Errorf("after a look at %v, the state is %+v", w.lookedAt, w.state)
		}
	})
}

func TestAWriterThatPausesCachesItsRead(t *testing.T) {
	withClaimer(t, func(t *testing.T, c *claimer, _ *singleRecord) {
		snap := busyRecordWithLateHolder(c)
		c.p.cache.put(c.key, Record{Version: snap.Version - 1}, time.Now())
		w := idleWriter(c, newAcquire())
		if r := w.attemptOn(t.Context(), snap); r.finished || r.err != nil || w.postponedBy == 0 {
			t.Fatalf("finished: %v, with the error %v and a pause of %v", r.finished, r.err, w.postponedBy)
		}
		if cached := c.p.cache.get(c.key); cached.Version != snap.Version {
			t.Errorf("the cache has version %d", cached.Version)
		}
	})
}

// busyRecordWithLateHolder returns a fresh read after which an acquire pauses.
func busyRecordWithLateHolder(c *claimer) snapshot {
	s := queueOf(2, 0)
	s.entries[0].expires = time.Now().Add(c.lease * 3 / 5).UnixMicro() // This holder is late.
	s.entries[1].expires = time.Now().Add(c.lease).UnixMicro()
	snap := snapshotOf(c, 1<<60, true)
	snap.Record = s.encode(5)
	c.p.cache.updateTraffic(c.key, func(tr *traffic) {
		*tr = traffic{busyAt: time.Now(), lastSwap: time.Now(), lastConflictStreak: time.Now()}
	})
	return snap
}

func TestTheClockToleranceFollowsFromTheLeaseOfTheProvider(t *testing.T) {
	p, err := New(new(singleRecord), &Options{Lease: 10 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if p.clock.tolerance != 40*time.Millisecond {
		t.Errorf("the tolerance is %v", p.clock.tolerance)
	}
}

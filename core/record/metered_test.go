package record_test

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

// holdWithin waits for a lock for at most wait, and keeps it for d.
func holdWithin(ctx context.Context, l core.Lock, wait, d time.Duration) error {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	h, err := l.Acquire(waiting)
	if err != nil {
		return err
	}
	time.Sleep(d)
	return h.Release(ctx)
}

func TestSimulatedMeteredHolderOutlastsWaiters(t *testing.T) {
	for name, lockOf := range map[string]func(bucketProcess) core.Lock{
		"lock":      func(p bucketProcess) core.Lock { return p.NewLock("a") },
		"writers":   func(p bucketProcess) core.Lock { return core.Writer(p.NewRWLock("a")) },
		"semaphore": func(p bucketProcess) core.Lock { return p.NewSemaphore("a", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			onEachBucket(t, func(t *testing.T, b *bucket) {
				h := acquire(t, lockOf(b.start(t)))
				var waiters sync.WaitGroup
				for range 20 {
					l := lockOf(b.start(t))
					waiters.Go(func() {
						if err := holdWithin(t.Context(), l, 6*time.Minute, 200*ms); err != nil {
							t.Error(err)
						}
					})
				}
				time.Sleep(2 * time.Minute)
				began := time.Now()
				if err := h.Release(t.Context()); err != nil {
					t.Error(err)
				}
				waiters.Wait()
				t.Logf("20 turns took %v", time.Since(began))
			})
		})
	}
}

func TestSimulatedMeteredRenewalsComeBeforeBusyPermits(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		h := acquire(t, b.start(t).NewSemaphore("a", 4))
		end := time.Now().Add(2 * time.Minute)
		var others sync.WaitGroup
		for range 20 {
			l := b.start(t).NewSemaphore("a", 4)
			others.Go(func() {
				for time.Now().Before(end) {
					_ = holdWithin(t.Context(), l, 10*time.Second, time.Second) // They want more writes than there are.
				}
			})
		}
		others.Wait()
		release(t, h)
	})
}

// Of the tries and waits that want more writes than there are, some fail. The holds that they get end in time.
func TestMeteredReleasesComeBeforeNewAcquires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(time.Second)
		h := acquire(t, b.start(t).NewSemaphore("a", 4))
		end := time.Now().Add(2 * time.Minute)
		var others sync.WaitGroup
		var holds, throttled atomic.Int64
		for i := range 20 {
			wait := time.Duration(i%2) * time.Minute
			l := core.Within(b.start(t).NewSemaphore("a", 4), wait)
			others.Go(func() {
				for time.Now().Before(end) {
					if brief, err := l.Acquire(t.Context()); err == nil {
						holds.Add(1)
						began := time.Now()
						if err := brief.Release(t.Context()); err != nil || time.Since(began) > 5*time.Second {
							t.Errorf("a release took %v: %v", time.Since(began), err)
						}
					} else if errors.Is(err, record.ErrThrottled) && errors.Is(err, core.ErrUnavailable) {
						throttled.Add(1)
					}
				}
			})
		}
		others.Wait()
		release(t, h)
		if holds.Load() < 30 || throttled.Load() == 0 {
			t.Errorf("%d holds, and %d errors that name the limit; want at least 30 and 1", holds.Load(), throttled.Load())
		}
	})
}

func TestMeteredHoldersReleaseTogether(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		end := time.Now().Add(time.Minute)
		var holders sync.WaitGroup
		for range 6 {
			h := acquire(t, b.start(t).NewSemaphore("a", 6))
			holders.Go(func() {
				time.Sleep(time.Until(end))
				if err := h.Release(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		holders.Wait()
	})
}

func TestMeteredTimeoutNamesTheWriteLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(time.Second)
		defer release(t, acquire(t, b.start(t).NewSemaphore("a", 2)))
		if err := holdWithin(t.Context(), b.start(t).NewSemaphore("a", 2), 900*ms, 0); !errors.Is(err, record.ErrThrottled) {
			t.Errorf("got %v", err)
		}
	})
}

func TestMeteredQuickReleases(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		for range 10 {
			h := acquire(t, b.start(t).NewLock("a"))
			began := time.Now()
			release(t, h)
			if took := time.Since(began); took > b.interval+300*ms {
				t.Errorf("a release took %v", took)
			}
		}
	})
}

func TestMeteredTryAfterFrozenWaiters(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		for _, wait := range []time.Duration{time.Second, 3 * time.Second, 10 * time.Second, time.Minute} {
			h := acquire(t, b.start(t).NewLock("a"))
			var waiters sync.WaitGroup
			for range 3 {
				p := b.start(t)
				waiters.Go(func() {
					if err := holdWithin(t.Context(), p.NewLock("a"), wait, 0); !errors.Is(err, core.ErrNotAcquired) {
						t.Errorf("a wait of %v: %v", wait, err)
					}
					p.frozen.Store(true)
				})
			}
			waiters.Wait()
			release(t, h)
			began := time.Now()
			h, err := b.start(t).NewLock("a").TryAcquire(t.Context())
			took := time.Since(began)
			if t.Logf("after waits of %v, a try took %v", wait, took); err != nil || took >= 2*time.Second {
				t.Fatalf("want a hold within 2 s; error: %v", err)
			}
			release(t, h)
		}
	})
}

// Waits that are shorter than a lease get their turn beside a process that acquires again at once.
func TestMeteredShortWaitsDoNotStarve(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		ctx, stop := context.WithCancel(t.Context())
		var greedy sync.WaitGroup
		defer greedy.Wait()
		defer stop()
		l := b.start(t).NewLock("a")
		greedy.Go(func() {
			for ctx.Err() == nil {
				_ = holdWithin(ctx, l, time.Minute, 2*time.Second)
			}
		})
		for range 10 {
			time.Sleep(5 * time.Second)
			if err := holdWithin(ctx, b.start(t).NewLock("a"), 4*time.Second+6*b.interval, 0); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestMeteredWaitersKeepTheirOrderOverLongHolds(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		served := make(chan int)
		const n = 6
		for i := range n {
			l := b.start(t).NewLock("a")
			go func() {
				time.Sleep(time.Duration(i) * 3 * time.Second)
				if err := holdWithin(t.Context(), l, time.Hour, 20*time.Second); err != nil {
					t.Error(err)
				}
				served <- i
			}()
		}
		for want := range n {
			if got := <-served; got != want {
				t.Errorf("turn %d went to waiter %d", want, got)
			}
		}
	})
}

func TestMeteredDeadHolder(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		for wait, most := range map[time.Duration]time.Duration{0: 45 * time.Second, 3 * time.Second: 48 * time.Second, time.Hour: 33 * time.Second} {
			dead := b.start(t)
			h := acquire(t, dead.NewLock(wait.String()))
			dead.frozen.Store(true)
			began := time.Now()
			for {
				if next, err := core.Within(b.start(t).NewLock(wait.String()), wait).Acquire(t.Context()); err == nil {
					defer release(t, next)
					break
				} else if time.Since(began) > most {
					t.Fatalf("waits of %v: %v", wait, err)
				}
				time.Sleep(500 * ms)
			}
			took := time.Since(began)
			if t.Logf("waits of %v took %v", wait, took); h.Err() == nil || took > most {
				t.Errorf("want at most %v, and a hold that is lost: %v", most, h.Err())
			}
		}
	})
}

func TestMeteredFirstWriteOfAProcessIsRefused(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		defer runtime.KeepAlive(acquire(t, b.start(t).NewLock("a")))
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if n, err := b.start(t).Break(ctx, core.KindLock, "a"); n != 1 || err != nil {
			t.Errorf("Break returned %d, %v", n, err)
		}
	})
}

func TestMeteredLastingRefusalsAreReported(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		l := b.start(t).NewLock("a")
		b.overloaded.Store(true)
		if _, err := l.TryAcquire(t.Context()); !errors.Is(err, record.ErrThrottled) || !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("TryAcquire: %v", err)
		}
		time.AfterFunc(time.Minute, func() { b.overloaded.Store(false) })
		release(t, acquire(t, l))
	})
}

// The costs in docs/serverless.md follow from these numbers.
func TestSimulatedMeteredCostOfAnHour(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		h := acquire(t, b.start(t).NewLock("a"))
		b.expectRequests(t, "the first lock", 1, 1)
		time.Sleep(time.Hour)
		b.expectRequests(t, "a leader", 0, 400)
		var standbys sync.WaitGroup
		for i, what := range []string{"with a standby", "with two standbys"} {
			l := b.start(t).NewLock("a")
			standbys.Go(func() {
				if err := holdWithin(t.Context(), l, 3*time.Hour, 0); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(time.Hour)
			b.expectRequests(t, what, int64(2400+900*i), 650+int64(300*b.interval.Seconds()))
		}
		release(t, h)
		standbys.Wait()
	})
}

// A slowExaminer has its report only when ready is closed.
type slowExaminer struct {
	*bucketClient
	ready <-chan struct{}
}

func (e slowExaminer) Examine(ctx context.Context) (*core.Report, error) {
	select {
	case <-e.ready:
		return &core.Report{Facts: map[string]string{"examined": "yes"}}, nil
	case <-ctx.Done():
		return nil, errors.Join(ctx.Err(), record.ErrLoggingIn)
	}
}

func TestMeteredCheckWaitsForASlowExamination(t *testing.T) {
	onEachBucket(t, func(t *testing.T, b *bucket) {
		ready := make(chan struct{})
		time.AfterFunc(20*time.Second, func() { close(ready) })
		report, err := open(t, slowExaminer{&bucketClient{bucket: b}, ready}, record.Options{}).Check(t.Context())
		if err != nil || report.Facts["examined"] != "yes" {
			t.Errorf("Check returned %v, %v", report, err)
		}
	})
}

// Such a wait never has an entry, and no other waiter would store the timers.
func TestMeteredShortWaitStoresItsTimersAndReadsLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(0)
		dead := b.start(t)
		h := acquire(t, dead.NewLock("a"))
		defer h.Release(t.Context())
		dead.frozen.Store(true)
		time.Sleep(27 * time.Second)
		b.expectRequests(t, "the holder", 1, 1)
		if err := holdWithin(t.Context(), b.start(t).NewLock("a"), 1900*ms, 0); err == nil {
			t.Fatal("the lock has two holders")
		}
		b.expectRequests(t, "the wait", 12, 4)
		if r, _ := b.records.Read(t.Context(), "la"); len(r.Timers) == 0 {
			t.Error("the next process cannot continue to watch the lease")
		}
	})
}

func TestMeteredWaiterWakesToLeaveTheQueue(t *testing.T) {
	for wait := 2500 * ms; wait < 5*time.Second; wait += 300 * ms {
		synctest.Test(t, func(t *testing.T) {
			b := newBucket(0)
			defer release(t, acquire(t, b.start(t).NewLock("a")))
			time.Sleep(time.Minute) // Waiters poll rarely behind an old hold.
			go holdWithin(t.Context(), b.start(t).NewLock("a"), wait, 0)
			time.Sleep(wait - 850*ms)
			if waiters := waitersOf(t, &b.records); len(waiters) > 0 {
				t.Errorf("a wait of %v is still queued 850 ms before its deadline", wait)
			}
		})
	}
}

func TestMeteredTimeoutBehindAHolderIsNotBlamedOnTheWriteLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(time.Second)
		h := acquire(t, b.start(t).NewLock("a"))
		time.AfterFunc(1500*ms, func() {
			release(t, h)
			b.overloaded.Store(true)
		})
		err := holdWithin(t.Context(), b.start(t).NewLock("a"), 3*time.Second, 0)
		if err == nil || errors.Is(err, record.ErrThrottled) {
			t.Errorf("the wait returned %v", err)
		}
		b.overloaded.Store(false)
	})
}

func TestMeteredOverflowWaiterLeavesTheTimersToTheFirstWaiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBucket(0)
		dead := b.start(t)
		h := acquire(t, dead.NewLock("a"))
		defer h.Release(t.Context())
		dead.frozen.Store(true)
		time.Sleep(15 * time.Second)
		go b.start(t).NewLock("a").Acquire(t.Context())
		time.Sleep(6 * time.Second) // The lease is overdue.
		second := b.start(t)
		second.afterSwap = func(string) error {
			t.Error("the second waiter has written")
			return nil
		}
		cancelledAfter(t, second.NewLock("a"), 8*time.Second)
	})
}

package record_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

func permit(p core.Provider) core.Lock   { return p.NewSemaphore("a", 4) }
func readLock(p core.Provider) core.Lock { return core.Reader(p.NewRWLock("a")) }

// holdBriefly is a process that holds an object for a second.
func holdBriefly(t *testing.T, c *leaseClient, object func(core.Provider) core.Lock) {
	p := open(t, c, record.Options{})
	defer p.Close()
	h := acquire(t, object(p))
	time.Sleep(time.Second)
	release(t, h)
}

// Processes that live for a second, and never have to wait, remove a dead holder and spare a live one,
// whatever their clock shows. Two that run at the same time do not count that time twice.
func TestShortHoldsRemoveTheDead(t *testing.T) {
	for key, object := range map[string]func(core.Provider) core.Lock{"sa": permit, "ra": readLock} {
		for _, ahead := range []time.Duration{0, time.Hour, -time.Hour} {
			synctest.Test(t, func(t *testing.T) {
				s := newLeaseServer()
				dying := &leaseClient{leaseServer: s}
				dead := acquire(t, object(open(t, dying, record.Options{})))
				dying.cut.Store(true)
				for second := 0; ; second++ {
					if r, _ := s.get(key); len(r.Value)+len(r.Timers) == 0 {
						break
					} else if second > 26 {
						t.Fatalf("%s, %v ahead: the dead holder stays", key, ahead)
					}
					go holdBriefly(t, &leaseClient{leaseServer: s, ahead: ahead}, object)
					holdBriefly(t, &leaseClient{leaseServer: s, ahead: ahead}, object)
					time.Sleep(10 * time.Millisecond)
				}
				if dead.Err() == nil {
					t.Errorf("%s, %v ahead: a holder was removed within its lease", key, ahead)
				}

				live := acquire(t, object(open(t, &leaseClient{leaseServer: s}, record.Options{})))
				for range 40 {
					holdBriefly(t, &leaseClient{leaseServer: s, ahead: ahead}, object)
					if r, _ := s.get(key); ahead == 0 && len(r.Timers) > 0 {
						t.Fatalf("%s: a healthy record has timers", key)
					}
				}
				release(t, live)
			})
		}
	}
}

// waitBriefly is a process that waits for the lock "a" for that long, and reports whether it got the lock.
func waitBriefly(t *testing.T, c *leaseClient, d time.Duration) bool {
	p := open(t, c, record.Options{})
	defer p.Close()
	_, err := core.Within(p.NewLock("a"), d).Acquire(t.Context())
	return err == nil
}

// No clock ends another program's lease, but short waits add up to it.
func TestShortWaitsFollowADeadExternalHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		s.writeExternal("other")
		for second := range 11 {
			if got := waitBriefly(t, &leaseClient{leaseServer: s}, time.Second); got != (second == 10) {
				t.Fatalf("after %d s of a lease of 10 s, the wait succeeds: %v", second, got)
			}
		}
	})
}

// An earlier release leaves the timers of a Lease as they are when it renews. They must not shorten the new
// lease, and damaged timers must not either.
func TestOutdatedTimersAreIgnored(t *testing.T) {
	for _, damaged := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newLeaseServer()
			s.writeExternal("other")
			waitBriefly(t, &leaseClient{leaseServer: s}, 9*time.Second)
			if damaged {
				s.update("la", func(r *record.Record) bool { r.Timers = append(r.Timers, 1); return true })
			} else {
				s.writeExternal("other")
			}
			if r, _ := s.get("la"); len(r.Timers) < 10 || waitBriefly(t, &leaseClient{leaseServer: s}, 9*time.Second) {
				t.Errorf("the timers %v are missing, or have ended the lease", r.Timers)
			}
		})
	}
}

// A process that has seen the lock free a moment ago knows that a clock which calls the lease expired is
// wrong. That knowledge does not delay it when the clock is right.
func TestAnEarlierLookExposesAWrongClock(t *testing.T) {
	for _, wait := range []time.Duration{0, time.Second} {
		for ahead, later := range map[time.Duration]time.Duration{time.Hour: time.Second, 0: 47 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				s := newLeaseServer()
				lock := core.Within(open(t, &leaseClient{leaseServer: s, ahead: ahead}, record.Options{}).NewLock("a"), wait)
				release(t, acquire(t, lock))
				dying := &leaseClient{leaseServer: s}
				h := acquire(t, open(t, dying, record.Options{}).NewLock("a"))
				dying.cut.Store(true)
				time.Sleep(later)
				if _, err := lock.Acquire(t.Context()); (err == nil) == (h.Err() == nil) {
					t.Errorf("%v ahead, a wait of %v returned %v, and the holder reports %v", ahead, wait, err, h.Err())
				}
			})
		}
	}
}

// A long wait does not turn to the clock near its deadline, even if an outage has kept it from watching.
func TestALongWaitEndsWithoutTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		h := acquire(t, open(t, &leaseClient{leaseServer: s}, record.Options{}).NewLock("a"))
		c := &leaseClient{leaseServer: s, ahead: time.Hour}
		c.cut.Store(true)
		time.AfterFunc(27*time.Second, func() { c.cut.Store(false) })
		if waitBriefly(t, c, 30*time.Second) {
			t.Error("the lock has two holders")
		}
		release(t, h)
	})
}

// Inspect leaves out a holder that a try would remove, unless somebody is waiting for it.
func TestInspectShowsTheDeadWhileTheyBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		process := func() *record.Provider { return open(t, &leaseClient{leaseServer: s}, record.Options{}) }
		dying := &leaseClient{leaseServer: s}
		dead := acquire(t, readLock(open(t, dying, record.Options{})))
		dying.cut.Store(true)
		<-dead.Done()
		time.Sleep(time.Hour)
		defer release(t, acquire(t, readLock(process())))
		expect := func(holders int) {
			if all, err := process().Inspect(t.Context(), "a"); len(all) != 1 || len(all[0].Holders) != holders {
				t.Errorf("Inspect returned %+v, %v; want %d holders", all, err, holders)
			}
		}
		expect(1)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, func() { expect(2); cancel() })
		if _, err := process().NewRWLock("a").AcquireWrite(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("the writer got %v", err)
		}
	})
}

// A wait of a lease, or a little more, is safe from a wrong clock. The holder is cut off, so no renewal
// shows that it lives.
func TestAWaitOfAWholeLeaseTrustsNoClock(t *testing.T) {
	for _, extra := range []time.Duration{0, 100 * time.Millisecond, time.Second, 2 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const lease = 30 * time.Second
			s := newLeaseServer()
			cutOff := &leaseClient{leaseServer: s}
			h := acquire(t, open(t, cutOff, record.Options{Lease: lease}).NewLock("a"))
			cutOff.cut.Store(true)
			if got := waitBriefly(t, &leaseClient{leaseServer: s, ahead: time.Minute}, lease+extra); !got || h.Err() == nil {
				t.Errorf("a wait of %v succeeds: %v, and the holder reports %v", lease+extra, got, h.Err())
			}
		})
	}
}

// A slow holder may need the last third of its lease for a renewal, which each write of a waiter would defeat. Once
// the clock says that the lease is almost over, a waiter stores for how long it has watched, in case it is killed.
func TestWaitersStoreNoTimersWhileALateHolderCanRenew(t *testing.T) {
	for _, test := range []struct {
		name   string
		ahead  time.Duration // of the waiter's clock
		late   time.Duration // from the holder's last renewal to the waiter's arrival
		stores bool
	}{
		{name: "early in the last third", late: 41 * time.Second},
		{name: "late in the last third", late: 50 * time.Second},
		{name: "the last tenth", late: 54 * time.Second, stores: true},
		{name: "after the lease", late: 61 * time.Second, stores: true},
		{name: "a clock that is far behind", ahead: -time.Hour, late: 41 * time.Second, stores: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newLeaseServer()
				cutOff := &leaseClient{leaseServer: s}
				acquire(t, open(t, cutOff, record.Options{Lease: time.Minute}).NewLock("a"))
				cutOff.cut.Store(true)
				time.Sleep(test.late)
				held, _ := s.get("la")

				waiter := open(t, &leaseClient{leaseServer: s, ahead: test.ahead}, record.Options{Lease: time.Minute})
				var waiting sync.WaitGroup
				defer waiting.Wait()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				waiting.Go(func() {
					if _, err := waiter.NewLock("a").Acquire(ctx); err == nil {
						t.Error("the waiter got the lock before it had watched a whole lease")
					}
				})
				synctest.Sleep(100 * time.Millisecond)
				joined, _ := s.get("la")
				synctest.Sleep(2 * time.Second)
				later, _ := s.get("la")
				if joined.Tag == held.Tag {
					t.Fatal("the waiter has not joined the queue")
				}
				if stores := later.Tag != joined.Tag; stores != test.stores {
					t.Errorf("the waiter writes after it has joined the queue: %v, want %v", stores, test.stores)
				}
			})
		})
	}
}

package record_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// If swaps do not return the time, a lease may be counted from a clock sample that is a second old. So after
// the clock was set forward, leases that appear expired are protected for a second longer.
func TestLeaseByAnOldReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &recordtest.Memory{Terse: true}
		n := &network{Memory: store}
		p, other := open(t, n, record.Options{}), open(t, store, record.Options{})
		release(t, acquire(t, other.NewLock("other")))
		release(t, acquire(t, p.NewLock("a")))
		time.Sleep(100 * time.Millisecond)
		store.SetClock(time.Hour)
		release(t, acquire(t, other.NewLock("one more"))) // It samples the clock.
		time.Sleep(800 * time.Millisecond)
		h := acquire(t, p.NewLock("a"))
		n.set(func() { n.cut = true })
		time.Sleep(14400 * time.Millisecond)
		if _, err := other.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) || h.Err() != nil {
			t.Errorf("a second holder gets %v, and the first one reports %v", err, h.Err())
		}
	})
}

// A waiter that is granted a lock counts its lease from when it last extended its entry, even if the store's
// clock was set back since and the store would give it longer.
func TestAGrantAfterTheClockWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		n := &network{Memory: store}
		h := acquire(t, open(t, store, record.Options{}).NewLock("a"))
		granted := make(chan core.Handle)
		start := time.Now()
		go func() { granted <- acquire(t, open(t, n, record.Options{}).NewLock("a")) }()
		time.Sleep(time.Second)
		store.SetClock(-5 * time.Second)
		release(t, h)
		h = <-granted
		n.set(func() { n.cut = true })
		<-h.Done()
		if after := time.Since(start); after > 15*time.Second {
			t.Errorf("the hold was lost %v after the acquire began", after)
		}
	})
}

// After the clock was set back, or a failover to a server whose clock is behind, a hold seems to begin in the future.
func TestAHoldFromTheFutureIsPolledAtTheUsualRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		defer release(t, acquire(t, open(t, store, record.Options{}).NewLock("a")))
		store.SetClock(-time.Hour)
		counted := &counter{Store: store}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := open(t, counted, record.Options{}).NewLock("a").Acquire(ctx)
		if n := counted.requests.Load(); !errors.Is(err, core.ErrNotAcquired) || n > 250 {
			t.Errorf("a wait of 10 s made %d requests, want about one in 50 ms; %v", n, err)
		}
	})
}

// A process that has sent no request for a while sees only that the clock was set back, and not that it was
// then set forward.
func TestClockIsSetBackAndAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(recordtest.Memory)
		a, quiet := open(t, store, record.Options{}), open(t, store, record.Options{})
		release(t, acquire(t, quiet.NewLock("other")))
		h := acquire(t, a.NewLock("a"))
		store.SetClock(-time.Hour)
		time.Sleep(6 * time.Second) // It is renewed.
		store.SetClock(time.Minute - time.Hour)
		if _, err := quiet.NewLock("a").TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) || h.Err() != nil {
			t.Errorf("a second holder gets %v, and the first one reports %v", err, h.Err())
		}
	})
}

// An unresponsive store never replies to a swap while silent is set.
type unresponsive struct {
	*recordtest.Memory
	silent bool
}

func (u *unresponsive) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	if u.silent {
		<-ctx.Done()
		return record.Record{}, false, ctx.Err()
	}
	return u.Memory.Swap(ctx, key, old, next)
}

// A release times out even if its caller would wait forever.
func TestReleaseIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &unresponsive{Memory: new(recordtest.Memory)}
		h := acquire(t, open(t, store, record.Options{}).NewLock("a"))
		store.silent = true
		start := time.Now()
		if err := h.Release(context.Background()); !errors.Is(err, core.ErrUnavailable) {
			t.Errorf("Release returned %v", err)
		}
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("Release took %v", took)
		}
	})
}

// Check warns if the clocks of the store and of the machine differ.
func TestCheckComparesClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for ahead, want := range map[time.Duration]int{0: 0, time.Minute: 1, -time.Hour: 1} {
			store := new(recordtest.Memory)
			store.SetClock(ahead)
			r, err := open(t, store, record.Options{}).Check(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if len(r.Warnings) != want {
				t.Errorf("with a clock that is %v ahead there are the warnings %q", ahead, r.Warnings)
			}
		}
	})
}

// With a lease that is long enough, locks work on a store whose requests take longer than the usual timeout.
func TestSlowStore(t *testing.T) {
	for _, own := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			store, opts, terms := new(recordtest.Memory), record.Options{Lease: 2 * time.Minute}, core.Terms{}
			if own {
				opts.Lease, terms.Lease = 0, opts.Lease
			}
			h := acquire(t, core.WithTerms(open(t, &network{Memory: store, roundTrip: 8 * time.Second}, opts).NewLock("a"), terms))
			time.Sleep(time.Hour)
			release(t, h)
			if _, err := open(t, store, record.Options{}).NewLock("a").TryAcquire(t.Context()); err != nil {
				t.Errorf("after the release TryAcquire returned %v", err)
			}
		})
	}
}

// A long lease does not make a caller wait longer for a dead connection, or for a release in an outage.
func TestTimeoutsStayShortOnAQuickStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &hangingOnce{Memory: new(recordtest.Memory)}
		p, began := open(t, store, record.Options{Lease: time.Hour}), time.Now()
		store.hangNext.Store(true)
		h := acquire(t, p.NewLock("a"))
		store.hangNext.Store(true)
		_ = h.Release(t.Context())
		if took := time.Since(began); took > 11*time.Second {
			t.Errorf("an acquire and a release took %v", took)
		}
	})
}

// A slowLogin store has its credentials only from a certain time on.
type slowLogin struct {
	*recordtest.Memory
	done time.Time
}

func (s slowLogin) Read(ctx context.Context, key string) (record.Record, error) {
	if driver.Sleep(ctx, time.Until(s.done)) != nil {
		return record.Record{}, errors.Join(record.ErrLoggingIn, ctx.Err())
	}
	return s.Memory.Read(ctx, key)
}

// A single attempt outlasts a login that takes longer than all its requests may.
func TestTryOutlastsALogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, slowLogin{new(recordtest.Memory), time.Now().Add(time.Minute)}, record.Options{})
		if _, err := p.NewLock("a").TryAcquire(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// A timelessStore leaves out Record.Now.
type timelessStore struct{ record.Store }

func (timelessStore) Read(context.Context, string) (record.Record, error) {
	return record.Record{}, nil
}

func TestStoreWithoutAClockIsRefused(t *testing.T) {
	p := open(t, timelessStore{new(recordtest.Memory)}, record.Options{})
	if _, err := p.Inspect(t.Context(), "a"); !errors.Is(err, core.ErrUnavailable) {
		t.Errorf("got %v", err)
	}
}

// If swaps do not return the time, only a read reveals that the clock was set forward.
func TestALeaseDoesNotStartFromAReadingThatIsOlderThanASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &recordtest.Memory{Terse: true}
		lock := open(t, &traced{Store: store}, record.Options{}).NewLock("a")
		release(t, acquire(t, lock))
		store.SetClock(time.Hour)
		time.Sleep(1001 * ms)
		h := acquire(t, lock)
		defer h.Release(t.Context())
		if tryOnce(t, store) {
			t.Error("the lock has two holders")
		}
	})
}

// The holder of a lease of 10 s gives up 102 ms early. A step of the clock may use less than half of that.
func TestOnlyAStepOfTheClockThatMattersForTheLeaseDelaysExpiry(t *testing.T) {
	for step, delays := range map[time.Duration]bool{30 * ms: false, 50 * ms: true} {
		synctest.Test(t, func(t *testing.T) {
			store := new(recordtest.Memory)
			deadHolder(t, store, 1, 10*time.Second)
			time.AfterFunc(8*time.Second, func() { store.SetClock(step) })
			err := holdWithin(t.Context(), open(t, store, record.Options{Lease: 10 * time.Second}).NewSemaphore("a", 1), 12*time.Second, 0)
			if (err != nil) != delays {
				t.Errorf("after a step of %v, the wait returned %v", step, err)
			}
		})
	}
}

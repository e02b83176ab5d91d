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
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// No kind of wait, and no operation of another holder, ends a live hold because the store's clock is ahead.
func TestWaitersIgnoreAClockThatIsAhead(t *testing.T) {
	for name, c := range map[string]struct {
		ahead, limit time.Duration
		try          bool
	}{
		"a long wait":         {ahead: 3 * time.Hour, limit: time.Minute},
		"a short wait":        {ahead: 29 * time.Second, limit: time.Second},
		"a wait of one lease": {ahead: 3 * time.Hour, limit: 15 * time.Second},
		"a try that begins":   {ahead: 3 * time.Hour, limit: time.Minute, try: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newLeaseServer()
			p, ahead := open(t, &leaseClient{leaseServer: s}, record.Options{}), open(t, &leaseClient{leaseServer: s, ahead: c.ahead}, record.Options{})
			held := []core.Handle{acquire(t, p.NewLock("a")), acquire(t, p.NewSemaphore("s", 2))}
			other := acquire(t, ahead.NewSemaphore("s", 2))
			time.Sleep(time.Minute)
			release(t, other)
			for _, lock := range []core.Lock{ahead.NewLock("a"), core.Permits(ahead.NewSemaphore("s", 2), 2)} {
				ctx, cancel := context.WithTimeout(t.Context(), c.limit)
				get := lock.Acquire
				if c.try {
					ctx, get = driver.AsWait(ctx), lock.TryAcquire
				}
				if _, err := get(ctx); !errors.Is(err, core.ErrNotAcquired) {
					t.Errorf("%s for %s returned %v", name, lock.Name(), err)
				}
				cancel()
			}
			time.Sleep(time.Minute)
			for _, h := range held {
				release(t, h)
			}
		})
	}
}

// A wait follows a dead holder whenever a single try would, after watching the lease for as long as it can.
func TestWaitsFollowAHolderThatDiedEarlier(t *testing.T) {
	for _, c := range []struct {
		dead, limit time.Duration
		want        time.Duration // how long the wait takes; its limit if it fails
	}{
		{time.Hour, time.Minute, 15015 * time.Millisecond},
		{time.Hour, 16 * time.Second, 15015 * time.Millisecond},
		{47 * time.Second, 15100 * time.Millisecond, 14865 * time.Millisecond},
		{47 * time.Second, 15 * time.Second, 14865 * time.Millisecond},
		{47 * time.Second, 14 * time.Second, 9 * time.Second},
		{47 * time.Second, 3 * time.Second, 0},
		{45 * time.Second, 3 * time.Second, time.Second},
		{40 * time.Second, 3 * time.Second, 3 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newLeaseServer()
			dead := &leaseClient{leaseServer: s}
			h := acquire(t, open(t, dead, record.Options{}).NewLock("a"))
			dead.cut.Store(true)
			time.Sleep(c.dead)
			runtime.KeepAlive(h)
			began := time.Now()
			_, err := core.Within(open(t, &leaseClient{leaseServer: s}, record.Options{}).NewLock("a"), c.limit).Acquire(t.Context())
			if took := time.Since(began); took != c.want || (err == nil) == (c.want == c.limit) {
				t.Errorf("%+v: the wait returned %v after %v", c, err, took)
			}
		})
	}
}

// A skewedClient is a leaseClient whose user has chosen the skew.
type skewedClient struct {
	*leaseClient
	skew time.Duration
}

func (c skewedClient) ClockError() (resolution, skew time.Duration) { return time.Second, c.skew }
func (skewedClient) DefaultSkew() time.Duration                     { return 30 * time.Second }

// Tokens grow when a record is deleted and created again by a process with a smaller skew.
func TestTokensAfterTheSkewHasChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, last := newLeaseServer(), uint64(0)
		for _, skew := range []time.Duration{24 * time.Hour, 30 * time.Second, time.Millisecond} {
			h := acquire(t, open(t, skewedClient{&leaseClient{leaseServer: s}, skew}, record.Options{}).NewLock("a"))
			if h.Token() <= last {
				t.Errorf("with a skew of %v, the token %d follows %d", skew, h.Token(), last)
			}
			last = h.Token()
			release(t, h)
			time.Sleep(2 * time.Second)
			s.update("la", func(r *record.Record) bool { *r = record.Record{}; return true })
		}
	})
}

// Whatever another program writes, a waiter gets the lock only after the holder's handle has ended. A holder
// that was only erased keeps the lock, and is shown again at once.
func TestExternalWritesNeverAdmitASecondHolder(t *testing.T) {
	for name, writes := range map[string][]string{"erases": {""}, "takes and releases": {"other", ""}, "takes and dies": {"other"}} {
		synctest.Test(t, func(t *testing.T) {
			s := newLeaseServer()
			h := acquire(t, open(t, &leaseClient{leaseServer: s}, record.Options{Lease: time.Minute}).NewLock("a"))
			next := make(chan core.Handle, 1)
			go func() {
				got := acquire(t, open(t, &leaseClient{leaseServer: s}, record.Options{}).NewLock("a"))
				if h.Err() == nil {
					t.Errorf("another program %s, and two handles are valid", name)
				}
				next <- got
			}()
			for _, identity := range writes {
				synctest.Wait()
				s.writeExternal(identity)
			}
			synctest.Wait()
			if r, _ := s.get("la"); r.Holder.Identity == "" || tryOnce(t, &leaseClient{leaseServer: s}) {
				t.Errorf("another program %s, and the lock is free", name)
			}
			time.Sleep(5 * time.Minute)
			if err := h.Release(t.Context()); name == "erases" && err != nil {
				t.Errorf("the holder that was erased reports %v", err)
			}
			release(t, <-next)
		})
	}
}

// A waiter that learns of its grant after another program has taken the lock goes on waiting.
func TestExternalHolderOvertakesAGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		h, deaf := acquire(t, open(t, &leaseClient{leaseServer: s}, record.Options{}).NewLock("a")), &leaseClient{leaseServer: s}
		deaf.dropEvents.Store(true)
		hold := waitFor(t, open(t, deaf, record.Options{}))
		release(t, h)
		s.writeExternal("other")
		if _, after := hold(); after < 10*time.Second {
			t.Errorf("the waiter holds the lock after %v, within the other program's lease", after)
		}
	})
}

// BreakHolds ends the external hold that Inspect has shown, and no later one.
func TestBreakOfAnExternalHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		p := open(t, &leaseClient{leaseServer: s}, record.Options{})
		for next, want := range map[string]int{"first": 1, "second": 0} {
			s.writeExternal("first")
			shown, err := p.Inspect(t.Context(), "a")
			if err != nil {
				t.Fatal(err)
			}
			s.writeExternal(next)
			n, err := p.BreakHolds(t.Context(), core.KindLock, "a", shown[0].Holders...)
			if free := tryOnce(t, &leaseClient{leaseServer: s}); n != want || err != nil || free != (want == 1) {
				t.Errorf("with the holder %q, BreakHolds returned %d, %v; the lock is free: %v", next, n, err, free)
			}
		}
	})
}

// A job that limits its standbys tries before it waits, and that try does not trust the clock either.
func TestAWaitingJobIgnoresAClockThatIsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newLeaseServer()
		var running atomic.Int32
		var hosts sync.WaitGroup
		for _, ahead := range []time.Duration{0, 5 * time.Minute} {
			job := core.NewJob(open(t, &leaseClient{leaseServer: s, ahead: ahead}, record.Options{}), "a", core.Daily(time.UTC), &core.JobOptions{Standbys: 3})
			hosts.Go(func() {
				_ = job.Run(t.Context(), func(context.Context) error {
					if running.Add(1) > 1 {
						t.Error("the job runs twice")
					}
					time.Sleep(time.Minute)
					return nil
				})
			})
			time.Sleep(time.Second)
		}
		if hosts.Wait(); running.Load() == 0 {
			t.Error("the job has not run")
		}
	})
}

// The provider that has taken a lock for a fixed time knows when that began, and does not wait for the skew.
func TestHoldForEndsOnTimeForItsOwnProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &leaseClient{leaseServer: newLeaseServer()}, record.Options{})
		for range 2 {
			if err := core.HoldFor(t.Context(), p.NewLock("a"), time.Minute); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute - time.Millisecond)
			if err := core.HoldFor(t.Context(), p.NewLock("a"), time.Minute); !errors.Is(err, core.ErrNotAcquired) {
				t.Fatalf("just before the end: %v", err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		began := time.Now()
		release(t, acquire(t, p.NewLock("a")))
		if took := time.Since(began); took > 0 {
			t.Errorf("a wait after the end took %v", took)
		}
	})
}

// An acquire loses the reply to its grant. A rival starts a timer for that lease, and an operator breaks the lock.
// Five seconds later the acquire is granted again, while the store's coarse clock still shows the same time.
func TestARepeatedGrantDoesNotExpireByTheTimerOfTheFirst(t *testing.T) {
	for _, lease := range []time.Duration{15 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			dropper := &replyDropper{Memory: new(recordtest.Memory)}
			dropper.drop.Store(true)
			way := &traced{Store: dropper}
			direct := roundedClock{dropper.Memory, time.Hour}
			began := time.Now()
			hold := waitFor(t, open(t, roundedClock{way, time.Hour}, record.Options{Lease: lease}))
			rival := open(t, direct, record.Options{}).NewLock("a")
			if _, err := rival.TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) {
				t.Fatalf("the first try returned %v", err)
			}
			breakLock(t, direct)
			h, _ := hold()
			way.onRequest(failAll)
			time.Sleep(time.Until(began.Add(lease + time.Second)))
			if _, err := rival.TryAcquire(t.Context()); !errors.Is(err, core.ErrNotAcquired) || h.Err() != nil {
				t.Errorf("lease %v: the rival gets %v, and the holder reports %v", lease, err, h.Err())
			}
			way.onRequest(nil)
		})
	}
}

func TestTokensGrowIfAnotherProgramCreatesADeletedRecordAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := newLeaseServer()
		first := acquire(t, open(t, &leaseClient{leaseServer: server}, record.Options{}).NewLock("a"))
		release(t, first)
		server.update("la", func(r *record.Record) bool {
			*r = record.Record{}
			return true
		})
		server.writeExternal("")
		time.Sleep(2 * time.Second)
		next := acquire(t, open(t, &leaseClient{leaseServer: server}, record.Options{}).NewLock("a"))
		if next.Token() <= first.Token() {
			t.Errorf("the token %d follows %d", next.Token(), first.Token())
		}
	})
}

package record_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// An upserting store is a record.FreeSwapper whose refusals return the record.
type upserting struct {
	counter
	behind time.Duration // by how much the clock of reads was set back
	late   chan func()   // unless it is nil, gets each SwapFree, whose sender gets no reply
}

func (*upserting) GuessFree() bool { return true }

func (u *upserting) Read(ctx context.Context, key string) (record.Record, error) {
	r, err := u.counter.Read(ctx, key)
	r.Now = r.Now.Add(-u.behind)
	return r, err
}

func (u *upserting) SwapFree(ctx context.Context, key string, _, next record.Record, upTo uint64) (record.Record, bool, error) {
	u.requests.Add(1)
	swap := func() (record.Record, bool, error) {
		found, err := u.Store.Read(context.Background(), key)
		if len(found.Value) > 0 || found.Version > upTo {
			return found, false, err
		}
		return u.Store.Swap(context.Background(), key, found, next)
	}
	if u.late == nil {
		return swap()
	}
	u.late <- func() { _, _, _ = swap() }
	<-ctx.Done()
	return record.Record{}, false, ctx.Err()
}

// openUpserting returns a provider that knows the store's time.
func openUpserting(t *testing.T, records record.Store) (*record.Provider, *upserting) {
	store := &upserting{Store: records}
	p := open(t, store, record.Options{})
	release(t, acquire(t, p.NewLock("first")))
	time.Sleep(2 * time.Second)
	return p, store
}

func TestFreeLockTakesOneRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := new(recordtest.Memory)
		other := open(t, records, record.Options{})
		p, store := openUpserting(t, records)
		var last uint64
		try := func(name string, want error, requests int64) {
			t.Helper()
			time.Sleep(2 * time.Second)
			store.requests.Store(0)
			h, err := p.NewLock(name).TryAcquire(t.Context())
			if n := store.requests.Load(); !errors.Is(err, want) || n != requests {
				t.Fatalf("%s: %v after %d requests; want %v after %d", name, err, n, want, requests)
			}
			if err == nil {
				if release(t, h); h.Token() <= last {
					t.Errorf("%s: the token %d follows %d", name, h.Token(), last)
				}
			}
		}
		take := func(name string) core.Handle {
			h := acquire(t, other.NewLock(name))
			last = h.Token()
			return h
		}
		try("new", nil, 1)
		release(t, take("new"))
		try("new", nil, 1)
		release(t, take("unknown"))
		try("unknown", nil, 1)
		h := take("held")
		try("held", core.ErrNotAcquired, 1)
		release(t, h)

		h = take("value")
		if err := core.WriteValue(t.Context(), h, "kept"); err != nil {
			t.Fatal(err)
		}
		release(t, h)
		try("value", nil, 2)
		if v, err := core.ReadValue(t.Context(), other.NewLock("value")); v.Text != "kept" {
			t.Errorf("the value is %q, %v", v.Text, err)
		}

		last = uint64(time.Now().Add(time.Hour).UnixMicro())
		if _, _, err := records.Swap(t.Context(), "lahead", record.Record{}, record.Record{Version: last}); err != nil {
			t.Fatal(err)
		}
		try("ahead", nil, 2)
	})
}

func TestLateSwapOfAFreeRecordFailsAfterTheClockWasSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := new(recordtest.Memory)
		release(t, acquire(t, open(t, records, record.Options{}).NewLock("a")))
		p, store := openUpserting(t, records)
		store.late = make(chan func(), 1)
		store.behind = time.Hour
		if err := holdWithin(t.Context(), p.NewLock("a"), time.Second, 0); err == nil {
			t.Fatal("granted without a reply")
		}
		time.Sleep(10 * time.Second)
		(<-store.late)()
		if r, _ := records.Read(t.Context(), "la"); len(r.Value) > 0 {
			t.Error("the late request has stored its entry")
		}
	})
}

// A tracedUpserter is a traced record.FreeSwapper. Its calls of SwapFree are traced as "free".
type tracedUpserter struct {
	*traced
	terse bool // a refusal does not return the record
}

func (tracedUpserter) GuessFree() bool { return true }

func (u tracedUpserter) SwapFree(ctx context.Context, key string, old, next record.Record, upTo uint64) (record.Record, bool, error) {
	if err := u.send("free", key); err != nil {
		return record.Record{}, false, err
	}
	found, done, err := (&upserting{Store: u.Store}).SwapFree(ctx, key, old, next, upTo)
	if !done && u.terse {
		found = record.Record{}
	}
	return found, done, err
}

func TestOnlyAnUnreadRecordIsTakenForFreeAndOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := tracedUpserter{traced: &traced{Store: new(recordtest.Memory)}, terse: true}
		p := open(t, store, record.Options{})
		other := open(t, store.Store, record.Options{})
		release(t, acquire(t, p.NewLock("cached")))
		store.expect(t, "the first acquire and its release", "read swap swap") //nolint:dupword // There are two swaps.
		for _, name := range []string{"cached", "unknown"} {
			defer release(t, acquire(t, other.NewLock(name)))
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := p.NewLock(name).TryAcquire(ctx); !errors.Is(err, core.ErrNotAcquired) {
				t.Errorf("%s: the try returned %v", name, err)
			}
			store.expect(t, name, "free read")
		}
		time.Sleep(10 * time.Second)
		acquire(t, p.NewLock("new"))
		store.expect(t, "when the store's time is no longer well known", "read swap")
	})
}

func TestARefusedGuessTellsTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := new(recordtest.Memory)
		p, store := openUpserting(t, records)
		records.SetClock(time.Minute)
		tryOnce(t, records) // The record is free, but too new for a guess.
		store.requests.Store(0)
		defer release(t, acquire(t, p.NewLock("a")))
		if n := store.requests.Load(); n != 2 {
			t.Errorf("after the clock was set forward, the acquire took %d requests", n)
		}
	})
}

func TestARefusedGuessNeedsNoRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := tracedUpserter{traced: &traced{Store: new(recordtest.Memory)}}
		beginRenewalPause(t, store.Store, 10)
		p := open(t, store, record.Options{})
		release(t, acquire(t, p.NewLock("first")))
		store.take()
		cancelledAfter(t, p.NewSemaphore("a", 10), 100*ms)
		store.expect(t, "an acquire that is cancelled in a pause", "free")
	})
}

package record_test

import (
	"context"
	"errors"
	"io/fs"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
	"github.com/distlock/distlock-go/core/record/recordtest"
)

// A replyDropper carries out the next swap once drop is set, and lets its caller time out.
type replyDropper struct {
	*recordtest.Memory
	drop atomic.Bool
}

func (d *replyDropper) Swap(ctx context.Context, key string, old, next record.Record) (record.Record, bool, error) {
	r, done, err := d.Memory.Swap(ctx, key, old, next)
	if done && d.drop.CompareAndSwap(true, false) {
		<-ctx.Done()
		return record.Record{}, false, ctx.Err()
	}
	return r, done, err
}

// An import whose first reply is lost does not trust its lease for longer than the store does.
func TestImportAfterLostReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &replyDropper{Memory: new(recordtest.Memory)}
		o := record.Options{Lease: 6 * time.Second}
		web, worker, rival := open(t, store.Memory, o), open(t, store, o), open(t, store.Memory, o)
		text, err := core.Export(t.Context(), acquire(t, web.NewLock("a")))
		if err != nil {
			t.Fatal(err)
		}
		store.drop.Store(true)
		h, err := core.Import(t.Context(), worker.NewLock("a"), text)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := rival.NewLock("a").Acquire(ctx); err == nil || h.Err() != nil {
			t.Errorf("the rival got %v, and the imported hold says %v", err, h.Err())
		}
	})
}

// A Break whose first reply is lost does not also end the hold of the next waiter.
func TestBreakAfterLostReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &replyDropper{Memory: new(recordtest.Memory)}
		acquire(t, open(t, store.Memory, record.Options{}).NewLock("a"))
		waiter, next := open(t, store.Memory, record.Options{}), make(chan core.Handle)
		go func() { next <- acquire(t, waiter.NewLock("a")) }()
		synctest.Wait()
		store.drop.Store(true)
		if n, err := open(t, store, record.Options{}).Break(t.Context(), core.KindLock, "a"); n != 1 || err != nil {
			t.Errorf("Break returned %d, %v", n, err)
		}
		h := <-next
		time.Sleep(time.Minute)
		if h.Err() != nil {
			t.Errorf("the next hold has ended too: %v", h.Err())
		}
	})
}

// A readOnly store refuses every swap for good.
type readOnly struct{ *recordtest.Memory }

func (readOnly) Swap(context.Context, string, record.Record, record.Record) (record.Record, bool, error) {
	return record.Record{}, false, fs.ErrPermission
}

// Close does not wait for the cleanup of an acquire that the store has refused for good.
func TestCloseAfterAPermanentError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := open(t, readOnly{new(recordtest.Memory)}, record.Options{}), time.Now()
		if _, err := p.NewLock("a").Acquire(t.Context()); !errors.Is(err, fs.ErrPermission) {
			t.Errorf("Acquire returned %v", err)
		}
		if p.Close(); time.Since(began) > 0 {
			t.Errorf("Close took %v", time.Since(began))
		}
	})
}

func TestAReleaseReportsALossAlthoughTheAcquireLostAReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &replyDropper{Memory: new(recordtest.Memory)}
		store.drop.Store(true)
		h := acquire(t, open(t, store, record.Options{Lease: time.Hour}).NewLock("a"))
		breakLock(t, store.Memory)
		if err := h.Release(t.Context()); !errors.Is(err, core.ErrLost) {
			t.Errorf("the release returned %v", err)
		}
	})
}

// breakLock ends the hold of the lock "a", as an operator would.
func breakLock(t *testing.T, store record.Store) {
	t.Helper()
	if n, err := open(t, store, record.Options{}).Break(t.Context(), core.KindLock, "a"); n != 1 || err != nil {
		t.Fatalf("Break returned %d, %v", n, err)
	}
}

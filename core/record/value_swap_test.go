package record_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/record"
)

// A valueSwapper is a lock whose value a job can write without a hold.
type valueSwapper interface {
	SwapsValues() bool
	SwapValue(ctx context.Context, oldText string, oldToken uint64, text string) bool
}

// A lateForgetful store knows that it forgets only after its first read.
type lateForgetful struct {
	forgetful
	known atomic.Bool
}

func (f *lateForgetful) Forgets() bool { return f.known.Load() }

func (f *lateForgetful) Read(ctx context.Context, key string) (record.Record, error) {
	f.known.Store(true)
	return f.forgetful.Read(ctx, key)
}

// The steps are those of a job, which asks for the offer before it reads the value.
func TestAStoreThatForgetsSwapsNoValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(lateForgetful)
		store.restart()
		lock := open(t, store, record.Options{}).NewLock("a")
		offer := lock.(valueSwapper)
		if !offer.SwapsValues() {
			t.Fatal("a store that is not known to forget makes no offer")
		}
		old, err := core.ReadValue(t.Context(), lock)
		if err != nil {
			t.Fatal(err)
		}
		if offer.SwapValue(t.Context(), old.Text, old.Token, "new") || store.swaps.Load() > 0 || offer.SwapsValues() {
			t.Error("the value is written while a forgotten holder may have the lock")
		}
	})
}

// A run takes the job's lock, writes its value and releases it. It writes its record at the start and at the end, and
// the previous run into the history. The seventh write confirms the lock before the first record.
func TestARunOfAJobTakesSevenWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(forgetful)
		// The wrapper hides that the store forgets.
		job := minutelyJob(open(t, struct{ record.Store }{store}, record.Options{}), "job")
		runNextSlot(t, job, time.Second) // The first run also lists the job.
		before := store.swaps.Load()
		runNextSlot(t, job, time.Second)
		if n := store.swaps.Load() - before; n != 7 {
			t.Errorf("a run took %d writes", n)
		}
	})
}

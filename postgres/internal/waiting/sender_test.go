package waiting

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/scripted"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A grant that crosses the withdrawal becomes no claim. The session is reused only when no request to unlock
// everything can follow, also if a late cancel request has hit the first one.
func TestGrantCrossesTheWithdrawal(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	w := newSharedWait(s.object(0))
	c := newCaller(t.Context())
	w.join(c)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if state, spare := (&serverWaiter{pool: s.pool, wait: w}).waitOn(w.ctx, s.session); state != stopped || len(spare) > 0 {
			t.Errorf("the state is %d, with %d claims", state, len(spare))
		}
	}()
	s.Expect("distlock_begin_wait", "", "distlock_wait_gate")
	s.PreludeDone()
	s.Row(scripted.Number(session.ReplyTaken), scripted.Number(0))
	s.Ready()
	s.Expect("distlock_batch")
	s.Expect("distlock_wait_queue")
	w.leave(c)
	s.Expect("distlock_unlock_all") // although two batches are in flight
	s.Row(scripted.Replies(session.ReplyTaken), scripted.Number(0))
	s.Ready()
	s.Row(scripted.Permits(1), scripted.Number(0))
	s.Ready()
	s.FailWith(session.CodeCancelled)
	s.Ready()
	for range 2 { // the undo and the repetition
		s.Expect("distlock_unlock_all")
		if isClosed(ended) {
			t.Error("the session is reused too early")
		}
		s.Row(nil, scripted.Number(0))
		s.Ready()
	}
	<-ended
}

// A silent claimer keeps the first turn of the local queue.
type silent struct{}

func (silent) Claim(ctx context.Context) (driver.Claim, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestPlaceIsKeptForTheLocalQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine, err := driver.New(driver.Config{Backend: "postgres"})
		if err != nil {
			t.Fatal(err)
		}
		defer engine.Close()
		w := newSharedWait(&holds.Object{Pool: &holds.Pool{Engine: engine}, Kind: core.KindLock, Name: "a", Take: session.OpLock})
		acquire := func(patience time.Duration) caller {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			t.Cleanup(cancel)
			go func() { _, _ = engine.NewLock("a", silent{}).Acquire(ctx) }()
			synctest.Wait()
			return newCaller(ctx)
		}
		first := acquire(time.Second)
		w.join(first)
		if d := w.neededFor(time.Minute); d != time.Second {
			t.Errorf("with one caller the wait is needed for %v", d)
		}
		second := acquire(3 * time.Second)
		if d := w.neededFor(time.Minute); d != 3*time.Second {
			t.Errorf("with a queued caller the wait is needed for %v", d)
		}
		if w.leave(first); w.join(second) == nil {
			t.Fatal("the place is lost")
		}
		time.Sleep(2 * time.Second)
		if w.leave(second); w.ctx.Err() == nil {
			t.Error("the wait outlasts its last caller")
		}
	})
}

func TestPlaceIsLostToADeadlineOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine, err := driver.New(driver.Config{Backend: "postgres"})
		if err != nil {
			t.Fatal(err)
		}
		defer engine.Close()
		o := &holds.Object{Pool: &holds.Pool{Engine: engine, WaitSlice: time.Minute}, Kind: core.KindLock, Name: "a"}
		w := &sessionWait{Object: o, wait: newSharedWait(o)}
		for i, shortened := range []bool{true, false, false} {
			w.wait.join(caller{deadline: time.Now().Add(time.Second)})
			d := w.beginSlice()
			if (d < 2*time.Second) != shortened {
				t.Errorf("statement %d waits for %v", i, d)
			}
			time.Sleep(d)
		}
	})
}

// A keeper is a silent claimer that implements driver.PlaceKeeper.
type keeper struct {
	silent
	gaveUp func()
}

func (k keeper) GaveUp() { k.gaveUp() }

func TestFollowerThatNeverJoinsWithdrawsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		engine, err := driver.New(driver.Config{Backend: "postgres"})
		if err != nil {
			t.Fatal(err)
		}
		defer engine.Close()
		o := &holds.Object{Pool: &holds.Pool{Engine: engine}, Kind: core.KindLock, Name: "a", Take: session.OpLock}
		q := new(Queue)
		w := newSharedWait(o)
		defer q.waits.Add(o.Keys.Data, w)()
		lock := engine.NewLock("a", keeper{gaveUp: func() { q.GaveUp(o) }})
		follower, giveUp := context.WithCancel(t.Context())
		for _, ctx := range []context.Context{t.Context(), follower} {
			go func() { _, _ = lock.Acquire(ctx) }()
			synctest.Wait()
		}
		first := newCaller(t.Context())
		w.join(first)
		if w.leave(first); w.ctx.Err() != nil {
			t.Error("the place is lost")
		}
		giveUp()
		if synctest.Wait(); w.ctx.Err() == nil {
			t.Error("the wait outlasts the last acquire")
		}
	})
}

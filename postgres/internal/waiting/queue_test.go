package waiting

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/scripted"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// An unreachable claimer makes the engine record a stall.
type unreachable struct{}

func (unreachable) Claim(context.Context) (driver.Claim, error) {
	time.Sleep(time.Millisecond)
	return nil, core.ErrUnavailable
}

// The caller of a distant server may give up before its wait is queued and reported.
func TestARefusedTryEndsAStall(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	e := s.pool.Engine
	s.pool.EndWait(s.session) // The session becomes ready.
	_, _ = e.NewLock("a", unreachable{}).TryAcquire(t.Context())
	if e.Activity().Stalled() == 0 {
		t.Fatal("there is no stall")
	}
	tried := make(chan error, 1)
	go func() {
		_, err := NewQueue(s.pool, 0, true).Try(t.Context(), s.object(session.OpLock))
		tried <- err
	}()
	s.Expect("distlock_lock")
	s.Row(scripted.Number(1), nil) // It is held elsewhere.
	s.Ready()
	if err := <-tried; !errors.Is(err, core.ErrNotAcquired) {
		t.Fatalf("the attempt: %v", err)
	}
	if stall := e.Activity().Stalled(); stall != 0 {
		t.Errorf("the stall is %v after a refusal", stall)
	}
}

package memory_test

import (
	"context"
	"errors"
	"testing"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

func TestALossBeforeTheGrantArrivesIsReported(t *testing.T) {
	var p *memory.Provider
	p, err := memory.New(&memory.Options{Fault: func(ctx context.Context, m memory.Message) (err error) {
		if m.Op == memory.OpClaim && m.Reply {
			_, err = p.Break(ctx, core.KindLock, "a")
		}
		return err
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if h, err := p.NewLock("a").TryAcquire(t.Context()); err == nil && !errors.Is(h.Err(), core.ErrLost) {
		t.Errorf("the handle of a broken lock reports %v", h.Err())
	}
}

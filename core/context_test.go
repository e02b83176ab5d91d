package core_test

import (
	"context"
	"errors"
	"testing"

	"github.com/distlock/distlock-go/core"
)

// With the memory provider, the context of Do and its children have ended by the time Break returns. So a user's test
// can assert on a loss without sleeping.
func TestContextHasEndedWhenBreakReturns(t *testing.T) {
	p := open(t, nil)
	for kind, lock := range map[core.Kind]core.Lock{
		core.KindLock:      p.NewLock("a"),
		core.KindRWLock:    core.Reader(p.NewRWLock("a")),
		core.KindSemaphore: core.Permits(p.NewSemaphore("a", 3), 2),
	} {
		err := core.Do(t.Context(), lock, func(ctx context.Context) error {
			child, cancel := context.WithCancel(ctx)
			defer cancel()
			if _, err := core.Break(ctx, p, kind, "a"); err != nil {
				t.Error(err)
			}
			if cause := context.Cause(child); !errors.Is(cause, core.ErrLost) {
				t.Errorf("%s: after Break the cause is %v, want ErrLost", kind, cause)
			}
			return nil
		})
		if !errors.Is(err, core.ErrLost) {
			t.Errorf("%s: Do returned %v, want ErrLost", kind, err)
		}
	}
}

package queue

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/file/internal/fswatch"
)

// A release wakes a waiter of another process, which does not poll.
func TestReleaseWakes(t *testing.T) {
	switch w, err := fswatch.New(); {
	case errors.Is(err, errors.ErrUnsupported):
		t.Skip("waiters poll here")
	case err != nil:
		t.Fatal(err)
	default:
		_ = w.Close()
	}
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			dir := t.TempDir()
			p, q := provider(t, dir), provider(t, dir)
			for range 15 {
				h := acquire(t, of(p, kind))
				got := waitAsync(t, q, kind)
				for _, s := range sleepers(q) {
					s.mu.Lock()
					if s.timer != nil {
						t.Error("the waiter polls")
					}
					s.mu.Unlock()
				}
				release(t, h)
				release(t, granted(t, got))
			}
		})
	}
}

func TestOnlyAPollingSleeperWakesBeforeItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, timer := range []*time.Timer{nil, time.NewTimer(time.Hour)} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			(&sleeper{timer: timer}).Sleep(ctx, time.Hour)
			if polls := timer != nil; polls != (ctx.Err() == nil) {
				t.Errorf("polls: %v; after the sleep the context has the error %v", polls, ctx.Err())
			}
			cancel()
		}
	})
}

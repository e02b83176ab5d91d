package core

import (
	"context"
	"errors"
	"time"
)

// minWaitAfterPause is the least wait of a job after a pause. Its first request may still hang on the former
// primary, and a backend may take a second to send the next one beside it.
const minWaitAfterPause = 2 * time.Second

// outlastedPause reports whether a job should wait for its lock once more, because its limited wait has ended with
// err while the option Failover may have paused grants. It first waits for the end of that pause.
func outlastedPause(ctx context.Context, lock Lock, err error) bool {
	if !errors.Is(err, ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrOvertaken) || ctx.Err() != nil {
		return false
	}
	e, _ := engineOf(lock)
	pauses, ok := e.(interface {
		AwaitPause(ctx context.Context) bool
	})
	return ok && pauses.AwaitPause(ctx)
}

package waiting

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/postgres/internal/holds"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// A standby of an election or a job may wait for months. In the server's queue it would occupy a connection, and be
// logged as a slow and blocked statement in each slice. So it listens and polls, and two rules replace the order of that queue:
//
//   - A new standby lets those go first that are listening already. So a leader that steps down does not follow itself.
//   - A standby that keeps losing the lock to others joins the server's queue for a while, because a lock goes straight
//     to those who wait there.
//
// Both only delay attempts or add ordinary waits, so exclusion does not depend on them.

const (
	// yieldTime is how long a new standby leaves a free lock to those that listen already. They may be paused or dead.
	yieldTime = time.Second

	// maxLostTurns is after how many releases without a grant a standby joins the server's queue.
	maxLostTurns = 3
)

// errOthersListen is the result of an attempt that has left the lock to others. To the user it reads as any refusal.
var errOthersListen = fmt.Errorf("%w", core.ErrNotAcquired)

// isStandby reports whether an acquire with ctx listens and polls.
func (q *Queue) isStandby(ctx context.Context) bool { return q.standbysPoll && driver.IsStandby(ctx) }

// tryUnlessOthersListen is the first attempt of a standby.
func (q *Queue) tryUnlessOthersListen(ctx context.Context, o *holds.Object) (driver.Claim, error) {
	othersListen, err := o.OthersListen(ctx, nil)
	if err != nil && !errors.Is(err, session.ErrTooManyHolds) { // Try knows whether a release will make room.
		return nil, err
	}
	if othersListen {
		q.pool.Engine.Replied()
		return nil, errOthersListen
	}
	return q.Try(ctx, o)
}

// standBy acquires an object for a standby whose first attempt has failed. With yields, it lets other listeners go first.
//
// Each stay in the server's queue may last twice as long as the one before, so a standby gets its turn however long
// the holds of the others are. A single takeover causes no stay, and the server's log is quiet again after each.
func (q *Queue) standBy(ctx context.Context, o *holds.Object, reason *reporter, yields bool) (driver.Claim, error) {
	for stay := q.pool.WaitSlice; ; stay *= 2 {
		w := &pollingWait{Object: o}
		if yields {
			w.yieldUntil = time.Now().Add(yieldTime)
			yields = false
		}
		silentTurns := turnWatch{interval: 2 * q.pool.WaitSlice, lookedAt: time.Now()}
		w.canWait = func() bool {
			// After a job's run, all of its standbys take the lock in quick succession. That needs no queue.
			keepsLosing := w.releases >= maxLostTurns && time.Since(w.firstRelease) >= q.pool.WaitSlice
			return keepsLosing || silentTurns.seen(ctx, w)
		}
		c, err := q.pool.Engine.Retry(ctx, w, reason.report, w.Claim)
		if !errors.Is(err, errSessionAvailable) {
			return c, err
		}

		limited, cancel := context.WithTimeout(ctx, stay)
		const reported = true
		c, err = q.waitForRelease(limited, o, reason, reported)
		stayEnded := limited.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil || !stayEnded {
			return c, err
		}
	}
}

// A turnWatch notices that others pass a lock among themselves without a notification, as transactions and hand-written
// locks do. It needs both a new holder and a waiter. Waiters alone may be other standbys, which would then keep each
// other in the server's queue for ever.
type turnWatch struct {
	interval time.Duration // between two looks at pg_locks
	lookedAt time.Time
	holder   int64 // the server process at the last look, or 0
	passed   bool  // a look has found a new holder and a waiter
	blind    bool  // a look has failed. Further ones would fill the log, if the role may not read pg_locks.
}

// seen looks at the lock if that is due, and reports whether others have been found to pass it on.
func (t *turnWatch) seen(ctx context.Context, w *pollingWait) bool {
	if t.passed || t.blind || w.listener == nil || time.Since(t.lookedAt) < t.interval {
		return t.passed
	}
	holder, awaited, ok := w.Contention(ctx, w.listener)
	t.lookedAt = time.Now()
	t.blind = !ok && w.listener.Session.Alive()
	t.passed = awaited && t.holder != 0 && holder != t.holder
	t.holder = holder
	return t.passed
}

package torture

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

const (
	// backdateMarks moves the marks of PruneFences to the year 2004, which has the effect of a jump of the database's clock.
	backdateMarks = `UPDATE distlock_fence SET commits = 1100000000000000000 WHERE commits > 1100000000000000000 AND commits % 1000000000 = 0`

	// seenByAllSnapshots limits backdateMarks on PostgreSQL, where a transaction takes its snapshot before it fences.
	// PruneFences requires that no transaction is as old as the rows that it deletes.
	seenByAllSnapshots = ` AND age(xmin) > (SELECT max(age(backend_xmin)) FROM pg_stat_activity)`
)

// prune calls PruneFences twice: the first call marks the rows, and the second finds the marks. Unless the clock
// jumps between the calls, no row is old enough to go. Faults and the timeout may cut any statement short.
func (f *fencer) prune() {
	ctx, cancel := context.WithTimeout(context.Background(), randomTimeout())
	defer cancel()
	f.pruneOnce(ctx)
	if f.ClockJumps {
		f.jumpClock(ctx)
	}
	f.pruneOnce(ctx)
}

func (f *fencer) pruneOnce(ctx context.Context) {
	var removed int
	var err error
	if f.pool != nil {
		removed, err = postgres.PruneFences(ctx, f.pool, time.Hour)
	} else {
		removed, err = sqldb.PruneFences(ctx, f.db, f.Dialect, time.Hour)
	}
	f.w.control().PrunedFences.Add(uint64(removed))
	if errors.Is(err, core.ErrInvalid) || errors.Is(err, errors.ErrUnsupported) {
		f.w.control().Failed.Add(err)
	}
}

// jumpClock ignores errors, because the server may be down. Targets.Pruned shows whether it has had an effect.
func (f *fencer) jumpClock(ctx context.Context) {
	statement := backdateMarks
	if f.Dialect == sqldb.PostgreSQL {
		statement += seenByAllSnapshots
	}
	if f.pool != nil {
		_, _ = f.pool.Exec(ctx, statement)
		return
	}
	_, _ = f.db.ExecContext(ctx, statement)
}

// errHoldEnded does not match core.ErrLost, which the history would take for a refusal by a later holder's token.
var errHoldEnded = errors.New("the hold has ended")

// A delayedHandle serves one transaction. It passes the first check, as if its process had been paused right
// after that check, and answers later checks truthfully.
type delayedHandle struct {
	core.Handle
	checked bool // Err has been called.
}

func (d *delayedHandle) Unwrap() core.Handle { return d.Handle }

func (d *delayedHandle) Err() error {
	if !d.checked {
		d.checked = true
		if rand.IntN(4) == 0 {
			time.Sleep(rand.N(300 * time.Millisecond)) // Meanwhile a later holder can commit, and its row can go.
		}
		return nil
	}
	if d.Handle.Err() != nil {
		return errHoldEnded
	}
	return nil
}

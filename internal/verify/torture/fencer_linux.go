package torture

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/postgres"
	"github.com/distlock/distlock-go/sqldb"
)

// nativePgx is the FenceClient.Driver of pgx without database/sql.
const nativePgx = "pgxpool"

// A FenceClient says how one process reaches the database of Config.Fence.
type FenceClient struct {
	Driver  string // of database/sql, or nativePgx
	Source  string
	Dialect sqldb.Dialect

	ClockJumps bool // see Config.FenceClockJumps
}

// A fencer runs the fenced transactions of one process. They run beside the critical sections, which
// must keep answering the judge, and so many of them come after their hold has ended.
type fencer struct {
	FenceClient
	w       *worker
	db      *sql.DB       // or nil
	pool    *pgxpool.Pool // if db is nil
	busy    chan struct{} // has an element for each goroutine
	running sync.WaitGroup
}

func (c FenceClient) open(w *worker) (f *fencer, err error) {
	f = &fencer{FenceClient: c, w: w, busy: make(chan struct{}, 2)}
	if c.Driver == nativePgx {
		f.pool, err = pgxpool.New(context.Background(), c.Source)
	} else {
		f.db, err = sql.Open(c.Driver, c.Source)
	}
	return f, err
}

// close waits for the transactions. f may be nil.
func (f *fencer) close() error {
	if f == nil {
		return nil
	}
	f.running.Wait()
	if f.db != nil {
		return f.db.Close()
	}
	f.pool.Close()
	return nil
}

// offer starts a few transactions under the hold of a section, unless enough are running. f may be nil.
func (f *fencer) offer(s *section) {
	if f == nil || s.Kind == core.KindSemaphore {
		return
	}
	h := s.h
	select {
	case f.busy <- struct{}{}:
		f.running.Go(func() {
			for range 1 + rand.IntN(3) {
				f.transact(f.wrap(h), s.number, s.actor)
			}
			if rand.IntN(5) == 0 {
				f.prune()
			}
			<-f.busy
		})
	default:
	}
}

// wrap returns the handle for one transaction. The handle knows only as much of its end as Fence needs.
func (f *fencer) wrap(h core.Handle) core.Handle {
	if f.ClockJumps {
		return &delayedHandle{Handle: h}
	}
	return unawareHandle{h}
}

// An unawareHandle never reports its end, as if its process had been paused right after a look at it.
type unawareHandle struct{ core.Handle }

func (unawareHandle) Err() error            { return nil }
func (u unawareHandle) Unwrap() core.Handle { return u.Handle }

// transact runs one transaction, and records its refusal or its commit as a write. A transaction that
// fails otherwise has no effect. The outcome of a failed commit stays open.
func (f *fencer) transact(h core.Handle, object, actor int) {
	ctx, cancel := context.WithTimeout(context.Background(), randomTimeout())
	defer cancel()
	op := history.Op{Object: fencedObject(object, len(f.w.objects)), Actor: uint64(actor), Action: history.Write, Token: h.Token(), Call: history.Now()}
	// A lock and a writer of one name do not exclude each other here, and would share their row for one resource.
	tx, err := f.begin("ledger of each " + string(f.w.objects[object].Kind))
	if err != nil {
		time.Sleep(20 * time.Millisecond) // The server is down.
		return
	}
	defer tx.rollback()
	switch err := tx.fence(ctx, h); {
	case errors.Is(err, core.ErrLost):
		op.Outcome = history.Refused
		op.Return = history.Now()
		f.w.record.Note(op)
	case errors.Is(err, core.ErrInvalid), errors.Is(err, errors.ErrUnsupported):
		f.w.control().Failed.Add(err)
	}
	// Like a careless caller, go on whatever Fence has returned.
	var last int
	if tx.row(fmt.Sprintf(ledgerLast, object)).Scan(&last) != nil || tx.exec(fmt.Sprintf(ledgerAppend, object, last+1, h.Token())) != nil {
		return
	}
	if rand.IntN(10) == 0 {
		return // A rollback must not raise the token.
	}
	ticket := f.w.record.Begin(op)
	if tx.commit() == nil {
		f.w.record.End(ticket, history.OK, 0)
	}
}

// A fencedTx is a transaction of pgx or of database/sql.
type fencedTx struct {
	fence    func(context.Context, core.Handle) error
	row      func(query string) pgx.Row
	exec     func(statement string) error
	commit   func() error
	rollback func()
}

// begin starts a transaction at any isolation level, which will fence that resource.
func (f *fencer) begin(resource string) (fencedTx, error) {
	ctx := context.Background()
	levels := []sql.IsolationLevel{sql.LevelReadUncommitted, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable}
	level := levels[rand.IntN(len(levels))]
	if f.pool != nil {
		tx, err := f.pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.TxIsoLevel(level.String())})
		return fencedTx{
			fence:    func(ctx context.Context, h core.Handle) error { return postgres.Fence(ctx, tx, h, resource) },
			row:      func(s string) pgx.Row { return tx.QueryRow(ctx, s) },
			exec:     func(s string) error { _, err := tx.Exec(ctx, s); return err },
			commit:   func() error { return tx.Commit(ctx) },
			rollback: func() { _ = tx.Rollback(ctx) },
		}, err
	}
	tx, err := f.db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	return fencedTx{
		fence:    func(ctx context.Context, h core.Handle) error { return sqldb.Fence(ctx, tx, f.Dialect, h, resource) },
		row:      func(s string) pgx.Row { return tx.QueryRowContext(ctx, s) },
		exec:     func(s string) error { _, err := tx.ExecContext(ctx, s); return err },
		commit:   tx.Commit,
		rollback: func() { _ = tx.Rollback() },
	}, err
}

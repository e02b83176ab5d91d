package holds

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/pgschema"
	"github.com/distlock/distlock-go/postgres/internal/session"
)

// The values of locks are rows of one table in the schema of the token sequence. The first
// writer creates the table.
//
// A value is written on the session that holds the lock, in a transaction of its own. The server
// runs the requests of a session in order, and frees the locks of a session only after its
// transaction has ended. So a write takes effect while the lock is held or not at all, whatever
// happens to the client or its requests.

// A tableCreator lets writers that miss the table together share one attempt to create it. Otherwise hundreds of
// new jobs would open a connection each.
type tableCreator struct {
	turn     chan struct{} // has an element while a caller is in create
	attempts atomic.Uint64 // counts the attempts that have a result
	err      error         // the last result; guarded by turn
}

// confirmVisible returns an error if row-level security hides the values from this role. The server then reports no
// error, but no row, and core.Once would take a finished job for a new one. It is for a read that has found no row while
// a policy applies, so other servers pay nothing. It asks on a session of the pool, because a pooler may have no other.
func (o *Object) confirmVisible(ctx context.Context) error {
	d := o.Pool.Dialer
	hidden, err := o.queryValue(ctx, session.ValuesHidden(d.TokenSequence))
	switch {
	case session.SQLState(err) == session.CodeNoPrivilege, isMissingTable(err):
		return nil // The role cannot tell, and a policy that admits it is the usual case.
	case hidden.Token != 0:
		return session.HiddenValueTable(d.TokenSequence, errors.New("the values cannot be read"))
	}
	return valueError(ctx, d, err)
}

// create creates the table, one caller at a time. attemptsBefore is the value of t.attempts before the caller
// found the table missing. If another writer has finished an attempt since then, create returns that result
// instead. An attempt whose context has ended has no result, so the next writer makes its own.
func (t *tableCreator) create(ctx context.Context, p *Pool, attemptsBefore uint64) error {
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if t.attempts.Load() != attemptsBefore {
		return t.err
	}
	err := createValueTable(ctx, p)
	if ctx.Err() == nil {
		t.err = err
		t.attempts.Add(1)
	}
	return err
}

// createValueTable creates the table, on a connection of its own.
func createValueTable(ctx context.Context, p *Pool) error {
	c, err := p.Dialer.Open(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return c.CreateValueTable(ctx, p.Engine.Warn)
}

// ValueKey returns the key of the table of values, which is in the schema of that sequence.
func ValueKey(sequence string) driver.UniqueKey {
	return driver.UniqueKey{Table: session.ValueTable(sequence), Column: "lock", Order: "token"}
}

func isMissingTable(err error) bool {
	state := session.SQLState(err)
	return state == session.CodeNoSuchTable || state == session.CodeNoSuchSchema
}

// valueError classifies the error of reading or writing a value. It marks a transient error as
// such, and adds the remedy for a missing privilege, policy or key.
func valueError(ctx context.Context, d *session.Dialer, err error) error {
	switch state := session.SQLState(err); {
	case err == nil:
		return nil
	case ctx.Err() != nil && errors.Is(err, ctx.Err()):
		return ctx.Err()
	case pgschema.IsRowSecurityError(err):
		return session.HiddenValueTable(d.TokenSequence, err)
	case state == session.CodeNoPrivilege || state == session.CodeNoSuchSchema:
		return session.NoValueTable(d.TokenSequence, err)
	case state == driver.PostgresNoKey:
		return ValueKey(d.TokenSequence).MissingOnPostgres()
	case session.WorthRetrying(err):
		return driver.MayPass(session.Classify(ctx, err))
	}
	return session.Classify(ctx, err)
}

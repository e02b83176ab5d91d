package session

import (
	"context"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
)

// traceStart returns a function that reports the statements of b to the user's tracer, once,
// and returns their contexts. A statement has the context of the first caller that it serves.
// The session's lock is held now, and must not be when the function is called.
func traceStart(c *Conn, b *batch) func() []context.Context {
	if c.tracer == nil {
		return func() []context.Context { return nil }
	}
	contexts := make([]context.Context, len(b.steps))
	for i, st := range b.steps {
		contexts[i] = context.Background()
		if j := slices.IndexFunc(st.ops, func(o *Op) bool { return o.Ctx != nil }); j >= 0 {
			contexts[i] = st.ops[j].Ctx //nolint:fatcontext // Each statement has its own.
		}
	}
	return sync.OnceValue(func() []context.Context {
		for i := range contexts {
			data := pgx.TraceQueryStartData{SQL: b.steps[i].sql}
			contexts[i] = c.tracer.TraceQueryStart(contexts[i], c.pgx, data) //nolint:fatcontext // Each statement has its own.
		}
		return contexts
	})
}

// traceEnd reports the result of b, which is one transaction, for each of its statements. The
// session's lock is not held.
func traceEnd(c *Conn, b *batch, err error) {
	if b.traced == nil {
		return // It was never written.
	}
	for _, ctx := range b.traced() {
		c.tracer.TraceQueryEnd(ctx, c.pgx, pgx.TraceQueryEndData{Err: err})
	}
}

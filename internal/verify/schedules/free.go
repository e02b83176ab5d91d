package schedules

import (
	"context"

	"github.com/distlock/distlock-go/core/record"
)

// A freeSwap is the condition of one call of record.FreeSwapper.SwapFree, which may reach the table twice.
type freeSwap struct {
	upTo    uint64
	refused bool // a copy of the request was refused
}

// accepts reports whether the request replaces a record. The row is locked.
//
// The client believes a refusal, so nobody releases what a later copy of that request stores. No store may
// resend in that way. The schedules do it all the same: such an entry is left to expire, and must break no other rule.
func (f *freeSwap) accepts(n *node, found record.Record) bool {
	if len(found.Value) > 0 || found.Version > f.upTo {
		f.refused = true
		return false
	}
	if f.refused {
		n.gaveUp.Store(true)
	}
	return true
}

// A freeClient is a client that is also a record.FreeSwapper. As on MySQL, a refusal does not return the record.
type freeClient struct{ client }

// GuessFree implements record.FreeSwapper.
func (freeClient) GuessFree() bool { return true }

// SwapFree implements record.FreeSwapper.
func (c freeClient) SwapFree(ctx context.Context, key string, _, next record.Record, upTo uint64) (record.Record, bool, error) {
	free := &freeSwap{upTo: upTo}
	r, err := exchange(ctx, c.n.link, true, func() swapped {
		c.work(requestCost)
		c.row <- struct{}{}
		defer func() { <-c.row }()
		if found := c.read(key); free.accepts(c.n, found) {
			return c.swap(c.n, key, found, next)
		}
		return swapped{}
	})
	return r.Record, r.done, err
}

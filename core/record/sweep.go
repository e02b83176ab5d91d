package record

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
)

// sweepKey is the key of a record whose version tells when the last sweep was. No object has it.
const sweepKey = ".sweep"

// A sweeper sees to it that records which nobody uses do not stay for ever. All processes share
// one sweep for each quarter of the retention.
type sweeper struct {
	mu   sync.Mutex
	next time.Time // when this process asks again whether a sweep is due
}

// wake sweeps in the background if that may be due. Its caller must be a Release that is under
// way. Of many processes that live shortly, some will do.
func (w *sweeper) wake(p *Provider) {
	if _, ok := p.store.(Sweeper); !ok {
		return
	}
	w.mu.Lock()
	now := time.Now()
	due := now.After(w.next) && (!w.next.IsZero() || rand.N(16) == 0)
	if now.After(w.next) {
		w.next = now.Add(p.opts.Retention / 4)
	}
	w.mu.Unlock()
	if due {
		p.engine.GiveBack(func(context.Context) error {
			// A large table may take longer than a release is allowed to. If the sweep fails, another
			// process or the next quarter will do.
			_ = p.sweepIfDue(p.engine.Context())
			return nil
		})
	}
}

func (p *Provider) sweepIfDue(ctx context.Context) error {
	due := false
	c := change{p: p, key: sweepKey, rank: ending, apply: func(s *state, t moment) bool {
		due = t.earliest-int64(s.version) > (p.opts.Retention / 4).Microseconds()
		return due
	}}
	if _, err := c.do(ctx); err != nil || !due {
		return err
	}
	_, err := p.sweep(ctx)
	return err
}

// Sweep deletes the records of objects that nobody has used for the time of Options.Retention,
// and returns how many these were. The record of a lock that has a value ([core.Word]) stays. The
// provider also does this by itself, now and then. If the store is no [Sweeper], the error matches
// errors.ErrUnsupported.
func (p *Provider) Sweep(ctx context.Context) (int, error) {
	err := p.usable(ctx)
	n := 0
	if err == nil {
		n, err = p.sweep(ctx)
	}
	if err != nil {
		return n, &core.Error{Op: "sweep", Err: err}
	}
	return n, nil
}

func (p *Provider) sweep(ctx context.Context) (int, error) {
	store, ok := p.store.(Sweeper)
	if !ok {
		return 0, unavailable(errors.ErrUnsupported)
	}
	r, err := p.read(ctx, sweepKey)
	if err != nil {
		return 0, err
	}
	below := uint64(max(r.Now.Add(-p.opts.Retention).UnixMicro(), 0))
	if scanner, ok := store.(Scanner); ok {
		if err := p.emptyAbandoned(ctx, scanner, below); err != nil {
			return 0, err
		}
	}
	return ask(ctx, p.requests, func(ctx context.Context) (int, error) { return store.Sweep(ctx, below) })
}

// emptyAbandoned removes the value of each abandoned record, so that the store's Sweep deletes it.
//
// It does so by a swap, which fails if anybody has used the record since it was read. The next version
// is only one more, so the record still counts as old. If the process dies before the record is
// deleted, the next sweep deletes it.
func (p *Provider) emptyAbandoned(ctx context.Context, store Scanner, below uint64) error {
	for after := ""; ; {
		page, err := ask(ctx, p.requests, func(ctx context.Context) (map[string]Record, error) {
			return store.Scan(ctx, after, below)
		})
		if err != nil || len(page) == 0 {
			return err
		}
		var swaps []Exchange
		for _, key := range slices.Sorted(maps.Keys(page)) {
			after = key
			if s, err := decode(page[key]); err == nil && s.abandoned(int64(below)) {
				swaps = append(swaps, Exchange{key, page[key], Record{Version: page[key].Version + 1}})
			}
		}
		if _, err := ask(ctx, p.requests, func(ctx context.Context) (any, error) { return nil, swapEach(ctx, store, swaps) }); err != nil {
			return err
		}
	}
}

// swapEach tries the swaps, in as few requests as the store allows.
func swapEach(ctx context.Context, store Store, swaps []Exchange) error {
	if b, ok := store.(Batcher); ok {
		_, _, err := b.SwapAll(ctx, swaps)
		return err
	}
	for _, x := range swaps {
		if _, _, err := store.Swap(ctx, x.Key, x.Old, x.Next); err != nil {
			return err
		}
	}
	return nil
}

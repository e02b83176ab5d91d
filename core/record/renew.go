package record

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
)

// A renewer extends the leases of a provider.
type renewer struct{ p *backend }

// errClockJumped means that the store's clock was set forward during a renewal, so the new lease is too short.
var errClockJumped = notReady(errors.New("the store's clock was set forward"))

// maxRenewals is how many objects are renewed concurrently, if each needs a request of its own.
const maxRenewals = 8

// Renew implements driver.Renewer, by one change for each object. If the store is a Batcher, these
// changes are first tried together.
func (r renewer) Renew(ctx context.Context, claims []driver.Claim) []error {
	p, sent := r.p, time.Now()
	diagnosis := r.diagnoseIfSlow(ctx)
	renewals := make(map[string]*renewal)
	for _, c := range claims {
		h := c.(*hold)
		if renewals[h.c.key] == nil {
			renewals[h.c.key] = newRenewal(h.c.key)
		}
		renewals[h.c.key].lost[h.id] = nil
	}
	todo := maps.Clone(renewals)
	if b, ok := p.store.(Batcher); ok && len(todo) > 1 {
		// Objects that another call is renewing wait for that call. One by one, they would keep a slow
		// store so busy that it replied to none of them in time.
		for busy := r.renewTogether(ctx, b, todo); busy != nil && ctx.Err() == nil; busy = r.renewTogether(ctx, b, todo) {
			select {
			case <-busy:
			case <-ctx.Done():
			}
		}
	}
	var all sync.WaitGroup
	slots := make(chan struct{}, maxRenewals)
	for _, x := range todo {
		slots <- struct{}{}
		all.Go(func() {
			x.result = p.queues.execute(ctx, &x.change, nil)
			<-slots
		})
	}
	all.Wait()
	if cause := diagnosis(); cause != nil {
		p.slowCause.Store(&cause)
	}
	errs := make([]error, len(claims))
	for i, c := range claims {
		h := c.(*hold)
		x := renewals[h.c.key]
		switch cause := p.slowCause.Load(); {
		case cause != nil && errors.Is(x.result, context.DeadlineExceeded):
			errs[i] = *cause
		case x.result != nil:
			errs[i] = x.result
		case x.appliedAt.Before(sent):
			errs[i] = errClockJumped
		default:
			errs[i] = x.lost[h.id]
			p.slowCause.Store(nil)
		}
	}
	return errs
}

// diagnoseIfSlow asks the store for a diagnosis once half of a renewal's time has passed. The returned
// function cancels that, and returns the diagnosis, or nil if there is none yet.
func (r renewer) diagnoseIfSlow(ctx context.Context) (diagnosis func() error) {
	store, ok := r.p.store.(Diagnoser)
	end, limited := ctx.Deadline()
	if !ok || !limited {
		return func() error { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	found := make(chan error, 1)
	timer := time.AfterFunc(time.Until(end)/2, func() {
		cause, _ := requestWithDeadline(asRenewal(ctx), &r.p.requests, func(ctx context.Context) (cause, _ error) {
			return store.Diagnose(ctx), nil
		})
		found <- unavailable(cause)
	})
	return func() error {
		cancel()
		if timer.Stop() {
			return nil
		}
		return <-found
	}
}

// A renewal renews the holds of this process on one object.
type renewal struct {
	change
	lost   map[uint64]error // by the id of each hold: why it has ended, or nil
	result error
}

func newRenewal(key string) *renewal {
	x := &renewal{lost: make(map[uint64]error)}
	x.change = change{key: key, priority: priorityRenewal, startsLease: true, apply: func(s *state, t clockBounds) (write bool) {
		for id := range x.lost {
			if s.renew(id, t) {
				x.lost[id], write = nil, true
			} else {
				x.lost[id] = lostError(s)
			}
		}
		return write
	}}
	return x
}

// renewTogether tries the renewals in one request, or in two if the records or the time must be read
// first, and removes from todo those that succeed. Records that have changed are read and tried once
// more, because waiters change a record from time to time. Renewals whose queue has a writer are
// skipped. If another call has borrowed such a queue, renewTogether returns a channel that is closed
// when that call is done.
func (r renewer) renewTogether(ctx context.Context, b Batcher, todo map[string]*renewal) (busy <-chan struct{}) {
	writers := make(map[string]*batchWriter)
	for key, x := range todo {
		if w, returned := r.p.queues.borrow(&x.change); w != nil {
			writers[key] = w
		} else if returned != nil {
			busy = returned
		}
	}
	defer r.p.queues.returnAll(ctx, writers)
	conflicts := r.renewBatch(asRenewal(ctx), b, todo, writers)
	r.renewBatch(asRenewal(ctx), b, todo, conflicts)
	return busy
}

// renewBatch makes one attempt for each writer, and returns the writers whose record had changed.
func (r renewer) renewBatch(ctx context.Context, b Batcher, todo map[string]*renewal, writers map[string]*batchWriter) (conflicts map[string]*batchWriter) {
	snaps := r.loadAll(ctx, b, writers)
	var swaps []Exchange
	for _, key := range slices.Sorted(maps.Keys(snaps)) { // A fixed order avoids deadlocks.
		if next, write, err := writers[key].applyBatch(snaps[key]); write && err == nil && writers[key].pauseForOthers() == 0 {
			swaps = append(swaps, Exchange{key, snaps[key].Record, next})
		}
	}
	if len(swaps) == 0 {
		return nil
	}
	var now time.Time // After an error, the request may still write to it.
	done, err := requestWithDeadline(ctx, &r.p.requests, func(ctx context.Context) (done []bool, err error) {
		done, now, err = b.SwapAll(ctx, swaps)
		return done, err
	})
	if err != nil {
		return nil
	}
	conflicts = make(map[string]*batchWriter)
	for i, swap := range swaps {
		if w := writers[swap.Key]; done[i] {
			todo[swap.Key].appliedAt, _, _ = w.finishSwap(snaps[swap.Key], swap.Next, swapReply{Record{Now: now}, true}, nil)
			delete(todo, swap.Key)
		} else {
			w.noteSwap(snaps[swap.Key], false)
			w.usedVersion, conflicts[swap.Key] = swap.Old.Version, w
		}
	}
	return conflicts
}

// loadAll returns the writers' records, from the cache or else by one read. It returns nil if the read fails.
func (r renewer) loadAll(ctx context.Context, b Batcher, writers map[string]*batchWriter) map[string]snapshot {
	snaps := make(map[string]snapshot)
	var missing []string
	var maxSeen []uint64
	for key, w := range writers {
		if snap, ok := w.loadCached(); ok {
			snaps[key] = snap
		} else {
			missing, maxSeen = append(missing, key), append(maxSeen, snap.maxSeen)
		}
	}
	if len(missing) == 0 {
		return snaps
	}
	sent := time.Now()
	found, err := requestWithDeadline(ctx, &r.p.requests, func(ctx context.Context) ([]Record, error) { return b.ReadAll(ctx, missing) })
	if err != nil {
		return nil
	}
	r.p.clock.addSample(found[0].Now, sent, time.Now())
	for i, key := range missing {
		if snap, err := freshSnapshot(&r.p.clock, found[i], sent, maxSeen[i]); err == nil {
			snaps[key] = snap
		}
	}
	return snaps
}

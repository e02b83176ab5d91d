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

// Renew implements driver.Renewer.
func (r renewer) Renew(ctx context.Context, claims []driver.Claim) []error {
	errs := make([]error, len(claims))
	newRenewCall(r.p, claims, false, func(results ...driver.RenewResult) {
		for _, result := range results {
			errs[result.Index] = result.Err
		}
	}).run(ctx)
	return errs
}

// RenewEach implements driver.StreamingRenewer.
func (r renewer) RenewEach(ctx context.Context, claims []driver.Claim, report func(...driver.RenewResult)) {
	call := newRenewCall(r.p, claims, true, report)
	defer call.diagnoseIfSlow(ctx, len(claims))()
	call.run(ctx)
}

// A renewCall renews holds with the same lease, by one change for each object.
type renewCall struct {
	p      *backend
	began  time.Time
	lease  time.Duration
	todo   map[string]*renewal // by key; those that are neither finished nor passed to renewAlone
	report func(...driver.RenewResult)

	alone sync.WaitGroup // the goroutines of renewAlone
	slots chan struct{}  // has a value for each of their renewals in progress
}

// newRenewCall prepares a call. For sharesEarlier, see renewal.
func newRenewCall(p *backend, claims []driver.Claim, sharesEarlier bool, report func(...driver.RenewResult)) *renewCall {
	r := &renewCall{p: p, began: time.Now(), todo: make(map[string]*renewal), report: report, slots: make(chan struct{}, maxRenewals)}
	for i, c := range claims {
		h := c.(*hold)
		r.lease = h.c.lease
		x := r.todo[h.c.key]
		if x == nil {
			x = newRenewal(h.c.key, r.began, r.lease)
			x.sharesEarlier = sharesEarlier
			r.todo[h.c.key] = x
		}
		x.holds = append(x.holds, renewedHold{hold: h, index: i, before: h.renewedFrom.Load()})
	}
	return r
}

// run reports a result for each hold. If the store is a Batcher, the changes are first tried together.
func (r *renewCall) run(ctx context.Context) {
	r.renewAlone(ctx, r.contended())
	if b, ok := r.p.store.(Batcher); ok && len(r.todo) > 1 {
		// Objects that another call is renewing wait for that call. One by one, they would keep a slow
		// store so busy that it replied to none of them in time.
		for busy := r.renewTogether(ctx, b); busy != nil && ctx.Err() == nil; busy = r.renewTogether(ctx, b) {
			select {
			case <-busy:
			case <-time.After(r.lease / 16):
			case <-ctx.Done():
			}
		}
	}
	r.renewAlone(ctx, slices.Collect(maps.Values(r.todo)))
	r.alone.Wait()
}

// renewAlone removes renewals from r.todo, and gives each a change of its own, in the background.
func (r *renewCall) renewAlone(ctx context.Context, renewals []*renewal) {
	for _, x := range renewals {
		delete(r.todo, x.key)
	}
	if len(renewals) == 0 {
		return
	}
	r.alone.Go(func() {
		for _, x := range renewals {
			r.slots <- struct{}{}
			r.alone.Go(func() {
				err := r.p.queues.execute(ctx, &x.change, nil)
				<-r.slots
				r.report(x.results(err)...)
			})
		}
	})
}

// contended returns the renewals whose records other attempts use too, if the store is slow and these are few. A batch
// takes longer from its read to its swap, so they would lose it, and have no time left.
func (r *renewCall) contended() (contended []*renewal) {
	if !r.p.isSlow() {
		return nil
	}
	for key, x := range r.todo {
		if s, err := decode(r.p.cache.get(key).Record); err == nil && len(s.entries) > len(x.holds) {
			contended = append(contended, x)
		}
	}
	if len(contended) > maxRenewals {
		return nil
	}
	return contended
}

// diagnoseIfSlow asks the store for a diagnosis once the call has taken so long that its holds are probably lost, and
// reports that as their error. An earlier one would compete with the renewals for a slow store. stop ends the diagnosis.
func (r *renewCall) diagnoseIfSlow(ctx context.Context, claims int) (stop func()) {
	store, ok := r.p.store.(Diagnoser)
	if !ok {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	timer := time.AfterFunc(r.lease*2/5, func() {
		defer close(done)
		if r.p.isSlow() { // That is the cause.
			return
		}
		cause, _ := longRequest(ctx, &r.p.requests, func(ctx context.Context) (cause, _ error) { return store.Diagnose(ctx), nil })
		if cause != nil && ctx.Err() == nil {
			r.report(driver.RenewResults(slices.Repeat([]error{unavailable(cause)}, claims))...)
		}
	})
	return func() {
		cancel()
		if !timer.Stop() {
			<-done
		}
	}
}

// A renewal renews the holds of this process on one object.
type renewal struct {
	change
	holds       []renewedHold
	began       time.Time // of the call
	usefulUntil time.Time // after which no reply can extend a lease

	// sharesEarlier says that the success of an attempt which began earlier ends this one too. The
	// results then count from that attempt's request.
	sharesEarlier bool
}

// A renewedHold is one hold of a renewal.
type renewedHold struct {
	*hold
	index  int        // among the claims of the call
	before *time.Time // hold.renewedFrom when the call began
	lost   error      // why the last apply has found the hold ended, or nil
}

func newRenewal(key string, began time.Time, lease time.Duration) *renewal {
	x := &renewal{began: began, usefulUntil: began.Add(lease)}
	x.change = change{key: key, priority: priorityRenewal, startsLease: true, renewal: x, apply: x.renewIn, hurryAt: began.Add(lease / 12)}
	return x
}

// renewIn is the apply of the change.
func (x *renewal) renewIn(s *state, t clockBounds) (write bool) {
	for i := range x.holds {
		h := &x.holds[i]
		h.lost = nil
		if s.renew(h.id, t) {
			write = true
		} else {
			h.lost = lostError(s)
		}
	}
	return write
}

// markStored tells other attempts for the same holds that the change has succeeded.
func (x *renewal) markStored() {
	from := x.appliedAt
	if from.Before(x.began) { // see errClockJumped
		return
	}
	for i := range x.holds {
		if h := &x.holds[i]; h.lost == nil {
			h.renewedFrom.Store(&from)
		}
	}
}

// isSuperseded reports whether the renewal need not be sent, because all its holds were renewed since the call began.
func (x *renewal) isSuperseded() bool {
	for i := range x.holds {
		if h := &x.holds[i]; h.renewedFrom.Load() == h.before {
			return false
		}
	}
	return x.sharesEarlier
}

// results returns the results of a change that was stored, was superseded, or has ended with err.
func (x *renewal) results(err error) []driver.RenewResult {
	results := make([]driver.RenewResult, len(x.holds))
	for i := range x.holds {
		h := &x.holds[i]
		result := &results[i]
		result.Index = h.index
		switch {
		case err != nil:
			result.Err = err
		case x.appliedAt.IsZero():
			result.From = *h.renewedFrom.Load()
		case x.appliedAt.Before(x.began):
			result.Err = errClockJumped
		default:
			result.From = x.appliedAt
			result.Err = h.lost
		}
	}
	return results
}

// renewTogether tries the renewals in one request, or in two if the records or the time must be read
// first, and finishes those that succeed. Records that have changed are read and tried once
// more, because waiters change a record from time to time. Renewals whose queue has a writer join
// that writer at once. If another call has borrowed such a queue, renewTogether returns a channel that is closed
// when that call is done.
func (r *renewCall) renewTogether(ctx context.Context, b Batcher) (busy <-chan struct{}) {
	r.reportFinished()
	writers := make(map[string]*batchWriter)
	stuckAfter := max(r.lease/4, r.p.queues.stuckLimit())
	var queued []*renewal
	for key, x := range r.todo {
		if w, returned := r.p.queues.borrow(&x.change, stuckAfter); w != nil {
			writers[key] = w
		} else if returned != nil {
			busy = returned
		} else {
			queued = append(queued, x)
		}
	}
	r.renewAlone(ctx, queued)
	renewing := asRenewal(ctx, r.began.Add(r.lease))
	conflicts := r.renewBatch(renewing, b, writers)
	quickerAlone := r.p.isSlow() && len(conflicts) <= maxRenewals
	if len(conflicts) > 0 && !quickerAlone {
		r.reportFinished()
		r.renewBatch(renewing, b, conflicts)
	}
	r.p.queues.returnAll(ctx, writers)
	r.reportFinished()
	var failed []*renewal
	for key := range writers {
		if x := r.todo[key]; x != nil {
			failed = append(failed, x)
		}
	}
	r.renewAlone(ctx, failed)
	return busy
}

// reportFinished reports the renewals that were stored or superseded, and removes them from r.todo.
func (r *renewCall) reportFinished() {
	var results []driver.RenewResult
	for key, x := range r.todo {
		if !x.appliedAt.IsZero() || x.isSuperseded() {
			results = append(results, x.results(nil)...)
			delete(r.todo, key)
		}
	}
	if len(results) > 0 {
		r.report(results...)
	}
}

// renewBatch makes one attempt for each writer, and returns the writers whose record had changed.
func (r *renewCall) renewBatch(ctx context.Context, b Batcher, writers map[string]*batchWriter) (conflicts map[string]*batchWriter) {
	snaps := r.loadAll(ctx, b, writers)
	var swaps []Exchange
	for _, key := range slices.Sorted(maps.Keys(snaps)) { // A fixed order avoids deadlocks.
		w := writers[key]
		if w.batch[0].renewal.isSuperseded() {
			continue
		}
		if next, write, err := w.applyBatch(snaps[key]); write && err == nil && w.pauseForOthers() == 0 {
			swaps = append(swaps, Exchange{key, snaps[key].Record, next})
		}
	}
	if len(swaps) == 0 {
		return nil
	}
	r.p.queues.noteRequest(writers)
	var now time.Time // After an error, the request may still write to it.
	done, err := request(ctx, &r.p.requests, func(ctx context.Context) (done []bool, err error) {
		done, now, err = b.SwapAll(ctx, swaps)
		return done, err
	})
	if err != nil {
		return nil
	}
	conflicts = make(map[string]*batchWriter)
	for i, swap := range swaps {
		w := writers[swap.Key]
		x := w.batch[0].renewal
		if done[i] {
			x.appliedAt, _, _ = w.finishSwap(snaps[swap.Key], swap.Next, swapReply{Record{Now: now}, true}, nil)
			x.markStored()
		} else if !x.isSuperseded() {
			w.noteSwap(snaps[swap.Key], false)
			w.usedVersion = swap.Old.Version
			conflicts[swap.Key] = w
		}
	}
	return conflicts
}

// loadAll returns the writers' records, from the cache or else by one read. It returns nil if the read fails.
func (r *renewCall) loadAll(ctx context.Context, b Batcher, writers map[string]*batchWriter) map[string]snapshot {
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
	found, err := request(ctx, &r.p.requests, func(ctx context.Context) ([]Record, error) { return b.ReadAll(ctx, missing) })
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

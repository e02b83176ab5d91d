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
	const sharesEarlier = false // The results cannot say that a lease counts from an earlier request.
	newRenewCall(r.p, claims, sharesEarlier, func(results ...driver.RenewResult) {
		for _, result := range results {
			errs[result.Index] = result.Err
		}
	}).run(ctx)
	return errs
}

// RenewEach implements driver.StreamingRenewer.
func (r renewer) RenewEach(ctx context.Context, claims []driver.Claim, report func(...driver.RenewResult)) {
	const sharesEarlier = true
	call := newRenewCall(r.p, claims, sharesEarlier, report)
	stopDiagnosis := call.diagnoseIfSlow(ctx, len(claims))
	defer stopDiagnosis()
	call.run(ctx)
}

// A renewCall renews holds with the same lease, by one change for each object.
type renewCall struct {
	p      *backend
	began  time.Time
	lease  time.Duration
	todo   map[string]*renewal // by key; those that are neither finished nor passed to renewAlone
	report func(...driver.RenewResult)

	alone   sync.WaitGroup // the goroutines of renewAlone
	running chan struct{}  // has a value for each of their renewals in progress
}

// newRenewCall groups the claims by their record. sharesEarlier says that a hold also counts as renewed if an earlier
// call, which is still running, renews it first.
func newRenewCall(p *backend, claims []driver.Claim, sharesEarlier bool, report func(...driver.RenewResult)) *renewCall {
	r := &renewCall{
		p:       p,
		began:   time.Now(),
		todo:    make(map[string]*renewal),
		report:  report,
		running: make(chan struct{}, maxRenewals),
	}
	for i, claim := range claims {
		h := claim.(*hold)
		r.lease = h.c.lease // All claims of a call have the same lease.
		ren := r.todo[h.c.key]
		if ren == nil {
			ren = newRenewal(h.c.key, r.began, r.lease)
			ren.sharesEarlier = sharesEarlier
			r.todo[h.c.key] = ren
		}
		ren.holds = append(ren.holds, renewedHold{hold: h, index: i, before: h.renewedFrom.Load()})
	}
	return r
}

// run reports a result for each hold. If the store is a Batcher, the changes are first tried together.
func (r *renewCall) run(ctx context.Context) {
	r.renewAlone(ctx, r.contended())
	if store, ok := r.p.store.(Batcher); ok && len(r.todo) > 1 {
		r.renewInBatches(ctx, store)
	}
	r.renewAlone(ctx, slices.Collect(maps.Values(r.todo)))
	r.alone.Wait()
}

// renewInBatches renews the records together. Records that another call is renewing wait for that call, and go into
// a further batch. One by one, they would keep a slow store so busy that it replied to none of them in time.
func (r *renewCall) renewInBatches(ctx context.Context, store Batcher) {
	for {
		otherCallDone := r.renewTogether(ctx, store)
		if otherCallDone == nil || ctx.Err() != nil {
			return
		}
		select {
		case <-otherCallDone:
		case <-time.After(r.lease / 16): // The other call may be stuck.
		case <-ctx.Done():
		}
	}
}

// renewAlone removes renewals from r.todo, and executes each by requests of its own, in the background. r.running
// limits how many run at a time.
func (r *renewCall) renewAlone(ctx context.Context, renewals []*renewal) {
	for _, ren := range renewals {
		delete(r.todo, ren.key)
	}
	if len(renewals) == 0 {
		return
	}
	r.alone.Go(func() {
		for _, ren := range renewals {
			r.running <- struct{}{}
			r.alone.Go(func() {
				err := r.p.queues.execute(ctx, &ren.change, nil)
				<-r.running
				r.report(ren.results(err)...)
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
	for key, ren := range r.todo {
		if s, err := decode(r.p.cache.get(key).Record); err == nil && len(s.entries) > len(ren.holds) {
			contended = append(contended, ren)
		}
	}
	if len(contended) > maxRenewals {
		return nil
	}
	return contended
}

// diagnoseIfSlow asks the store for a diagnosis once the call has taken so long that its holds are probably lost, and
// reports that as their error. An earlier diagnosis would compete with the renewals for a slow store.
// stop ends the diagnosis.
func (r *renewCall) diagnoseIfSlow(ctx context.Context, claims int) (stop func()) {
	store, ok := r.p.store.(Diagnoser)
	if !ok {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	// A renewal is due after a third of the lease, so after another two fifths only about a quarter is left.
	timer := time.AfterFunc(r.lease*2/5, func() {
		defer close(done)
		if r.p.isSlow() { // The store does reply, only slowly, so there is nothing to find out.
			return
		}
		cause, _ := longRequest(ctx, &r.p.requests, func(ctx context.Context) (cause, _ error) {
			return store.Diagnose(ctx), nil
		})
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
	ren := &renewal{began: began, usefulUntil: began.Add(lease)}
	ren.change = change{
		key:         key,
		priority:    priorityRenewal,
		startsLease: true,
		renewal:     ren,
		apply:       ren.renewIn,
		hurryAt:     began.Add(lease / 12),
	}
	return ren
}

// renewIn is the apply of the change.
func (ren *renewal) renewIn(s *state, t clockBounds) (write bool) {
	for i := range ren.holds {
		h := &ren.holds[i]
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
func (ren *renewal) markStored() {
	from := ren.appliedAt
	if from.Before(ren.began) { // The store's clock was set forward, so the new lease is too short.
		return
	}
	for i := range ren.holds {
		if h := &ren.holds[i]; h.lost == nil {
			h.renewedFrom.Store(&from)
		}
	}
}

// isSuperseded reports whether the renewal need not be sent, because all its holds were renewed since the call began.
func (ren *renewal) isSuperseded() bool {
	for i := range ren.holds {
		if h := &ren.holds[i]; h.renewedFrom.Load() == h.before {
			return false
		}
	}
	return ren.sharesEarlier
}

// results returns the result for each hold, after the renewal has ended with err, which may be nil.
func (ren *renewal) results(err error) []driver.RenewResult {
	results := make([]driver.RenewResult, len(ren.holds))
	for i := range ren.holds {
		h := &ren.holds[i]
		result := &results[i]
		result.Index = h.index
		switch {
		case err != nil:
			result.Err = err
		case ren.appliedAt.IsZero(): // Nothing was stored, because an earlier call has renewed the hold meanwhile.
			result.From = *h.renewedFrom.Load()
		case ren.appliedAt.Before(ren.began): // Only a jump of the store's clock dates a lease back so far.
			result.Err = errClockJumped
		default:
			result.From = ren.appliedAt
			result.Err = h.lost
		}
	}
	return results
}

// renewTogether tries the remaining renewals in one batch, and reports those that succeed. Those that fail go on one
// by one. Records that another call is renewing stay in r.todo; the result is then a channel that is closed when
// that call is done, and otherwise nil.
func (r *renewCall) renewTogether(ctx context.Context, store Batcher) (otherCallDone <-chan struct{}) {
	r.reportFinished() // An earlier call may have renewed some holds meanwhile.
	writers, beingWritten, otherCallDone := r.borrowWriters()
	r.renewAlone(ctx, beingWritten) // These join the next swap of their record's writer.

	renewalCtx := asRenewal(ctx, r.began.Add(r.lease))
	conflicts := r.renewBatch(renewalCtx, store, writers)
	// Waiters change a record from time to time, so conflicts are normal, and get a second batch.
	// The exception is a slow store with so few conflicts that all can be retried on their own at the same time.
	quickerAlone := r.p.isSlow() && len(conflicts) <= maxRenewals
	if len(conflicts) > 0 && !quickerAlone {
		r.reportFinished()
		r.renewBatch(renewalCtx, store, conflicts)
	}
	r.p.queues.returnAll(ctx, writers)
	r.reportFinished()

	var failed []*renewal
	for key := range writers {
		if ren := r.todo[key]; ren != nil {
			failed = append(failed, ren)
		}
	}
	r.renewAlone(ctx, failed)
	return otherCallDone
}

// borrowWriters makes this call the writer of each record in r.todo that has none, and returns these writers by key.
// beingWritten has the renewals whose record has an ordinary writer. If another call has borrowed the writer of a
// record, otherCallDone is closed when that call is done.
func (r *renewCall) borrowWriters() (writers map[string]*batchWriter, beingWritten []*renewal, otherCallDone <-chan struct{}) {
	writers = make(map[string]*batchWriter)
	// If another call's request has hung for this long, this call takes over its records.
	stuckAfter := max(r.lease/4, r.p.queues.stuckLimit())
	for key, ren := range r.todo {
		w, returned := r.p.queues.borrow(&ren.change, stuckAfter)
		switch {
		case w != nil:
			writers[key] = w
		case returned != nil:
			otherCallDone = returned
		default:
			beingWritten = append(beingWritten, ren)
		}
	}
	return writers, beingWritten, otherCallDone
}

// reportFinished reports the renewals that were stored or superseded, and removes them from r.todo.
func (r *renewCall) reportFinished() {
	var results []driver.RenewResult
	for key, ren := range r.todo {
		if !ren.appliedAt.IsZero() || ren.isSuperseded() {
			results = append(results, ren.results(nil)...)
			delete(r.todo, key)
		}
	}
	if len(results) > 0 {
		r.report(results...)
	}
}

// renewBatch tries the renewal of each writer once: in one request, or in two if records or the time must be read
// first. It marks the renewals that were stored, and returns the writers whose record had changed. After an error
// the renewals just stay unfinished.
func (r *renewCall) renewBatch(ctx context.Context, store Batcher, writers map[string]*batchWriter) (conflicts map[string]*batchWriter) {
	snaps := r.loadAll(ctx, store, writers)
	swaps := renewalSwaps(writers, snaps)
	if len(swaps) == 0 {
		return nil
	}
	r.p.queues.noteRequest(writers)
	var now time.Time // After an error, the request may still write to it.
	done, err := request(ctx, &r.p.requests, func(ctx context.Context) (done []bool, err error) {
		done, now, err = store.SwapAll(ctx, swaps)
		return done, err
	})
	if err != nil {
		return nil
	}
	conflicts = make(map[string]*batchWriter)
	for i, swap := range swaps {
		w := writers[swap.Key]
		ren := w.batch[0].renewal // A borrowed writer has no other change.
		reply := swapReply{Now: now, done: done[i]}
		if reply.done {
			ren.appliedAt = w.finishSwap(snaps[swap.Key], swap.Next, reply, nil).appliedAt
			ren.markStored()
		} else if !ren.isSuperseded() {
			w.noteSwap(snaps[swap.Key], reply.done)
			w.usedVersion = swap.Old.Version // The next attempt must not start from this version again.
			conflicts[swap.Key] = w
		}
	}
	return conflicts
}

// renewalSwaps applies each writer's renewal to its record, and returns the swaps that should be sent now.
func renewalSwaps(writers map[string]*batchWriter, snaps map[string]snapshot) (swaps []Exchange) {
	for _, key := range slices.Sorted(maps.Keys(snaps)) { // A fixed order avoids deadlocks.
		w := writers[key]
		if w.batch[0].renewal.isSuperseded() {
			continue
		}
		next, write, err := w.applyBatch(snaps[key])
		if err == nil && write && w.pauseForOthers() == 0 {
			swaps = append(swaps, Exchange{Key: key, Old: snaps[key].Record, Next: next})
		}
	}
	return swaps
}

// loadAll returns the writers' records, from the cache or else by one read. It returns nil if the read fails.
func (r *renewCall) loadAll(ctx context.Context, store Batcher, writers map[string]*batchWriter) map[string]snapshot {
	snaps := make(map[string]snapshot)
	var missing []string
	var maxSeen []uint64 // for each missing key, the greatest version that was seen before the read
	for key, w := range writers {
		if snap, ok := w.loadCached(); ok {
			snaps[key] = snap
		} else {
			missing = append(missing, key)
			maxSeen = append(maxSeen, snap.maxSeen)
		}
	}
	if len(missing) == 0 {
		return snaps
	}
	sent := time.Now()
	found, err := request(ctx, &r.p.requests, func(ctx context.Context) ([]Record, error) { return store.ReadAll(ctx, missing) })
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

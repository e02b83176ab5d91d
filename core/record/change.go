package record

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core/errclass"
)

// A change is one operation of state.go on one record.
//
// The process may die after any swap, and any reply may be lost. So each operation is idempotent:
// it concerns an attempt with a unique id. Whatever a dead process leaves behind expires.
type change struct {
	key      string
	priority priority

	// startsLease says that apply starts a lease, which needs a recent sample of the store's clock.
	startsLease bool

	// apply modifies the state and reports whether to store it. It may be called several
	// times, also after execute has returned an error; only the last call before execute succeeds
	// counts. Other changes of the same batch may modify the state before and afterwards.
	apply func(s *state, t clockBounds) (write bool)

	// renewal is the renewal whose change this is, or nil.
	renewal *renewal

	// isNewAcquire says that the change is an acquire whose attempt has no entry yet.
	isNewAcquire bool

	// persists says that only the caller's context limits the retries after transient errors; see Metered.
	persists bool

	// maxAge is the age up to which a cached record counts as just read.
	maxAge time.Duration

	// onSlow, unless it is nil, is called from time to time by execute while that has no result.
	onSlow func()

	// stillWaits, unless it is nil, reports whether the last apply has left a new waiter without the object, during a
	// pause for a late holder. Such a change gains nothing by hurrying.
	stillWaits func(*state) bool

	// maxBackoff is the longest pause of an acquire in a crowd, if that is above a few milliseconds.
	maxBackoff time.Duration

	hurryAt       time.Time // from when the change no longer pauses for others or backs off; zero if the caller has no deadline
	mayPauseUntil time.Time // from when an acquire no longer pauses for others, whatever its deadline; otherwise zero

	// The result, which is valid once done is closed.
	done      chan struct{}
	state     *state    // that was stored, or read
	appliedAt time.Time // the local time from which the leases that the change has started may be counted
	err       error
	lostReply bool // the outcome of one of the swaps is unknown

	// Guarded by changeQueues.mu.
	pending     pendingSwap // the swaps of the attempt whose outcome is unknown
	failures    int         // attempts that have ended in an error
	lastFailure error       // of a change that persists; it does not change once the caller has given up
	inBatch     bool        // a writer has taken the change from the queue
	cancelled   bool        // the caller has given up
	inFlight    bool        // the change is part of a swap in flight, or of a stored one whose result was not delivered
	sentVersion uint64      // the version that this swap expects

	// What would last have been stored but for a pause for a late holder, or nil, and when. Both are guarded
	// by changeQueues.mu, and do not change once the caller has given up.
	postponed   *state
	postponedAt time.Time

	// rateLimited says that a write limit has stopped the last attempt. It is guarded like postponed.
	rateLimited bool
}

// noteFailure records the error of an attempt, and reports whether the change gets another one. The caller holds
// changeQueues.mu.
func (c *change) noteFailure(err error) (retry bool) {
	// While the store logs in, most callers retry here without a limit. A waiter must get the error, because it
	// reports why it waits. It then retries by itself.
	isWaiter := c.onSlow != nil
	if isWaiter || !errors.Is(err, ErrLoggingIn) {
		c.failures++
	}
	if c.persists && errclass.IsTransient(err) {
		c.lastFailure = err
		return true
	}
	return c.failures < maxFailures && !isPermanent(err)
}

// complete stores the final result of the change, and wakes its caller. The caller holds changeQueues.mu.
func (c *change) complete(s *state, result attemptResult) {
	c.state = s
	c.appliedAt = result.appliedAt
	c.err = result.err
	if c.renewal != nil && result.err == nil {
		c.renewal.markStored()
	}
	close(c.done)
}

// readOnly is the apply of a change that only looks at the record.
func readOnly(*state, clockBounds) bool { return false }

// A priority orders the changes of a batch.
type priority int

const (
	priorityRenewal priority = iota
	priorityRelease          // also values, breaks and sweeps
	priorityAcquire          // also backs off longer after a conflict, in favor of other processes
)

func (p priority) moreUrgentThan(other priority) bool { return p < other }

const (
	maxFailures   = 3  // errors after which a change fails
	maxStaleReads = 20 // stale reads after which it is clear that reads never reach the primary
)

var (
	errStale     = notReady(errors.New("reads return an old state, so a lagging replica serves them; connect to the primary"))
	errSuspended = notReady(errors.New("the clock of this machine has jumped")) // or the machine was suspended in a read
)

// An attemptResult is the outcome of one attempt to store a batch.
type attemptResult struct {
	finished  bool      // the changes have succeeded, or have failed for good
	appliedAt time.Time // after a success, the local time from which new leases may be counted
	err       error
}

// succeeded is the result for a batch that is stored, or that needed no write.
func succeeded(appliedAt time.Time) attemptResult {
	return attemptResult{finished: true, appliedAt: appliedAt}
}

// failedForGood is the result for a batch that no further attempt can store.
func failedForGood(err error) attemptResult { return attemptResult{finished: true, err: err} }

// unfinished is the result of an attempt that may be repeated. err is nil if its swap was lost or postponed.
func unfinished(err error) attemptResult { return attemptResult{err: err} }

// attempt tries once to store the batch.
func (w *batchWriter) attempt(ctx context.Context) attemptResult {
	if len(w.batch) == 0 { // All callers have given up meanwhile.
		return attemptResult{finished: true}
	}
	snap, err := w.load(ctx)
	if err != nil {
		return unfinished(err)
	}
	return w.attemptOn(ctx, snap)
}

// attemptOn applies the batch to a loaded record, and stores the result if that is necessary.
//
// Only a swap proves what a record is. A cached record may be outdated. A record that is older than one seen
// before is stale: it comes from a lagging replica, or the store has lost writes in a failover. So a result from
// either counts only after a swap, even if that swap changes nothing but the version.
func (w *batchWriter) attemptOn(ctx context.Context, snap snapshot) attemptResult {
	next, write, err := w.applyBatch(snap)
	if err != nil {
		return failedForGood(err)
	}
	if !write && !snap.fresh { // No swap would check the cached record, so start again from a newer one.
		w.usedVersion = snap.Version
		return w.attempt(ctx)
	}
	stale := snap.Version < snap.maxSeen
	if !write && !stale {
		w.p.cache.put(w.queue.key, snap.Record, snap.currentAt)
		w.usedVersion = 0 // The next batch may begin with this record.
		return succeeded(snap.clock.local)
	}
	if stale {
		w.staleReads++
		if w.staleReads > maxStaleReads {
			return failedForGood(errStale)
		}
	}
	if pause := w.pauseForOthers(); pause > 0 {
		return w.postpone(ctx, snap, pause)
	}
	return w.write(ctx, snap, next)
}

// postpone ends an attempt without its swap, so that the writer pauses for other processes.
func (w *batchWriter) postpone(ctx context.Context, snap snapshot, pause time.Duration) attemptResult {
	w.usedVersion = snap.Version
	if !snap.fresh && w.latePause > 0 {
		// A cached record lacks the latest renewals, so its holders may only seem late. Look again first.
		return w.attempt(ctx)
	}
	if snap.fresh { // The time of this read lets later ones tell a late lease from a wrong clock.
		w.p.cache.put(w.queue.key, snap.Record, snap.currentAt)
	}
	w.postponedBy = pause
	return unfinished(nil)
}

// write stores the batch, which has made next of snap, by the kind of request that is most likely to succeed.
func (w *batchWriter) write(ctx context.Context, snap snapshot, next Record) attemptResult {
	if locker, ok := w.p.store.(Locker); ok && w.shouldLock(w.p.clock.roundTrip()) {
		w.usedVersion = snap.Version // If the lock fails, only a read shows that the record is gone.
		return w.attemptLocked(ctx, locker)
	}
	if store := w.freeSwapper(snap); store != nil {
		return w.swapFree(ctx, store, snap, next)
	}
	return w.swap(ctx, snap, next)
}

// swap replaces the record of snap with next, by a compare-and-swap.
func (w *batchWriter) swap(ctx context.Context, snap snapshot, next Record) attemptResult {
	if !w.beginSwap(snap.Version) { // A change has left the batch, so next must be computed again.
		return w.attempt(ctx)
	}
	w.usedVersion = snap.Version
	reply, err := request(ctx, &w.p.requests, func(ctx context.Context) (r swapReply, err error) {
		r.Record, r.done, err = w.p.store.Swap(ctx, w.queue.key, snap.Record, next)
		return r, err
	})
	err = w.noteRefusal(snap.Version, err) // Brief throttling is no error.
	if reply.done {
		// Replies with the store's time reveal a jump of its clock, so later swaps may use an older clock
		// sample.
		w.p.swapsReturnTime.Store(!reply.Now.IsZero())
	}
	return w.finishSwap(snap, next, reply, err)
}

// A swapReply is what Store.Swap returns.
type swapReply struct {
	Record
	done bool
}

// finishSwap records the reply to a swap from snap to next, and returns the result of the attempt.
func (w *batchWriter) finishSwap(snap snapshot, next Record, reply swapReply, err error) attemptResult {
	sent := snap.clock.local
	w.endSwap(reply.done, err)
	if err != nil {
		if time.Since(sent) >= w.p.queues.stuckAfter { // Another session may keep the record locked.
			w.setHungVersion(snap.Version)
		}
		return unfinished(err)
	}
	w.noteSwap(snap, reply.done)
	if !reply.done {
		return unfinished(nil)
	}
	next.Tag = reply.Tag
	w.p.cache.put(w.queue.key, next, sent)
	if reply.Now.IsZero() {
		return succeeded(sent)
	}
	// If the store's clock has jumped forward, the leases that were just stored expire earlier by as much.
	w.p.clock.addSample(reply.Now, sent, time.Now())
	jump := w.p.clock.jumpSince(snap.clock, reply.Now, time.Since(sent))
	return succeeded(sent.Add(-jump))
}

// attemptLocked tries once to store the batch, with the record locked in the store from the read to the write.
// Without that lock, processes that are closer to the store could win every swap.
func (w *batchWriter) attemptLocked(ctx context.Context, store Locker) attemptResult {
	// The callback sets these, if the store locks the record.
	var (
		snap     snapshot
		next     Record
		write    bool
		applyErr error
	)
	began := time.Now()
	reply, err := request(ctx, &w.p.requests, func(ctx context.Context) (r swapReply, err error) {
		r.Record, r.done, err = store.Change(ctx, w.queue.key, func(old Record) (Record, bool) {
			w.p.clock.addSample(old.Now, began, time.Now())
			snap, applyErr = freshSnapshot(&w.p.clock, old, began, w.p.cache.get(w.queue.key).Version)
			if applyErr == nil {
				next, write, applyErr = w.applyLocked(snap)
			}
			return next, write
		})
		return r, err
	})
	if err != nil {
		// The store may allow no transactions, or be too slow for them. So a request that hung, including this
		// one, must not make the next attempt lock again.
		defer w.setHungVersion(0)
	}
	gotRecord := !snap.clock.local.IsZero()
	switch {
	case errors.Is(applyErr, errSuspended): // The next attempt samples the clock again.
		return unfinished(applyErr)
	case applyErr != nil:
		return failedForGood(applyErr)
	case !gotRecord: // There is no record, which only a swap creates, or it could not be locked.
		w.contention = contention{lockFailed: true}
		return unfinished(err)
	case write:
		return w.finishSwap(snap, next, reply, err)
	case err != nil:
		return unfinished(err)
	}
	return succeeded(snap.clock.local)
}

// applyLocked applies the batch to a locked record, and begins the swap if it reports true.
//
// A caller that has given up meanwhile must not cost the others the lock. A slow renewal is repeated while the earlier
// call times out, so every attempt could have such a caller. Nothing was sent yet, so the rest is simply applied again.
func (w *batchWriter) applyLocked(snap snapshot) (next Record, write bool, err error) {
	for {
		next, write, err = w.applyBatch(snap)
		if err != nil || !write {
			return next, false, err
		}
		if w.beginSwap(snap.Version) {
			return next, true, nil
		}
	}
}

// A snapshot is the input of a batch: a record that is assumed to be current, and the time.
type snapshot struct {
	Record
	maxSeen   uint64 // the greatest version that the process has seen
	fresh     bool   // the record was just read; otherwise it comes from the cache
	clock     clockBounds
	currentAt time.Time // a local time at or after which the record was current
}

// freshSnapshot returns the snapshot of a record that was just read, by a request that was sent at
// that time. maxSeen is the version that the process had seen before.
func freshSnapshot(clock *storeClock, r Record, sent time.Time, maxSeen uint64) (snapshot, error) {
	bounds, ok := clock.bounds(time.Hour)
	if !ok {
		return snapshot{}, errSuspended
	}
	return snapshot{Record: r, maxSeen: maxSeen, fresh: true, clock: bounds, currentAt: sent}, nil
}

// load returns the record from the cache, or else reads it.
func (w *batchWriter) load(ctx context.Context) (snapshot, error) {
	snap, ok := w.loadCached()
	if ok {
		return snap, nil
	}
	sent := time.Now()
	r, err := w.p.read(ctx, w.queue.key)
	if err != nil {
		return snapshot{}, err
	}
	w.noteRead(r, w.refusedVersion)
	return freshSnapshot(&w.p.clock, r, sent, snap.maxSeen)
}

// loadCached returns the cached record, and reports whether an attempt can start from it without a read. For a
// [FreeSwapper], an unknown record may count as absent.
func (w *batchWriter) loadCached() (snap snapshot, usable bool) {
	maxClockAge, maxRecordAge := w.acceptedAges()
	cached := w.p.cache.get(w.queue.key)
	snap = snapshot{
		Record:    cached.Record,
		maxSeen:   cached.Version,
		fresh:     time.Since(cached.at) < maxRecordAge,
		currentAt: cached.at,
	}
	var timeKnown bool
	snap.clock, timeKnown = w.p.clock.bounds(maxClockAge)
	if w.guessesFree(snap) {
		// There is no cached record, so only the time could be from before a failover.
		snap.currentAt = snap.clock.sampled
	} else if snap.Version <= w.usedVersion { // Nothing is cached, or this writer has tried that version already.
		return snap, false
	}
	if !timeKnown || !w.p.isSettled(&snap) { // After a failover, the cache may describe the former server.
		return snap, false
	}
	return snap, !w.p.mustConfirmTime(snap) && !w.p.prefersRead(snap)
}

// acceptedAges returns how old the last sample of the store's clock may be for this batch, and up to which age a
// cached record counts as just read.
func (w *batchWriter) acceptedAges() (clock, record time.Duration) {
	clock = w.p.opts.Lease
	record = time.Hour
	for _, c := range w.batch {
		if c.startsLease && !w.p.swapsReturnTime.Load() { // The reply would not reveal a jump of the clock.
			clock = min(clock, maxSampleAge)
		}
		record = min(record, c.maxAge)
	}
	return clock, record
}

// mustConfirmTime reports whether a cached record must be read again, together with the store's time.
//
// A watch event has no time, so a cached record may be newer than the last sample of the clock, which may
// have been set in between. Such a record must be read before any entry is expired or corrected.
func (p *backend) mustConfirmTime(snap snapshot) bool {
	if _, watched := p.store.(Watcher); !watched {
		return false
	}
	s, err := decode(snap.Record)
	if err != nil {
		return true
	}
	return slices.ContainsFunc(s.entries, func(e entry) bool {
		return e.expiredInStore(snap.clock) || e.tooLong(snap.clock)
	})
}

// applyBatch returns the record that the batch makes of a snapshot, and whether it must be stored. It leaves the
// new state in the writer, with the pauses that other processes need before a write. It does no I/O.
func (w *batchWriter) applyBatch(snap snapshot) (next Record, write bool, err error) {
	s, err := w.p.stateToChange(w.queue.key, &snap)
	if err != nil {
		return Record{}, false, err
	}
	w.measureSwapSpacing(w.state, s, snap.currentAt)
	w.planForRenewals(s, snap)

	entriesBefore := len(s.entries)
	for _, c := range w.batch {
		s.outdate(c.pending) // Earlier swaps that got no reply must fail if they arrive after this one.
		if c.apply(s, snap.clock) {
			write = true
		}
	}
	w.entriesPause = w.pauseForEntries(entriesBefore, s, snap.clock)
	w.state = s

	version := s.issue(snap.clock)
	next = s.toRecord(version, w.p.clock.resolution)
	next.Timers = s.encodeTimers(snap.clock)
	return next, write, nil
}

// stateToChange decodes a snapshot into a state whose next tokens are above all that may have been issued. If
// the snapshot may be from before a failover, its clock is marked as unsettled.
func (p *backend) stateToChange(key string, snap *snapshot) (*state, error) {
	s, err := p.loadState(key, snap.Record)
	if err != nil {
		return nil, err
	}
	s.maxIssued = max(s.version, snap.maxSeen)
	s.fresh = snap.fresh
	p.allowForFailover(snap, s)
	isNew := s.version <= 1 // 0: there is no record; 1: another program has created it
	if isNew && snap.clock.inexact {
		// A record with this key may have been deleted just now, with tokens from a clock that is ahead.
		lead := p.clock.resolution + p.clock.tokenLead
		s.maxIssued = max(s.maxIssued, uint64(snap.clock.latest+lead.Microseconds()))
	}
	return s, nil
}

// planForRenewals works out how the batch should make room for holders of s whose renewals are due or late, and
// notes that in the writer and in s.
func (w *batchWriter) planForRenewals(s *state, snap snapshot) {
	w.late = s.lateLeases(snap.clock, w.p.clock.resolution)
	w.latePause, w.strictPause = w.pauseForLateHolders(s, snap)
	s.pausedForRenewal = w.latePause > 0
	s.renewalDue = !w.p.isSlow() && !s.hasCrowd() && s.hasDueHolder(snap.clock, w.p.clock.resolution)
}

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

	// begins says that the change is an acquire whose attempt has no entry yet.
	begins bool

	// persists says that only the caller's context limits the retries after transient errors; see Metered.
	persists bool

	// maxAge is the age up to which a cached record counts as just read.
	maxAge time.Duration

	// slow, unless it is nil, is called from time to time by execute while that has no result.
	slow func()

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
	appliedAt time.Time // see execute
	err       error
	lostReply bool // the outcome of one of the swaps is unknown

	// Guarded by changeQueues.mu.
	pending     pendingSwap // the swaps of the attempt whose outcome is unknown
	failures    int
	lastFailure error  // of a change that persists; it does not change once the caller has given up
	inBatch     bool   // a writer has taken the change from the queue
	cancelled   bool   // the caller has given up
	inFlight    bool   // the change is part of a swap in flight, or of a stored one whose result was not delivered
	sentVersion uint64 // the version that this swap expects

	// What would last have been stored but for a pause for a late holder, or nil, and when. Both are guarded
	// by changeQueues.mu, and do not change once the caller has given up.
	postponed   *state
	postponedAt time.Time

	// rateLimited says that a write limit has stopped the last attempt. It is guarded like postponed.
	rateLimited bool
}

// retriesAfter reports whether the change gets another attempt after an error. The caller holds changeQueues.mu.
func (c *change) retriesAfter(err error) bool {
	if c.persists && !c.cancelled && errclass.IsTransient(err) {
		c.lastFailure = err
		return true
	}
	return c.failures < maxFailures && !isPermanent(err)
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

const (
	maxFailures   = 3  // errors after which a change fails
	maxStaleReads = 20 // stale reads after which it is clear that reads never reach the primary

)

var (
	errStale     = notReady(errors.New("reads return an old state, so a lagging replica serves them; connect to the primary"))
	errSuspended = notReady(errors.New("the clock of this machine has jumped")) // or the machine was suspended in a read
)

// attempt tries once to store the batch, and reports whether its changes are finished. If they are
// not, there was a conflict or a transient error, or the writer pauses for others.
//
// Only a swap proves what a record is. A cached record may be outdated. A record that is older than
// one seen before comes from a lagging replica, or the store has lost writes in a failover. So a
// result from either counts only after a swap, even if that swap changes nothing but the version.
func (w *batchWriter) attempt(ctx context.Context) (at time.Time, finished bool, err error) {
	if len(w.batch) == 0 { // All callers have given up meanwhile.
		return at, true, nil
	}
	snap, err := w.load(ctx)
	if err != nil {
		return at, false, err
	}
	return w.attemptOn(ctx, snap)
}

// attemptOn is attempt for a record that has been loaded.
func (w *batchWriter) attemptOn(ctx context.Context, snap snapshot) (at time.Time, finished bool, err error) {
	next, write, err := w.applyBatch(snap)
	switch {
	case err != nil:
		return at, true, err
	case write:
	case !snap.fresh:
		w.usedVersion = snap.Version
		return w.attempt(ctx)
	case snap.Version >= snap.maxSeen:
		w.p.cache.put(w.queue.key, snap.Record, snap.currentAt)
		w.usedVersion = 0 // The next batch may begin with this record.
		return snap.clock.local, true, nil
	}
	if snap.Version < snap.maxSeen {
		if w.staleReads++; w.staleReads > maxStaleReads {
			return at, true, errStale
		}
	}
	if w.postponedBy = w.pauseForOthers(); w.postponedBy > 0 {
		w.usedVersion = snap.Version
		if snap.fresh { // Later looks can then tell a late lease from a wrong clock; see likelyAge.
			w.p.cache.put(w.queue.key, snap.Record, snap.currentAt)
		} else if w.latePause > 0 { // A cached record lacks the latest renewals.
			w.postponedBy = 0
			return w.attempt(ctx)
		}
		return at, false, nil
	}
	if locker, ok := w.p.store.(Locker); ok && w.shouldLock(w.p.clock.roundTrip()) {
		w.usedVersion = snap.Version // If the lock fails, only a read shows that the record is gone.
		return w.attemptLocked(ctx, locker)
	}
	if store := w.freeSwapper(snap); store != nil {
		return w.swapFree(ctx, store, snap, next)
	}
	if !w.beginSwap(snap.Version) {
		return w.attempt(ctx)
	}
	w.usedVersion = snap.Version
	reply, err := request(ctx, &w.p.requests, func(ctx context.Context) (r swapReply, err error) {
		r.Record, r.done, err = w.p.store.Swap(ctx, w.queue.key, snap.Record, next)
		return r, err
	})
	err = w.noteRefusal(snap.Version, err)
	if reply.done {
		w.p.swapsReturnTime.Store(!reply.Now.IsZero())
	}
	return w.finishSwap(snap, next, reply, err)
}

// A swapReply is what Store.Swap returns.
type swapReply struct {
	Record
	done bool
}

// finishSwap records the outcome of a swap, and returns what attempt returns.
func (w *batchWriter) finishSwap(snap snapshot, next Record, reply swapReply, err error) (at time.Time, finished bool, _ error) {
	w.endSwap(reply.done, err)
	if err == nil {
		w.noteSwap(snap, reply.done)
	} else if time.Since(snap.clock.local) >= w.p.queues.stuckAfter {
		w.setHungVersion(snap.Version)
	}
	if err != nil || !reply.done {
		return at, false, err
	}
	next.Tag = reply.Tag
	w.p.cache.put(w.queue.key, next, snap.clock.local)
	if reply.Now.IsZero() {
		return snap.clock.local, true, nil
	}
	w.p.clock.addSample(reply.Now, snap.clock.local, time.Now())
	return snap.clock.local.Add(-w.p.clock.jumpSince(snap.clock, reply.Now, time.Since(snap.clock.local))), true, nil
}

// attemptLocked is attempt with the record locked in the store. Otherwise processes that are closer
// to the store would win every swap.
func (w *batchWriter) attemptLocked(ctx context.Context, l Locker) (at time.Time, finished bool, err error) {
	var snap snapshot
	var next Record
	var write bool
	var applyErr error
	began := time.Now()
	reply, err := request(ctx, &w.p.requests, func(ctx context.Context) (r swapReply, err error) {
		r.Record, r.done, err = l.Change(ctx, w.queue.key, func(old Record) (Record, bool) {
			w.p.clock.addSample(old.Now, began, time.Now())
			snap, applyErr = freshSnapshot(&w.p.clock, old, began, w.p.cache.get(w.queue.key).Version)
			if applyErr == nil {
				next, write, applyErr = w.applyLocked(snap)
			}
			return next, write
		})
		return r, err
	})
	if err != nil { // The store may allow no transactions, or be too slow for them.
		defer w.setHungVersion(0)
	}
	switch {
	case applyErr != nil:
		return at, !errors.Is(applyErr, errSuspended), applyErr
	case snap.clock.local.IsZero(): // There is no record, which only a swap creates, or it could not be locked.
		w.contention = contention{lockFailed: true}
		return at, false, err
	case err == nil && !write:
		return snap.clock.local, true, nil
	case !write:
		return at, false, err
	}
	return w.finishSwap(snap, next, reply, err)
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
	snap := snapshot{Record: r, maxSeen: maxSeen, fresh: true, currentAt: sent}
	var ok bool
	if snap.clock, ok = clock.bounds(time.Hour); !ok {
		return snapshot{}, errSuspended
	}
	return snap, nil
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

// loadCached returns the cached record. It is usable if this writer has not used that version yet
// and the store's time is known. For a [FreeSwapper], an unknown record may count as absent.
//
// A watch event has no time, so a cached record may be newer than the last sample of the clock, which may
// have been set in between. Such a record must be read before any entry is expired or corrected.
func (w *batchWriter) loadCached() (snap snapshot, usable bool) {
	sampleAge, recordAge := w.p.opts.Lease, time.Hour
	for _, c := range w.batch {
		if c.startsLease && !w.p.swapsReturnTime.Load() {
			sampleAge = min(sampleAge, maxSampleAge)
		}
		recordAge = min(recordAge, c.maxAge)
	}
	cached := w.p.cache.get(w.queue.key)
	snap = snapshot{Record: cached.Record, maxSeen: cached.Version, fresh: time.Since(cached.at) < recordAge, currentAt: cached.at}
	snap.clock, usable = w.p.clock.bounds(sampleAge)
	unused := snap.Version > w.usedVersion
	if w.guessesFree(snap) {
		unused = true
		snap.currentAt = snap.clock.sampled // Of a guess, only the time can come from a former primary.
	}
	usable = usable && unused && w.p.isSettled(&snap)
	if _, watched := w.p.store.(Watcher); watched && usable {
		s, err := decode(snap.Record)
		usable = err == nil && !slices.ContainsFunc(s.entries, func(e entry) bool { return e.expiredInStore(snap.clock) || e.tooLong(snap.clock) })
	}
	return snap, usable && !w.p.prefersRead(snap)
}

// applyBatch returns the record that the batch makes of a snapshot, and whether it must be stored.
func (w *batchWriter) applyBatch(snap snapshot) (next Record, write bool, err error) {
	s, err := w.p.loadState(w.queue.key, snap.Record)
	if err != nil {
		return Record{}, false, err
	}
	s.maxIssued = max(s.version, snap.maxSeen)
	s.fresh = snap.fresh
	w.p.allowForFailover(&snap, s)
	if s.version <= 1 && snap.clock.inexact {
		// A record with this key may have been deleted just now, with tokens from a clock that is ahead.
		s.maxIssued = max(s.maxIssued, uint64(snap.clock.latest+(w.p.clock.resolution+w.p.clock.tokenLead).Microseconds()))
	}
	w.noteLook(w.state, s, snap.currentAt)
	w.late = s.lateLeases(snap.clock, w.p.clock.resolution)
	w.latePause, w.strictPause = w.pauseForLateHolders(s, snap)
	s.pausedForRenewal = w.latePause > 0
	s.renewalDue = !w.p.isSlow() && !s.hasCrowd() && s.hasDueHolder(snap.clock, w.p.clock.resolution)
	entriesBefore := len(s.entries)
	for _, c := range w.batch {
		s.outdate(c.pending)
		write = c.apply(s, snap.clock) || write
	}
	w.entriesPause = w.pauseForEntries(entriesBefore, s, snap.clock)
	w.state = s
	next = s.toRecord(s.issue(snap.clock), w.p.clock.resolution)
	next.Timers = s.encodeTimers(snap.clock)
	return next, write, nil
}

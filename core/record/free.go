package record

import (
	"context"
	"time"
)

// A FreeSwapper is a Store with an exact clock and without tags that can replace a free record whose version the caller does not
// know. An acquire then takes one request also if the name is new, or if another process has used it last.
//
// The provider computes the new record as if it had just read an empty one with the version upTo. Every token and the
// new version are above upTo, and no record with a holder, a waiter or a value is replaced. So the result is one
// that a read and a Swap could have had, and that earlier releases understand:
//
//   - The request is late: the lease counts from before it was sent, as for any swap.
//   - The reply is lost: the request is a pending swap for all versions up to upTo. The attempt's next
//     write or its release stores a greater version, even if the clock was set back, and the request then fails.
//   - The request arrives twice: after a success the version is above upTo. A copy of a refused request can
//     still succeed, so a store that resends must return an error, as for Swap. No handle results, and the entry expires.
//   - The clock was set back: the record's version is above upTo, and the provider reads it.
//   - The record was swept: its tokens are older than the retention, and so below upTo.
type FreeSwapper interface {
	Store

	// SwapFree is Swap for an old record without a value. It may also succeed if there is no record, or if the record
	// has no value and a version of at most upTo, which is at least old.Version.
	//
	// With false, SwapFree may return what Read would have returned. Otherwise the record's Now must be zero.
	SwapFree(ctx context.Context, key string, old, next Record, upTo uint64) (Record, bool, error)

	// GuessFree reports whether an acquire of an unknown key should begin with SwapFree, and not with Read. It does no I/O.
	GuessFree() bool
}

// freeSwapper returns the store if the batch may use SwapFree on a snapshot, and otherwise nil. A writer uses it once.
func (w *batchWriter) freeSwapper(snap snapshot) FreeSwapper {
	store, ok := w.p.store.(FreeSwapper)
	if !ok || w.triedFree {
		return nil
	}
	seemsFree := !snap.fresh && len(snap.Value) == 0
	if !seemsFree || !w.hasOnlyNewAcquires() {
		return nil
	}
	return store
}

// guessesFree reports whether the batch should take an unknown record for absent.
//
// A token is ahead of the time by the uncertainty of the clock, and can go back if its record is deleted within that lead.
// So the guess needs a time that is nearly as exact as the one that a read would bring.
func (w *batchWriter) guessesFree(snap snapshot) bool {
	store := w.freeSwapper(snap)
	if store == nil || snap.Version != 0 {
		return false
	}
	uncertainty := time.Duration(snap.clock.latest-snap.clock.earliest) * time.Microsecond
	return uncertainty < 2*w.p.clock.roundTrip()+10*time.Millisecond && store.GuessFree()
}

// freeUpTo returns the greatest version that a record may have, if a swap from the known version replaces it at that time.
// state.issue returns only greater numbers.
func freeUpTo(known uint64, t clockBounds) uint64 { return max(known, uint64(max(t.latest-1, 0))) }

// swapFree stores next if the record is free, although its exact version is not known. If the store refuses and
// returns the record, the attempt goes on with that record, as if it had been read.
func (w *batchWriter) swapFree(ctx context.Context, store FreeSwapper, snap snapshot, next Record) attemptResult {
	upTo := freeUpTo(snap.Version, snap.clock) // the greatest version that the swap may replace
	if !w.beginSwap(upTo) {                    // A change has left the batch, so next must be computed again.
		return w.attempt(ctx)
	}
	w.usedVersion = snap.Version
	w.triedFree = true // Further attempts of this writer use an ordinary swap.
	reply, err := request(ctx, &w.p.requests, func(ctx context.Context) (r swapReply, err error) {
		r.Record, r.done, err = store.SwapFree(ctx, w.queue.key, snap.Record, next, upTo)
		return r, err
	})
	refusedWithRecord := err == nil && !reply.done && !reply.Now.IsZero()
	if !refusedWithRecord {
		return w.finishSwap(snap, next, reply, err)
	}
	w.endSwap(reply.done, nil)
	sent := snap.clock.local
	w.p.clock.addSample(reply.Now, sent, time.Now())
	current, err := freshSnapshot(&w.p.clock, reply.Record, sent, snap.maxSeen)
	if err != nil {
		return unfinished(err)
	}
	return w.attemptOn(ctx, current)
}

package record

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A lockClaimer is the claimer of a core.Lock, which also has a value and can import holds.
type lockClaimer struct{ *claimer }

// ReadWord implements driver.Worded. It waits for a read that is no older than what this process
// has seen, because a holder must read what the previous holder has written.
func (l lockClaimer) ReadWord(ctx context.Context) (core.Value, error) {
	var value core.Value // After an error, apply may still write to it.
	c := change{key: l.key, priority: priorityRelease, apply: func(s *state, _ clockBounds) bool {
		value = s.value
		return false
	}}
	if err := l.p.queues.execute(ctx, &c, nil); err != nil {
		return core.Value{}, driver.MarkTransient(err)
	}
	return value, nil
}

// SwapsValues implements valueswap.Offer. A store that may have forgotten a holder needs holds, because only a grant
// waits for the end of that holder's lease.
func (l lockClaimer) SwapsValues() bool { return !l.p.restartGrace.applies() }

// SwapValue implements valueswap.Offer. It is one compare-and-swap of the record. So a request that is late or arrives
// twice fails once the record has changed, as it does at the next hold, and a death leaves no entry behind.
func (l lockClaimer) SwapValue(ctx context.Context, oldText string, oldToken uint64, text string) bool {
	if !l.SwapsValues() { // The read of the old value may have been the first request, before which a store cannot tell.
		return false
	}
	swapped := false // After an error, apply may still write to it.
	c := change{key: l.key, priority: priorityRelease, apply: func(s *state, t clockBounds) bool {
		s.name = l.longName
		swapped = s.swapValue(core.Value{Text: oldText, Token: oldToken}, text, t)
		return swapped
	}}
	return l.p.queues.execute(ctx, &c, nil) == nil && swapped
}

// ForFixedTime implements driver.FixedTimed. The timeouts and the tolerance for the clock stay those of the other
// locks, because no handle relies on this lease.
func (l lockClaimer) ForFixedTime(d time.Duration) (driver.Claimer, error) { return l.withLease(d) }

// Import implements driver.Portable. It replaces the exported hold that text names by a new hold of this process.
func (l lockClaimer) Import(ctx context.Context, text string) (driver.Claim, error) {
	exportedID, err := strconv.ParseUint(text, 36, 64)
	if err != nil {
		return nil, fmt.Errorf("%w: the text was exported by another backend", core.ErrInvalid)
	}
	if err := l.p.restartGrace.pending(ctx, l.lease); err != nil {
		return nil, err
	}
	h := l.newHold(ctx)
	if err := h.takeOver(ctx, exportedID); err != nil {
		h.abandon() // A swap that got no reply may still arrive.
		return nil, err
	}
	return h, nil
}

// takeOver makes h the holder in place of an exported hold. It returns core.ErrLost if that hold has ended.
func (h *hold) takeOver(ctx context.Context, exportedID uint64) error {
	var token uint64
	c := change{key: h.c.key, priority: priorityAcquire, startsLease: true}
	c.apply = func(s *state, t clockBounds) (write bool) {
		s.name = h.c.longName
		token, write = s.takeOver(exportedID, h.newEntry(), t)
		return write
	}
	if err := h.c.p.queues.execute(ctx, &c, &h.pending); err != nil {
		return err
	}
	if token == 0 {
		return core.ErrLost
	}
	h.hasEntry = true
	if err := h.c.p.restartGrace.confirm(ctx, h.c.lease, c.appliedAt); err != nil {
		return err
	}
	h.token = token
	h.leaseStart = c.appliedAt
	return nil
}

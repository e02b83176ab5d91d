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

// SwapsValues implements valueswap.Offer.
func (l lockClaimer) SwapsValues() bool { return l.p.metering.enabled && l.p.restartGrace.store == nil }

// SwapValue implements valueswap.Offer.
func (l lockClaimer) SwapValue(ctx context.Context, oldText string, oldToken uint64, text string) bool {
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

// Import implements driver.Portable.
func (l lockClaimer) Import(ctx context.Context, text string) (driver.Claim, error) {
	exported, err := strconv.ParseUint(text, 36, 64)
	if err != nil {
		return nil, fmt.Errorf("%w: the text was exported by another backend", core.ErrInvalid)
	}
	if err := l.p.restartGrace.pending(ctx, l.lease); err != nil {
		return nil, err
	}
	h := l.newHold(ctx)
	e, token := h.newEntry(), uint64(0)
	c := change{key: l.key, priority: priorityAcquire, startsLease: true, apply: func(s *state, t clockBounds) (write bool) {
		s.name = l.longName
		token, write = s.takeOver(exported, e, t)
		return write
	}}
	if err = l.p.queues.execute(ctx, &c, &h.pending); err == nil && token == 0 {
		err = core.ErrLost
	}
	if h.hasEntry = err == nil; h.hasEntry {
		err = l.p.restartGrace.confirm(ctx, l.lease, c.appliedAt)
	}
	if err != nil {
		h.abandon() // A swap that got no reply may still arrive.
		return nil, err
	}
	h.token, h.leaseStart = token, c.appliedAt
	return h, nil
}

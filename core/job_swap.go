package core

import (
	"context"

	"github.com/distlock/distlock-go/core/internal/runrecord"
	"github.com/distlock/distlock-go/core/internal/valueswap"
)

// swapValue tries to do the work of updateValue by one write instead of three, if the backend offers that.
// seen is a value that the caller has read, or nil. Unless done is true, the caller must go on under the lock, where
// it may find that the swap has happened after all.
//
// A swap leaves what a hold would leave that has read the old value, written the new one and ended. So processes
// that swap and processes that hold can share a value. After a lost reply, the caller's hold makes a delayed swap fail.
func swapValue(ctx context.Context, lock Lock, seen *Value, update func(text string) (string, error)) (done bool, err error) {
	offer, ok := unwrapTo[valueswap.Offer](lock)
	if !ok || !offer.SwapsValues() {
		return false, nil
	}
	if seen == nil {
		value, err := ReadValue(ctx, lock)
		if err != nil {
			return true, err
		}
		seen = &value
	}
	text, err := update(seen.Text)
	if err != nil { // Only a hold makes sure that no delayed write changes the reason.
		return ctx.Err() != nil, err
	}
	return offer.SwapValue(ctx, seen.Text, seen.Token, text), nil
}

// swapOrUpdate is update for a change that may be called twice, and then may find its own result.
//
// If change has written the job's value, the backend has confirmed the job's lock after the record was read. So a later
// run writes its record later, and the swap fails if it arrives after that.
func (s jobStore) swapOrUpdate(ctx context.Context, seen *Value, change func(old runrecord.Record) (runrecord.Record, error)) error {
	if done, err := swapValue(ctx, s.recordLock(), seen, onText(change)); done {
		return err
	}
	return s.update(ctx, change)
}

// Package valueswap lets jobs write the values of their internal locks without a hold, where writes are costly.
package valueswap

import "context"

// An Offer is a lock, or its claimer, that may be able to write its value without a hold.
type Offer interface {
	// SwapsValues reports whether SwapValue may be called. It does no I/O.
	SwapsValues() bool

	// SwapValue writes text with a new token, if the lock is unused and its value is still the old one. False
	// means that the outcome is unknown: the write may even happen later, but not after the next hold has begun.
	SwapValue(ctx context.Context, oldText string, oldToken uint64, text string) bool
}

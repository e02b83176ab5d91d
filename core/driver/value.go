package driver

import (
	"context"
	"errors"
	"fmt"

	"github.com/distlock/distlock-go/core"
)

// A Worded claimer takes a lock whose value can be read; see core.Value. Only locks of
// core.KindLock have values. The claims of such a claimer should implement [WordedClaim].
type Worded interface {
	Claimer

	// ReadWord returns the value that was written last, or the zero Value. It needs no claim.
	// While a claim is held, ReadWord must return the value as the earlier claims left it,
	// whatever requests of theirs still arrive.
	//
	// After an error marked by [MayPass], the engine retries until the caller's context ends.
	// The error matches errors.ErrUnsupported if this provider stores no values. ReadWord must
	// return promptly when ctx ends.
	ReadWord(ctx context.Context) (core.Value, error)
}

// A WordedClaim can write the value of its lock.
type WordedClaim interface {
	Claim

	// WriteWord replaces the value by text, with the claim's token. text is valid UTF-8 of up
	// to core.MaxValue bytes, and may contain any character.
	//
	// The backend itself must reject the write, with an error that matches core.ErrLost, if
	// the claim has ended or a later one has been granted. A check before the write is not
	// enough, because the request may be delayed in between. The hold is lost then. Any other
	// error means that the outcome is unknown. If [MayPass] marks it, the engine retries with
	// the same text until the hold or the caller's context ends, so the write must be
	// idempotent. A request that arrives late, or a second time, must not replace what a later
	// call for the same claim has written.
	//
	// WriteWord must return promptly when ctx ends, which it also does when the hold ends. It
	// may be called during Release, but never during another write of the claim.
	WriteWord(ctx context.Context, text string) error
}

// errNoValue is the error of a lock that has no value.
var errNoValue = fmt.Errorf("%w: this lock cannot store a value", errors.ErrUnsupported)

package driver

import (
	"context"
	"errors"
	"fmt"

	"github.com/distlock/distlock-go/core"
)

// A Worded claimer takes a lock whose word can be read; see core.Word. Only a
// core.KindLock is asked for one. The claims of such a claimer should be
// [WordedClaim].
type Worded interface {
	Claimer

	// ReadWord returns the word of the lock that was written last, or the zero Word.
	// It needs no claim. Once a claim stands, it must return the word as the claims
	// before have left it, whatever these still send.
	//
	// An error marked by [MayPass] is waited out: ReadWord is called again until the
	// caller's context ends. The error matches errors.ErrUnsupported if this provider
	// keeps no words. ReadWord must return promptly when ctx ends.
	ReadWord(ctx context.Context) (core.Word, error)
}

// A WordedClaim can write the word of its lock.
type WordedClaim interface {
	Claim

	// WriteWord replaces the word by text, with the claim's token. text is valid
	// UTF-8, which may contain any character, of up to core.MaxWord bytes.
	//
	// The backend itself must refuse the write, with an error that matches
	// core.ErrLost, if the claim no longer stands, or if a later one has been granted:
	// a check before the write is not enough, because the request may be delayed in
	// between. The hold is lost then. Any other error means that the outcome is not
	// known. If [MayPass] marks it, the engine calls again with the same text, until
	// the hold or the caller's context ends; writing a text twice is the same as once.
	// A request that arrives late, or a second time, must not replace what a later call
	// for the same claim has written.
	//
	// WriteWord must return promptly when ctx ends, which it also does with the hold.
	// It may be called during Release, but never during another write of the claim.
	WriteWord(ctx context.Context, text string) error
}

// errWordless is the error of a lock that has no word.
var errWordless = fmt.Errorf("%w: a lock keeps no word here", errors.ErrUnsupported)

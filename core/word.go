package core

import "context"

// MaxWord is the longest text of a [Word], in bytes.
const MaxWord = 1024

// A Word is a short text that a holder has left with its [Lock], such as how far a
// job has come, or the address of a leader. It outlives the hold, the process and
// the provider, for as long as the backend remembers the lock's fencing tokens; the
// documentation of each backend says how long that is.
//
// Only a holder can write it, and a former one is refused, so the word never goes
// back to that of an earlier hold. An RWLock and a Semaphore have none.
type Word struct {
	Text  string
	Token uint64 // the fencing token of the hold that wrote it; 0: none was written
}

// A WordReader is a [Lock] whose word can be read, with or without a hold. Find it by
// type assertion: lock.(core.WordReader). The locks of every backend are one.
type WordReader interface {
	// ReadWord returns the word that was written last, or the zero Word if there is
	// none. A holder reads the word of the holds before its own: none of them can
	// change it any more.
	//
	// While the backend cannot be reached for a reason that may pass, ReadWord waits
	// until ctx ends, as [Lock.Acquire] does. The error matches
	// [errors.ErrUnsupported] if the backend keeps no words.
	ReadWord(ctx context.Context) (Word, error)
}

// A WordWriter is a [Handle] whose holder can write the word of the lock. Find it by
// type assertion: handle.(core.WordWriter). The handles of every backend are one.
type WordWriter interface {
	// WriteWord replaces the word of the lock. text is any UTF-8 of up to [MaxWord]
	// bytes; otherwise the error matches [ErrInvalid].
	//
	// If the hold has ended, nothing is written, and the error is that of
	// [Handle.Err]: it matches [ErrLost] or [ErrReleased]. If the hold ends during the
	// call the error is the same, but the value may have been written before that.
	//
	// While the backend cannot be reached for a reason that may pass, WriteWord tries
	// again until ctx or the hold ends. After an error that matches [ErrUnavailable] or
	// ctx.Err() it is not known whether the word was written; it may even be written a
	// moment later, but never once a later write has succeeded or the next hold has begun.
	// The error matches [errors.ErrUnsupported] if the backend keeps no words.
	WriteWord(ctx context.Context, text string) error
}

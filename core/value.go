package core

import "context"

// MaxValue is the longest text of a [Value], in bytes.
const MaxValue = 1024

// MaxWord is the former name of [MaxValue].
//
// Deprecated: Use [MaxValue].
const MaxWord = MaxValue

// A Value is a short text that a holder stores with its [Lock], such as the progress of a
// job or the address of a leader. The value outlives the hold, the process and the
// provider; the documentation of each backend says for how long.
//
// Only the current holder can write the value, so it never goes back to that of an earlier
// hold. An RWLock and a Semaphore have no value.
//
// A Value is a struct with two fields:
//
//	Text  string
//	Token uint64 // the fencing token of the hold that wrote the value; 0 if none did
type Value = Word

// Word is the former name of [Value]. It stays the declared type, because tools that compare APIs
// report a change of that as incompatible.
//
// Deprecated: Use [Value], which is the same type.
type Word struct {
	Text  string
	Token uint64 // the fencing token of the hold that wrote the value; 0 if none did
}

// ReadValue returns the value that was written last, or the zero Value if there is none.
// The caller need not hold the lock. A holder reads what the holds before its own have left,
// and none of them can change the value any more.
//
// During a transient outage of the backend, ReadValue retries until ctx ends, as
// [Lock.Acquire] does. The error matches [errors.ErrUnsupported] if lock has no value.
func ReadValue(ctx context.Context, lock Lock) (Value, error) {
	r, err := optional[WordReader](lock, "ReadWord")
	if err != nil {
		return Value{}, &Error{Op: "read value", Name: lock.Name(), Err: err}
	}
	return r.ReadWord(ctx)
}

// WriteValue replaces the value of the lock that h holds. text is any UTF-8 of up to
// [MaxValue] bytes; otherwise the error matches [ErrInvalid].
//
// If the hold has ended, nothing is written, and the error is that of [Handle.Err]: it
// matches [ErrLost] or [ErrReleased]. If the hold ends during the call the error is the
// same, but the value may have been written.
//
// During a transient outage of the backend, WriteValue retries until ctx or the hold ends.
// After an error that matches [ErrUnavailable] or ctx.Err() the outcome is unknown. The
// value may even be written a moment later, but never after a later write has succeeded or
// the next hold has begun. The error matches [errors.ErrUnsupported] if the lock has no value.
func WriteValue(ctx context.Context, h Handle, text string) error {
	w, err := optional[WordWriter](h, "WriteWord")
	if err != nil {
		return &Error{Op: "write value", Name: h.Name(), Err: err}
	}
	return w.WriteWord(ctx, text)
}

// A WordReader is a [Lock] that supports [ReadValue], as the locks of every backend do.
type WordReader interface {
	// ReadWord is what [ReadValue] calls.
	ReadWord(ctx context.Context) (Value, error)
}

// A WordWriter is a [Handle] that supports [WriteValue], as the handles of every backend do.
type WordWriter interface {
	// WriteWord is what [WriteValue] calls.
	WriteWord(ctx context.Context, text string) error
}

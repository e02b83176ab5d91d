package driver

import (
	"testing"
	"time"
)

// While an acquire waits, a selfWait checks whether the caller itself holds the lock, and for that refers to the
// caller's context. A successful acquire drops it, or the new lock would keep the handles in that context from being collected.
func TestHoldDoesNotKeepTheContextOfItsWait(t *testing.T) {
	w := waitReasons{self: &selfWait{ctx: t.Context(), timer: time.NewTimer(time.Hour)}}
	var acquireErr error // The acquire has succeeded.
	wantSame(t, "the error of endSelfWait", w.endSelfWait(acquireErr), nil)
	wantSame(t, "the selfWait afterwards", w.self, nil)
}

package driver

import (
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock-go/core"
)

// AfterEnd calls a function with the reason when the hold ends, or at once if the hold has already ended.
// A function whose registration was stopped is not called.
func TestAfterEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeBackend{}
		h := acquire(t, f.lock(f.engine(t, nil), "a")).(*handle)
		var early, late error
		h.AfterEnd(func(err error) { early = err })
		stop := h.AfterEnd(func(error) { t.Error("a function was called after its stop") })
		stop()

		h.Release(t.Context())
		h.AfterEnd(func(err error) { late = err })
		wantError(t, "the function added before the release", early, core.ErrReleased)
		wantError(t, "the function added after the release", late, core.ErrReleased)
	})
}

package driver

import (
	"testing"
	"time"
)

func TestHoldDoesNotKeepTheContextOfItsWait(t *testing.T) {
	w := waitReasons{self: &selfWait{ctx: t.Context(), timer: time.NewTimer(time.Hour)}}
	if err := w.endSelfWait(nil); err != nil || w.self != nil {
		t.Errorf("the watch is %v, %v", w.self, err)
	}
}

package script

import (
	"errors"
	"testing"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A call that has failed alone may be retried in a merged call. With its earlier error, the
// caller would not learn that it holds the lock.
func TestSplitClearsTheErrorOfAnEarlierRequest(t *testing.T) {
	for f := FormRelease; f < numForms; f++ {
		part := &wire.Call{Part: &Part{Form: f}, Err: errors.New("NOSCRIPT No matching script")}
		merged := &wire.Call{Parts: []*wire.Call{part}, Result: int64(1_000_000), Clock: new(wire.Clock)}
		again := Merger{}.Split(merged)
		if len(again) != 0 || part.Result == nil || part.Err != nil {
			t.Errorf("form %d: result %v, error %v, %d calls to resend; want only a result", f, part.Result, part.Err, len(again))
		}
	}
}

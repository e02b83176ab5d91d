package core_test

import (
	"context"
	"io/fs"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// A firstReadFails is a lock that fails one read of its value, without the retries of the engine.
type firstReadFails struct {
	core.Lock
	failed atomic.Bool
}

func (l *firstReadFails) ReadWord(ctx context.Context) (core.Value, error) {
	if !l.failed.Swap(true) {
		return core.Value{}, core.ErrUnavailable
	}
	return core.ReadValue(ctx, l.Lock)
}

func TestElectionCampaignsAlthoughItsFirstReadFails(t *testing.T) {
	election := core.NewElection(&firstReadFails{Lock: open(t, nil).NewLock("a")}, "me")
	expectError(t, election.Run(t.Context(), succeed), nil)
}

// A candidate that has had the lock has reached its backend, even if it lost the lock before it could lead.
func TestElectionWaitsOutAMistakeAfterAnEarlyLoss(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		operator := f.host("operator")
		repaired := time.Now().Add(10 * time.Second)
		var broken atomic.Bool
		f.fault = func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpWriteWord && !broken.Swap(true) {
				lose(t, operator, "a")
			}
			acquires := m.Op == memory.OpWait || m.Op == memory.OpClaim
			if acquires && broken.Load() && time.Now().Before(repaired) {
				return fs.ErrPermission
			}
			return nil
		}
		expectError(t, core.NewElection(f.host("a").NewLock("a"), "me").Run(t.Context(), succeed), nil)
	})
}

package core_test

import (
	"context"
	"io/fs"
	"sync/atomic"
	"testing"
	"testing/synctest"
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

// Before it campaigns, Run reads the lock's value to check that the lock suits an election. If a short outage makes
// that read fail, Run still campaigns and leads.
func TestElectionCampaignsAlthoughItsFirstReadFails(t *testing.T) {
	lock := &firstReadFails{Lock: open(t, nil).NewLock("a")}
	expectNilError(t, core.NewElection(lock, "me").Run(t.Context(), succeed))
	if !lock.failed.Load() {
		t.Error("no read has failed, because Run has not read the value")
	}
}

// A refused permission ends Run only at start-up, where it points to a wrong setting. A candidate that has once got the
// lock has working settings, so it retries until the permission is back. That holds even if it lost the lock before it
// could lead.
func TestElectionWaitsOutAMistakeAfterAnEarlyLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := memory.NewServer()
		operator := open(t, &memory.Options{Server: server})
		repaired := time.Now().Add(10 * time.Second)
		var broken atomic.Bool
		loseThenDeny := func(_ context.Context, m memory.Message) error {
			// The candidate has the lock, and is about to write its description, when an operator breaks the lock.
			if m.Op == memory.OpWriteWord && !broken.Swap(true) {
				lose(t, operator, "leader")
			}
			// From then until the repair, the backend refuses each acquire.
			acquires := m.Op == memory.OpWait || m.Op == memory.OpClaim
			if acquires && broken.Load() && time.Now().Before(repaired) {
				return fs.ErrPermission
			}
			return nil
		}
		candidate := open(t, &memory.Options{Server: server, Fault: loseThenDeny, Observer: core.ObserverFunc(ignoreEvents)})

		expectNilError(t, core.NewElection(candidate.NewLock("leader"), "me").Run(t.Context(), succeed))
		if time.Now().Before(repaired) {
			t.Errorf("Run has returned at %v, want after the repair at %v", time.Now(), repaired)
		}
	})
}

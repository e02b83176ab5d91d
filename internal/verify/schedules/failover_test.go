package schedules

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distlock/distlock-go/core/locktest"
)

// failoverShare is how many schedules each primitive has for one with failovers.
const failoverShare = 2

func runFailovers(t *testing.T, s FailoverSchedule) (err error) {
	t.Helper()
	synctest.Test(t, func(*testing.T) { err = s.Run() })
	return err
}

// testFailovers is a part of TestSchedules.
func testFailovers(t *testing.T) {
	t.Parallel()
	n := (*count + failoverShare - 1) / failoverShare
	for i := range n {
		s := FailoverSchedule{Seed: *seed + uint64(i)}
		if err := runFailovers(t, s); err != nil {
			t.Fatalf("seed %d: %v\n%s", s.Seed, err, replay(t, Schedule{Seed: s.Seed}))
		}
	}
	t.Logf("%d schedules from seed %d", n, *seed)
}

// TestNightlyDefectsOfFailovers checks that each defect is noticed in the ordinary schedules, for the right reason.
func TestNightlyDefectsOfFailovers(t *testing.T) {
	locktest.Nightly(t)
	const overlap = "none of these can be next"
	records := []bool{false}
	both := []bool{false, true}
	anyWorkload := []failoverWorkload{""}
	withHandles := []failoverWorkload{useLock, useRWLock, useSemaphore, useHandOvers, useTwoLocks, useElection, useJob}
	for _, c := range []struct {
		defect    Defect
		sessions  []bool
		workloads []failoverWorkload
		wantText  string
	}{
		{CheckReusesConn, both, withHandles, overlap},
		{MarkerLooksOlder, both, anyWorkload, overlap},
		{ConnectedNotCalled, both, anyWorkload, overlap},
		{OthersNotLeft, both, anyWorkload, overlap},
		{AddressTooSlow, both, anyWorkload, overlap},
		{IdentityShared, both, anyWorkload, overlap},
		{FailbackUntouched, both, anyWorkload, overlap},
		{ExportWithoutEpoch, records, []failoverWorkload{useExports}, "another hold came after"},
		{FixedTimeNotAwaited, records, []failoverWorkload{useFixedTime}, "within the fixed time"},
		{PauseLooksHeld, both, anyWorkload, "reports a holder in a pause"},
		{PauseSkipsJob, both, anyWorkload, "does not run after the pause"},
		{MarkerWrittenOnce, both, anyWorkload, "grants do not resume"},
		{SessionLeftOpen, []bool{true}, anyWorkload, "nobody has released"},
	} {
		t.Run(strings.ReplaceAll(string(c.defect), " ", "-"), func(t *testing.T) {
			t.Parallel()
			for _, sessions := range c.sessions {
				for _, workload := range c.workloads {
					caughtInFailovers(t, c.defect, sessions, workload, c.wantText)
				}
			}
		})
	}
}

// caughtInFailovers runs the seeds that have that backend and workload, until the defect is noticed.
func caughtInFailovers(t *testing.T, defect Defect, sessions bool, workload failoverWorkload, wantText string) {
	t.Helper()
	runs := 0
	for s := (FailoverSchedule{Seed: 1, Defect: defect}); runs < 3000; s.Seed++ {
		p := s.plan()
		otherWorkload := workload != "" && p.workload != workload
		if p.sessions != sessions || otherWorkload {
			continue
		}
		runs++
		if err := runFailovers(t, s); err != nil && strings.Contains(err.Error(), wantText) {
			t.Logf("sessions %t, %s: seed %d, after %d schedules", sessions, p.workload, s.Seed, runs)
			return
		}
	}
	t.Errorf("sessions %t, workload %q: %d schedules have not noticed it", sessions, workload, runs)
}

// TestFailoverSeeds runs schedules with an order of events that few seeds have.
func TestFailoverSeeds(t *testing.T) {
	for name, seed := range map[string]uint64{
		"a swap reaches another server than the read of the time": 12014,
		"the new primary issues the version of a cached record":   26289,
		"the first read of a job hangs until after the pause":     953,
	} {
		t.Run(name, func(t *testing.T) {
			if err := runFailovers(t, FailoverSchedule{Seed: seed}); err != nil {
				t.Error(err)
			}
		})
	}
}

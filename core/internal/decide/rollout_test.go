package decide

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/runrecord"
)

// byHalfHours returns the record of a run by a schedule that is due at half past each hour.
func byHalfHours(slot time.Duration) Stored { return ran(slot+30*time.Minute, runrecord.Succeeded) }

func TestALoopLeavesALivingScheduleUnlessAnOldReleaseHasFlaggedIt(t *testing.T) {
	s := Start{Plan: halfPastTen.Current(), LoopBegan: at(10 * hour)}
	for _, c := range []struct {
		two      bool
		deployed int64
		restores bool
	}{{false, 0, false}, {true, 1, false}, {true, 0, true}} {
		r := byHalfHours(9 * hour).Record
		r.TwoSchedules = c.two
		r.Deployed = c.deployed
		if s.Restores(halfPastTen, r) != c.restores {
			t.Errorf("want %+v", c)
		}
	}
}

func TestAScheduleWhoseHostsAreGoneIsNoSecondOne(t *testing.T) {
	s := Start{Plan: halfPastTen.Current(), LoopBegan: at(0)}
	for lastRun, two := range map[time.Duration]bool{8 * hour: false, 9 * hour: true} {
		seen := byHalfHours(lastRun)
		seen.Record.Former = halfPastTen.Plan(at(lastRun)).Span()
		if got := s.Restore(halfPastTen, seen, seen.Record).TwoSchedules; got != two {
			t.Errorf("after a run at %v, TwoSchedules is %v", seen.Done, got)
		}
	}
}

package decide

import (
	"testing"

	"github.com/distlock/distlock-go/core/internal/runrecord"
)

func TestAStartThatRunsNothingCountsMissedSlots(t *testing.T) {
	start := Start{Plan: halfPastTen.Current(), Called: halfPastTen.Now}
	stored := ran(7*hour, runrecord.Succeeded)
	stored.Record.MissedSince = 3
	stored.Record.MissedTotal = 20
	if r := start.Pass(halfPastTen, stored, stored.Record); r.MissedSince != 5 || r.MissedTotal != 22 {
		t.Errorf("after two more missed slots the record is %+v", r)
	}
}

package calendar

import (
	"testing"
	"time"
)

// The day's run was started at 23:30 of the day before.
func TestAStartIsEarlyUpToTheSlack(t *testing.T) {
	slot := time.Date(2027, 1, 2, 0, 0, 0, 0, time.UTC)
	previous := slot.Add(-30 * time.Minute)
	for offset, early := range map[time.Duration]bool{-earlySlack: true, earlySlack: true, earlySlack + time.Second: false} {
		begin, err := EarlyStart(Plan{Slot: slot, Next: slot.Add(Day)}, previous.Add(Day+offset), slot, previous, 0)
		if err != nil || begin.IsZero() == early {
			t.Errorf("a day and %v later: %v, %v", offset, begin, err)
		}
	}
}

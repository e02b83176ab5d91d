package core_test

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
)

// A statedSchedule says itself whether it follows the clock, as a cron expression with a star does.
type statedSchedule struct {
	core.Schedule
	followsClock bool
}

func (s statedSchedule) FollowsClock() bool { return s.followsClock }

// A job is due every two hours, and the clock jumps from 02:00 to 03:00. InZone asks the schedule's method
// FollowsClock whether the run of 02:00 is left out, or is made at the moment of the jump.
func TestInZoneAsksTheSchedule(t *testing.T) {
	berlin, _ := time.LoadLocation("Europe/Berlin")
	beforeJump := time.Date(2026, 3, 29, 1, 0, 0, 0, berlin)
	for _, test := range []struct {
		followsClock bool
		wantHour     int
	}{
		{followsClock: true, wantHour: 4},  // 02:00 is left out, and 04:00 is the next due time.
		{followsClock: false, wantHour: 3}, // The run of 02:00 is made at the jump.
	} {
		schedule := statedSchedule{Schedule: dueEvery(2 * time.Hour), followsClock: test.followsClock}
		if due := core.InZone(schedule, berlin).Next(beforeJump); due.Hour() != test.wantHour {
			t.Errorf("with FollowsClock %v the next due time is %v, want %d:00", test.followsClock, due, test.wantHour)
		}
	}
}

// Samoa skipped 30 December 2011. As in cron, a due time within so large a jump is left out.
func TestInZoneLeavesOutASkippedDay(t *testing.T) {
	apia, _ := time.LoadLocation("Pacific/Apia")
	schedule := core.InZone(dailyAt(9*time.Hour), apia)
	got := schedule.Next(time.Date(2011, 12, 29, 10, 0, 0, 0, apia))
	if want := time.Date(2011, 12, 31, 9, 0, 0, 0, apia); got.Day() != want.Day() || got.Hour() != want.Hour() {
		t.Errorf("the next due time is %v, want %v", got, want)
	}
}

// A job is due every two hours, and the clock jumps from 02:00 to 03:00. As in cron, the run of 02:00 is left out if
// the minute or the hour of the expression begins with a star. Otherwise it is made at the moment of the jump.
func TestCronInZoneReadsTheExpression(t *testing.T) {
	const (
		leftOut   = 4 // the hour of the next run
		atTheJump = 3
	)
	berlin, _ := time.LoadLocation("Europe/Berlin")
	beforeJump := time.Date(2026, 3, 29, 1, 0, 0, 0, berlin)
	for expression, wantHour := range map[string]int{
		"0 */2 * * *":                         leftOut, // a star in the hour
		"* 0-22/2 * * *":                      leftOut, // a star in the minute
		"CRON_TZ=Europe/Berlin 0 0 */2 * * *": leftOut, // a star in the hour, after a zone and the second
		"@hourly":                             leftOut, // short for "0 * * * *"
		"TZ=UTC @hourly":                      leftOut,
		"0 0-22/2 * * *":                      atTheJump, // the same times as */2, without a star
		"* 0 0-22/2 * * *":                    atTheJump, // The star is in the seconds.
		"@daily":                              atTheJump, // short for "0 0 * * *"
		"":                                    atTheJump, // no expression, so no star
	} {
		// The due times come from the schedule. CronInZone only looks for the star in the expression.
		if due := core.CronInZone(dueEvery(2*time.Hour), expression, berlin).Next(beforeJump); due.Hour() != wantHour {
			t.Errorf("%q: the next due time is %v, want %d:00", expression, due, wantHour)
		}
	}
}

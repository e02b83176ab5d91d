package cronlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"
)

// Hosts agree on a run by that time, however late each starts it.
func TestAssumesCronShowsARunningJobItsDueTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cron.New(cron.WithLocation(time.UTC))
		due := time.Now().Add(time.Hour)
		shown := make(chan time.Time)
		if _, err := c.AddFunc("0 * * * *", func() { shown <- c.Entries()[0].Prev }); err != nil {
			t.Fatal(err)
		}
		c.Start()
		defer c.Stop()
		if prev := <-shown; !prev.Equal(due) {
			t.Errorf("Prev is %v, want %v", prev, due)
		}
	})
}

// The first call of Next starts the takeover.
func TestAssumesCronFirstAsksAScheduleAtItsStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cron.New()
		schedule := new(atOnce)
		ran := make(chan struct{})
		c.Schedule(schedule, cron.FuncJob(func() { close(ran) }))
		synctest.Wait()
		if schedule.asked.Load() {
			t.Fatal("cron has asked before its start")
		}
		c.Start()
		defer c.Stop()
		<-ran
	})
}

func TestAssumesCronMarksAStarAndAMissingZone(t *testing.T) {
	schedule, err := cron.ParseStandard("0 0 * * 0-6")
	spec, ok := schedule.(*cron.SpecSchedule)
	if !ok {
		t.Fatalf("the parser returned a %T: %v", schedule, err)
	}
	if spec.Dom&starBit == 0 || spec.Dow&starBit != 0 || spec.Location != time.Local {
		t.Errorf("the schedule is %+v", spec)
	}
}

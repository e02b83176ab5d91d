package gocronlock_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"

	"github.com/distlock/distlock-go/core/memory"
)

// A steppedClock is set back during each timer, so the timer fires early by the wall clock.
type steppedClock struct {
	clockwork.Clock
	step time.Duration
}

func (c steppedClock) AfterFunc(d time.Duration, f func()) clockwork.Timer {
	return c.Clock.AfterFunc(d-c.step, f)
}

func TestTickAfterTheClockWasSetBack(t *testing.T) {
	for _, step := range []time.Duration{time.Second, time.Hour} {
		for _, definition := range []gocron.JobDefinition{gocron.CronJob("0 0 * * *", false), gocron.DurationJob(day)} {
			synctest.Test(t, func(t *testing.T) {
				var ran runLog
				clock := gocron.WithClock(steppedClock{clockwork.NewRealClock(), step})
				newReplica(t, host(t, memory.NewServer()), clock).add("report", definition, ran.run, nil)
				time.Sleep(3*day + time.Hour)
				ran.expect(t, "01-02 00:00, 01-03 00:00, 01-04 00:00")
			})
		}
	}
}

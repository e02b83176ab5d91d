package gocronlock

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/distlock/distlock-go/core"
)

// ticks is a gocron.Cron that computes the ticks of a cron, daily, weekly or monthly job in place
// of gocron, whose own differ in two ways. They count every second day, week or month from the start
// of each scheduler. And they do not treat daylight saving time as cron(8) does.
type ticks struct {
	calendar *calendar // nil: the job has a cron expression
	anchored bool      // the job has a start date, from which its interval counts

	// Set by IsValid.
	zone     *time.Location
	schedule core.Schedule

	anchor sync.Once

	onNext func() // is called by Next, which gocron first calls when it starts the job; or nil
}

// sharedTicks returns the definition and the options that give a job the same ticks on all hosts.
// The ticks are nil if they are left to gocron.
func sharedTicks(s gocron.Scheduler, definition gocron.JobDefinition, options []gocron.JobOption) (*ticks, gocron.JobDefinition, []gocron.JobOption) {
	ownPolicy := hasOption(options, gocron.WithDaylightSavingsTimePolicy(gocron.DaylightSavingsTimeSkip))
	schedule := scheduleOf(definition, time.UTC)
	if c := newCalendar(schedule); c != nil && (c.interval > 1 || !ownPolicy) {
		t := &ticks{calendar: c, anchored: hasOption(options, gocron.WithStartAt(gocron.WithStartDateTimePast(time.Unix(0, 0))))}
		return t, gocron.CronJob(c.description, false), append(options, gocron.WithCronImplementation(t))
	}
	if _, ok := schedule.(gocron.CronJobSchedule); ok && interval(schedule) == 0 && !ownPolicy && hasDefaultCron(s) {
		t := &ticks{}
		return t, definition, slices.Insert(options, 0, gocron.WithCronImplementation(t)) // That of the job wins.
	}
	return nil, definition, options
}

// scheduleOf returns the schedule of a definition, which gocron shows only for a job. It returns nil
// if gocron refuses the definition.
func scheduleOf(definition gocron.JobDefinition, zone *time.Location) gocron.JobSchedule {
	s, err := gocron.NewScheduler(gocron.WithLocation(zone))
	if err != nil {
		return nil
	}
	defer func() { _ = s.Shutdown() }() // It was never started.
	added, err := s.NewJob(definition, gocron.NewTask(func() {}))
	if err != nil {
		return nil
	}
	return added.Schedule()
}

// hasDefaultCron reports whether gocron's own parser reads the expressions of s, by the error for
// one that is invalid.
func hasDefaultCron(s gocron.Scheduler) bool {
	added, err := s.NewJob(gocron.CronJob("invalid", false), gocron.NewTask(func() {}))
	if err == nil {
		_ = s.RemoveJob(added.ID())
	}
	return errors.Is(err, gocron.ErrCronJobParse)
}

// hasOption reports whether one of the options sets what like sets, to any value: it changes a job,
// and like overwrites that change. J is gocron's unexported type for jobs.
func hasOption[O ~func(*J, time.Time) error, J any](options []O, like O) bool {
	after := func(options ...O) (job J) {
		for _, option := range options {
			_ = option(&job, time.Time{}) // NewJob reports an invalid option.
		}
		return job
	}
	return slices.ContainsFunc(options, func(option O) bool {
		return !reflect.DeepEqual(after(option), after()) && reflect.DeepEqual(after(option, like), after(like))
	})
}

// hasErrorListener reports whether the options have a [gocron.AfterJobRunsWithError]. Functions cannot be
// compared, so it looks at gocron's field. If gocron renames the field, errors are logged needlessly.
func hasErrorListener[O ~func(*J, time.Time) error, J any](options []O) bool {
	var job J
	for _, option := range options {
		_ = option(&job, time.Time{}) // NewJob reports an invalid option.
	}
	listener := reflect.ValueOf(job).FieldByName("afterJobRunsWithError")
	return listener.IsValid() && !listener.IsZero()
}

// IsValid implements gocron.Cron. The parser of gocron has accepted the expression already.
func (t *ticks) IsValid(crontab string, zone *time.Location, now time.Time) (err error) {
	if t.zone = zone; t.calendar != nil {
		t.schedule = core.InZone(t.calendar, zone)
		return nil
	}
	fields := strings.Fields(crontab)
	if _, name, ok := strings.Cut(fields[0], "TZ="); ok {
		if t.zone, err = time.LoadLocation(name); err != nil {
			return err
		}
		fields = fields[1:]
	}
	wall := gocron.NewDefaultCron(true)
	t.schedule = core.CronInZone(wall, crontab, t.zone)
	return wall.IsValid(strings.Join(fields, " "), time.UTC, now)
}

// Next implements gocron.Cron. gocron first asks for the tick after the start date, if there is one.
func (t *ticks) Next(last time.Time) time.Time {
	if t.calendar != nil && t.anchored {
		t.anchor.Do(func() { t.calendar.first = t.calendar.unit(last.In(t.zone)) })
	}
	if t.onNext != nil {
		t.onNext()
	}
	next := t.schedule.Next(last)
	// gocron skips a tick at which the clock shows the same time as at the last one.
	if next.Format(time.DateTime) == last.Format(time.DateTime) {
		return next.In(time.FixedZone(last.Zone()))
	}
	return next
}

// A calendar is a daily, weekly or monthly schedule that computes in UTC, for core.InZone.
type calendar struct {
	description string
	interval    int
	first       int                      // a unit in which the job is due
	unit        func(day time.Time) int  // numbers the days, weeks or months
	hasDay      func(day time.Time) bool // within a unit
	times       []time.Time              // in order; only their clocks matter
}

// newCalendar returns nil for another sort of schedule.
func newCalendar(schedule gocron.JobSchedule) *calendar {
	var c calendar
	switch s := schedule.(type) {
	case gocron.DailyJobSchedule:
		c = calendar{description: "days", interval: int(s.Interval), times: s.AtTimes, unit: dayNumber}
		c.hasDay = func(time.Time) bool { return true }
	case gocron.WeeklyJobSchedule:
		c = calendar{description: fmt.Sprint("weeks on ", s.DaysOfWeek), interval: int(s.Interval), times: s.AtTimes}
		c.unit = func(day time.Time) int { return (dayNumber(day) + int(time.Thursday)) / 7 } // As in gocron, from Sunday.
		c.hasDay = func(day time.Time) bool { return slices.Contains(s.DaysOfWeek, day.Weekday()) }
	case gocron.MonthlyJobSchedule:
		days := slices.Concat(s.Days, s.DaysFromEnd)
		c = calendar{description: fmt.Sprint("months on ", days), interval: int(s.Interval), times: s.AtTimes}
		c.unit = func(day time.Time) int { return (day.Year()-1970)*12 + int(day.Month()-time.January) }
		c.hasDay = func(day time.Time) bool {
			length := day.AddDate(0, 1, -day.Day()).Day()
			return slices.Contains(days, day.Day()) || slices.Contains(days, day.Day()-length-1)
		}
	default:
		return nil
	}
	c.description = fmt.Sprintf("every %d %s at", c.interval, c.description)
	for _, at := range c.times {
		c.description += " " + at.Format(time.TimeOnly)
	}
	return &c
}

// dayNumber returns the number of t's date. January 1, 1970, a Thursday, is 0.
func dayNumber(t time.Time) int {
	return int(time.Date(t.Year(), t.Month(), t.Day(), 0, 0, 0, 0, time.UTC).Unix() / (24 * 60 * 60))
}

// Next implements core.Schedule. It looks ahead for 8 years of units, the longest gap between leap years.
func (c *calendar) Next(after time.Time) time.Time {
	for days := range 8 * 366 * c.interval {
		day := after.AddDate(0, 0, days)
		if (c.unit(day)-c.first)%c.interval != 0 || !c.hasDay(day) {
			continue
		}
		for _, at := range c.times {
			if due := time.Date(day.Year(), day.Month(), day.Day(), at.Hour(), at.Minute(), at.Second(), 0, time.UTC); due.After(after) {
				return due
			}
		}
	}
	return time.Time{}
}

// FollowsClock is false because the times are fixed.
func (*calendar) FollowsClock() bool { return false }

// A calendarJob shows the schedule that the caller has defined, and not its replacement.
type calendarJob struct {
	gocron.Job
	schedule gocron.JobSchedule
}

// Schedule implements gocron.Job.
func (j calendarJob) Schedule() gocron.JobSchedule { return j.schedule }

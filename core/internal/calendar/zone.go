package calendar

import (
	"slices"
	"strings"
	"time"
)

// InZone returns the due times of a schedule that computes in UTC, on the clock of zone; see core.InZone.
func InZone(wall Schedule, zone *time.Location) Schedule { return zonedSchedule{wall, zone} }

// Cron adds to a schedule the expression that a parser has made it of.
func Cron(schedule Schedule, expression string) Schedule {
	fields := slices.DeleteFunc(strings.Fields(expression), func(field string) bool { return strings.Contains(field, "TZ=") })
	star := slices.Contains(fields, "@hourly")
	if len(fields) >= 5 {
		minute := min(len(fields)-5, 1) // Six and seven fields begin with the second.
		star = fields[minute][0] == '*' || fields[minute+1][0] == '*'
	}
	return cronSchedule{schedule, strings.Join(fields, " "), star}
}

type cronSchedule struct {
	Schedule
	expression string // without a zone
	star       bool   // the minute or the hour begins with a star
}

func (s cronSchedule) FollowsClock() bool { return s.star }

type zonedSchedule struct {
	wall Schedule // its times are readings of the clock, written as UTC
	zone *time.Location
}

// Next goes through the spans of time in which the offset of the zone is constant.
func (z zonedSchedule) Next(t time.Time) time.Time {
	for from := t.In(z.zone); ; { // from is in the present span.
		offset := zoneOffset(from)
		wall := z.wall.Next(t.UTC().Add(offset))
		due := wall.Add(-offset).In(z.zone)
		if wall.IsZero() || !due.After(t) {
			return time.Time{}
		}
		begin, end := from.ZoneBounds()
		if !end.IsZero() && !end.After(from) { // ZoneBounds can be a day short in a leap year.
			end = end.Add(Day)
		}
		if end.IsZero() || due.Before(end) {
			setBack := zoneOffset(begin.Add(-time.Second)) - offset
			if repeated := !begin.IsZero() && due.Sub(begin) < setBack; !repeated || z.followsClock(wall, setBack) {
				return due
			}
			t = due
			continue
		}
		if skipped := zoneOffset(end) - offset; due.Sub(end) < skipped && !z.followsClock(wall, skipped) {
			return end
		}
		t, from = end.Add(-time.Nanosecond), end
	}
}

// followsClock reports whether the due time wall is dropped or repeated with a change of the clock.
func (z zonedSchedule) followsClock(wall time.Time, change time.Duration) bool {
	if change > 3*time.Hour {
		return true
	}
	if s, ok := z.wall.(interface{ FollowsClock() bool }); ok {
		return s.FollowsClock()
	}
	return z.stepsThrough(wall, Day, time.Hour) || z.stepsThrough(wall, time.Hour, time.Minute)
}

// stepsThrough reports whether the units with due times, in the whole that contains wall, are every
// nth from the first on, and at least three.
func (z zonedSchedule) stepsThrough(wall time.Time, whole, unit time.Duration) bool {
	begin := wall.Truncate(whole)
	// from returns the first unit with a due time at or after offset, or whole.
	from := func(offset time.Duration) time.Duration {
		due := z.wall.Next(begin.Add(offset - time.Nanosecond))
		if due.IsZero() {
			return whole
		}
		return min(due.Sub(begin).Truncate(unit), whole)
	}
	step := from(unit)
	if from(0) != 0 || step <= 0 || 2*step >= whole {
		return false
	}
	for at := step; at < whole; at += step {
		if from(at+unit) != min(at+step, whole) {
			return false
		}
	}
	return true
}

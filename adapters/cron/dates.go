package cronlock

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
)

// A dateSchedule is an expression in UTC. It adds years, L, W and # to what robfig/cron computes.
type dateSchedule struct {
	times cron.SpecSchedule // the months and the times of day
	years []int             // in order; nil: all

	days             uint64    // a bit for each day of the month
	weekdays         uint64    // a bit for each day of the week
	relativeDays     []dayRule // the items L and W of the day of the month
	relativeWeekdays []dayRule // the items L and # of the day of the week
	needsBoth        bool      // both day fields must match, and not only one
}

// A dayRule reports whether an item matches the date of t.
type dayRule func(t time.Time) bool

// longestGap is the most years between two matching dates, as between two fifth Sundays of February.
const longestGap = 40

// Next implements core.Schedule.
func (s *dateSchedule) Next(t time.Time) time.Time {
	lastYear := t.Year() + longestGap
	if s.years != nil {
		lastYear = s.years[len(s.years)-1]
	}
	for t = s.times.Next(t.UTC()); !t.IsZero() && t.Year() <= lastYear; t = s.times.Next(t.Add(-time.Second)) {
		switch i, listed := slices.BinarySearch(s.years, t.Year()); {
		case s.years != nil && !listed:
			t = time.Date(s.years[i], time.January, 1, 0, 0, 0, 0, time.UTC)
		case s.hasDay(t):
			return t
		default:
			t = t.Truncate(24 * time.Hour)
			for month := t.Month(); t.Month() == month && !s.hasDay(t); {
				t = t.Add(24 * time.Hour)
			}
		}
	}
	return time.Time{}
}

func (s *dateSchedule) hasDay(t time.Time) bool {
	matches := func(rule dayRule) bool { return rule(t) }
	day := s.days&(1<<t.Day()) != 0 || slices.ContainsFunc(s.relativeDays, matches)
	weekday := s.weekdays&(1<<t.Weekday()) != 0 || slices.ContainsFunc(s.relativeWeekdays, matches)
	if s.needsBoth {
		return day && weekday
	}
	return day || weekday
}

// addRelativeDay adds an item of a field if that is a valid one with L, W or #, and reports whether it is.
func (s *dateSchedule) addRelativeDay(field int, item string) bool {
	if rule := relativeDay(item); field == dayField && rule != nil {
		s.relativeDays = append(s.relativeDays, rule)
		return true
	}
	if rule := relativeWeekday(item); field == weekdayField && rule != nil {
		s.relativeWeekdays = append(s.relativeWeekdays, rule)
		return true
	}
	return false
}

func relativeDay(item string) dayRule {
	number, isWorkday := strings.CutSuffix(item, "w")
	switch day, _ := strconv.Atoi(number); {
	case item == "l":
		return func(t time.Time) bool { return t.Day() == monthLength(t) }
	case item == "lw":
		return func(t time.Time) bool { return isNearestWorkday(t, monthLength(t)) }
	case isWorkday && day >= 1 && day <= 31:
		return func(t time.Time) bool { return day <= monthLength(t) && isNearestWorkday(t, day) }
	}
	return nil
}

func relativeWeekday(item string) dayRule {
	if name, isLast := strings.CutSuffix(item, "l"); isLast && dayOfWeek(name) >= 0 {
		weekday := time.Weekday(dayOfWeek(name) % 7)
		return func(t time.Time) bool { return t.Weekday() == weekday && t.Day()+7 > monthLength(t) }
	}
	name, number, _ := strings.Cut(item, "#")
	if week, _ := strconv.Atoi(number); week >= 1 && week <= 5 && dayOfWeek(name) >= 0 {
		weekday := time.Weekday(dayOfWeek(name) % 7)
		return func(t time.Time) bool { return t.Weekday() == weekday && (t.Day()+6)/7 == week }
	}
	return nil
}

func monthLength(t time.Time) int { return t.AddDate(0, 1, -t.Day()).Day() }

// isNearestWorkday reports whether t is the day from Monday to Friday that is nearest to that day of its month.
func isNearestWorkday(t time.Time, day int) bool {
	switch t.Day() - day {
	case 0:
		return t.Weekday() != time.Saturday && t.Weekday() != time.Sunday
	case -1:
		return t.Weekday() == time.Friday
	case 1:
		return t.Weekday() == time.Monday
	case -2: // The Monday would be in the next month.
		return t.Weekday() == time.Friday && day == monthLength(t)
	case 2: // The Friday would be in the previous month.
		return t.Weekday() == time.Monday && day == 1
	}
	return false
}

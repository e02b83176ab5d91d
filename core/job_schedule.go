package core

import (
	"cmp"
	"fmt"
	"math"
	"sort"
	"time"
)

// A Schedule says when a [Job] is due. There are two sorts.
//
// [Every], [Daily], [Weekly] and [Monthly] are periods. The job may be started at any time and
// any number of times; a start belongs to the period that contains it.
//
// Any other Schedule has due times, as a cron expression has; those of robfig/cron implement
// this interface. A start may be a little early or very late; see [SlotAt], and also [InZone].
type Schedule interface {
	// Next returns the first due time after t, or the zero time if there is none. Due times
	// must be fixed: "one hour after t" is not a schedule that several hosts can share.
	Next(t time.Time) time.Time
}

// Every returns periods of length d on the clock of zone; nil is UTC. d must be whole seconds
// that divide a minute, whole minutes that divide an hour, or whole hours that divide a day;
// otherwise the job fails with an error that matches [ErrInvalid]. If d is an hour or less, the
// hour that repeats at the end of daylight saving time has periods of its own.
func Every(d time.Duration, zone *time.Location) Schedule {
	p := period{length: d, zone: cmp.Or(zone, time.UTC)}
	divides := func(unit, whole time.Duration) bool { return d > 0 && d%unit == 0 && whole%d == 0 }
	if !divides(time.Second, time.Minute) && !divides(time.Minute, time.Hour) && !divides(time.Hour, oneDay) {
		p.invalid = fmt.Errorf("%w: the period is %v; it must divide a minute, an hour or a day, such as 15m or 6h", ErrInvalid, d)
	}
	return p
}

// Daily returns periods that begin at midnight in zone; nil is UTC.
func Daily(zone *time.Location) Schedule { return Every(oneDay, zone) }

// Weekly returns periods that begin on Monday at midnight in zone; nil is UTC.
func Weekly(zone *time.Location) Schedule {
	return period{length: oneWeek, zone: cmp.Or(zone, time.UTC)}
}

// Monthly returns periods that begin on the first of each month at midnight in zone; nil is UTC.
func Monthly(zone *time.Location) Schedule {
	return period{length: oneMonth, zone: cmp.Or(zone, time.UTC)}
}

const (
	oneDay   = 24 * time.Hour
	oneWeek  = 7 * oneDay
	oneMonth = 31 * oneDay // at most
)

// A period is a schedule that divides all time into consecutive slots.
type period struct {
	length  time.Duration
	zone    *time.Location
	invalid error
}

// slot returns the slot of the period that contains t, which is the beginning of the period.
//
// If the clock skips or repeats that beginning, time.Date may return a time up to an hour
// before or after it. The slot is still unique, and it is the slot that released versions of
// the tool store, so it must not be corrected.
func (p period) slot(t time.Time) time.Time {
	if p.invalid != nil {
		return time.Time{}
	}
	t = t.In(p.zone)
	year, month, day := t.Date()
	hour := 0
	switch {
	case p.length == oneMonth:
		day = 1
	case p.length == oneWeek:
		day -= (int(t.Weekday()) + 6) % 7
	case p.length > time.Hour:
		hour = t.Hour() - t.Hour()%int(p.length/time.Hour)
	default:
		elapsed := time.Duration(t.Minute()*60+t.Second()) * time.Second
		return t.Add(-elapsed%p.length - time.Duration(t.Nanosecond())).Round(0)
	}
	return time.Date(year, month, day, hour, 0, 0, 0, p.zone)
}

// Next returns the moment at which the period that contains t ends. A binary search finds it
// whatever the clock does in between.
func (p period) Next(t time.Time) time.Time {
	if p.invalid != nil {
		return time.Time{}
	}
	slot := p.slot(t)
	after := func(seconds int) time.Time { return time.Unix(t.Unix()+int64(seconds), 0).In(p.zone) }
	return after(sort.Search(int(3*p.length/time.Second), func(s int) bool { return p.slot(after(s)).After(slot) }))
}

func zoneOffset(t time.Time) time.Duration {
	_, seconds := t.Zone()
	return time.Duration(seconds) * time.Second
}

func isDue(s Schedule, t time.Time) bool { return s.Next(t.Add(-time.Nanosecond)).Equal(t) }

// checkSchedule reports a schedule that cannot give all hosts the same slots.
func checkSchedule(s Schedule, now time.Time) error {
	if s == nil {
		return fmt.Errorf("%w: the job has no schedule", ErrInvalid)
	}
	if p, ok := s.(period); ok {
		return p.invalid
	}
	if next := s.Next(now); !next.IsZero() && (!next.After(now) || !isDue(s, next)) {
		return fmt.Errorf("%w: the schedule has no fixed due times, so each host would have its own; use Every for an interval", ErrInvalid)
	}
	return nil
}

// SlotAt returns the slot to which a start at t belongs. With a period, that is the beginning of the
// period that contains t. Otherwise it is the last due time that has begun, unless the next one is at
// most five minutes away and nearer than the last. So a start never uses up a slot that is hours ahead.
// The result is the zero time if there is no such due time.
func SlotAt(s Schedule, t time.Time) time.Time { return slotWithin(s, t, clockTolerance) }

// anyLead makes slotWithin return the nearest due time.
const anyLead = time.Duration(math.MaxInt64)

// slotWithin is SlotAt for starts that are at most lead early.
func slotWithin(s Schedule, t time.Time, lead time.Duration) time.Time {
	last := lastSlot(s, t)
	if _, ok := s.(period); ok {
		return last
	}
	if next := s.Next(t); !next.IsZero() && next.Sub(t) <= lead && (last.IsZero() || next.Sub(t) < t.Sub(last)) {
		return next
	}
	return last
}

// lastSlot returns the latest slot that has begun at t, or the zero time if none did in the
// last 8 years, which is the longest gap of a cron expression (February 29).
func lastSlot(s Schedule, t time.Time) time.Time {
	if p, ok := s.(period); ok {
		return p.slot(t)
	}
	// first returns the first due time in (after, t].
	first := func(after time.Time) (time.Time, bool) {
		due := s.Next(after)
		return due, due.After(after) && !due.After(t)
	}
	var last time.Time
	found := false
	for back := time.Minute; !found; back *= 2 {
		if back > 16*366*oneDay {
			return time.Time{}
		}
		last, found = first(t.Add(-back))
	}
	// Binary search: last is a due time, and there is none in (limit, t].
	for limit := t; ; {
		next, ok := first(last)
		if !ok {
			return last
		}
		middle := next.Add(limit.Sub(next) / 2)
		if last, ok = first(middle); !ok {
			last, limit = next, middle
		}
	}
}

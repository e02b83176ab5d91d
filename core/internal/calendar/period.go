package calendar

import (
	"fmt"
	"sort"
	"time"
)

// The lengths of the periods that are longer than hours.
const (
	Day   = 24 * time.Hour
	Week  = 7 * Day
	Month = 31 * Day // at most
)

// A Period is a schedule that divides all time into consecutive slots.
type Period struct {
	length  time.Duration
	zone    *time.Location
	invalid error
}

// Every returns periods of length d; see core.Every. [Calendar.Check] reports a length that is not valid.
func Every(d time.Duration, zone *time.Location) Period {
	p := Period{length: d, zone: zone}
	divides := func(unit, whole time.Duration) bool { return d > 0 && d%unit == 0 && whole%d == 0 }
	if !divides(time.Second, time.Minute) && !divides(time.Minute, time.Hour) && !divides(time.Hour, Day) {
		p.invalid = fmt.Errorf("the period is %v; it must divide a minute, an hour or a day, in whole seconds, minutes or hours respectively, such as 15m or 6h", d)
	}
	return p
}

// Weekly returns periods that begin on Monday.
func Weekly(zone *time.Location) Period { return Period{length: Week, zone: zone} }

// Monthly returns periods that begin on the first of each month.
func Monthly(zone *time.Location) Period { return Period{length: Month, zone: zone} }

// name returns the length in words, such as "day" or "15m".
func (p Period) name() string {
	switch {
	case p.length == Month:
		return "month"
	case p.length == Week:
		return "week"
	case p.length == Day:
		return "day"
	case p.length >= time.Hour:
		return fmt.Sprintf("%dh", p.length/time.Hour)
	case p.length >= time.Minute:
		return fmt.Sprintf("%dm", p.length/time.Minute)
	}
	return p.length.String()
}

// slot returns the slot of the period that contains t, which is the beginning of the period.
//
// If the clock skips or repeats that beginning, time.Date may return a time up to an hour
// before or after it. The slot is still unique, and it is the slot that released versions of
// the tool store, so it must not be corrected.
func (p Period) slot(t time.Time) time.Time {
	if p.invalid != nil {
		return time.Time{}
	}
	t = t.In(p.zone)
	year, month, day := t.Date()
	hour := 0
	switch {
	case p.length == Month:
		day = 1
	case p.length == Week:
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
func (p Period) Next(t time.Time) time.Time {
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

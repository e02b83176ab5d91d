package cronlock

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/distlock/distlock-go/core"
)

// ErrNeverDue is what the error of [Parse] also matches for a date that does not exist, such as "0 0 31 2 *".
var ErrNeverDue = errors.New("it is never due")

// Parse returns the due times of a crontab expression on the clock of zone; nil is UTC. With
// [core.Job.Loop] it needs no scheduler.
//
// The expression has five fields, or is a word such as "@daily", and is read as by cron(8): Sunday is 0
// or 7, and both day fields must match if one begins with a star. Names may be written out, in any
// case. For daylight saving time see [core.InZone]. The error matches [core.ErrInvalid].
//
// Seven fields begin with the second and end with the year, from 1970 to 2199. Six are refused, because
// programs disagree on which of the two they have. The day fields also take these items:
//
//	L     the last day of the month
//	15W   the day from Monday to Friday that is nearest to the 15th, within its month
//	LW    the last such day of the month
//	5L    as the day of the week: the last Friday of the month
//	5#2   as the day of the week: the second Friday of the month
func Parse(expression string, zone *time.Location) (core.Schedule, error) {
	expression = strings.ToLower(expression)
	schedule, err := parseInUTC(expression)
	if err == nil && schedule.Next(time.Unix(-1, 0).UTC()).IsZero() {
		err = ErrNeverDue
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", core.ErrInvalid, err)
	}
	return core.CronInZone(schedule, expression, zone), nil
}

// The fields of an expression of seven.
const (
	secondField = iota
	minuteField
	hourField
	dayField
	monthField
	weekdayField
	yearField
)

// starBit is set by robfig/cron in a field that has a star without a step.
const starBit = 1 << 63

func parseInUTC(expression string) (core.Schedule, error) {
	switch fields := strings.Fields(expression); {
	case strings.Contains(expression, "="):
		return nil, errors.New("it must be only the five time fields, without a zone or a variable")
	case strings.Contains(expression, "@every"):
		return nil, errors.New("@every has no fixed times; use a period")
	case len(fields) == 1 && fields[0][0] == '@':
		return cron.ParseStandard("CRON_TZ=UTC " + fields[0])
	case len(fields) == 5:
		return parseFields(slices.Concat([]string{"0"}, fields, []string{"*"}))
	case len(fields) == 6:
		return nil, errors.New("six fields may begin with the second or end with the year; write all seven, as in 0 30 1 * * * *")
	case len(fields) == 7:
		return parseFields(fields)
	default:
		return nil, fmt.Errorf("expected exactly 5 fields, or 7 with the second and the year, but found %d", len(fields))
	}
}

func parseFields(fields []string) (_ core.Schedule, err error) {
	for month := time.January; month <= time.December; month++ {
		fields[monthField] = abbreviate(fields[monthField], month.String())
	}
	for day := time.Sunday; day <= time.Saturday; day++ {
		fields[weekdayField] = abbreviate(fields[weekdayField], day.String())
	}
	fields[weekdayField] = sundayAsZero(fields[weekdayField])

	var s dateSchedule
	var values [yearField]uint64
	for i, field := range fields[:yearField] {
		items := strings.FieldsFunc(field, func(r rune) bool { return r == ',' })
		if len(items) == 0 {
			return nil, errors.New("a field has only commas")
		}
		for _, item := range items {
			if s.addRelativeDay(i, item) {
				continue
			}
			bits, err := parseItem(i, item)
			if err != nil {
				return nil, err
			}
			values[i] |= bits
		}
	}
	if s.years, err = parseYears(fields[yearField]); err != nil {
		return nil, err
	}
	const all = ^uint64(0)
	s.times = cron.SpecSchedule{
		Second: values[secondField], Minute: values[minuteField], Hour: values[hourField],
		Dom: all, Month: values[monthField], Dow: all, Location: time.UTC,
	}
	s.days = values[dayField]
	s.weekdays = values[weekdayField]
	s.needsBoth = (s.days|s.weekdays)&starBit != 0 || fields[dayField][0] == '*' || fields[weekdayField][0] == '*'
	return &s, nil
}

// parseItem returns a bit for each value of one item of a field.
func parseItem(field int, item string) (uint64, error) {
	alone := slices.Repeat([]string{"*"}, yearField)
	alone[field] = item
	parsed, err := cron.NewParser(cron.Second | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow).Parse(strings.Join(alone, " "))
	if err != nil {
		rules := []string{
			"second must be from 0 to 59", "minute must be from 0 to 59", "hour must be from 0 to 23",
			"day of the month must be from 1 to 31, or as in L, LW or 15W", "month must be from 1 to 12, or a name",
			"day of the week must be from 0 to 7, a name, or as in 5L or 5#2",
		}
		return 0, fmt.Errorf("the %s, not %q; a range such as 1-5 must rise, and a step such as */2 be above 0", rules[field], item)
	}
	spec := parsed.(*cron.SpecSchedule)
	return []uint64{spec.Second, spec.Minute, spec.Hour, spec.Dom, spec.Month, spec.Dow}[field], nil
}

// parseYears returns the years of a field in order, or nil for all.
func parseYears(field string) (years []int, _ error) {
	const minYear, maxYear = 1970, 2199
	if field == "*" || field == "?" {
		return nil, nil
	}
	for item := range strings.SplitSeq(field, ",") {
		span, stepText, stepped := strings.Cut(item, "/")
		if span == "*" {
			span = fmt.Sprint(minYear, "-", maxYear)
		}
		from, to, ranged := strings.Cut(span, "-")
		first, _ := strconv.Atoi(from) // The 0 of an error is refused below.
		last := first
		step := 1
		if stepped {
			last = maxYear
			step, _ = strconv.Atoi(stepText)
		}
		if ranged {
			last, _ = strconv.Atoi(to)
		}
		if first < minYear || last < first || last > maxYear || step < 1 {
			return nil, fmt.Errorf("the year must be from %d to %d, not %q", minYear, maxYear, item)
		}
		for year := first; year <= last; year += min(step, maxYear) {
			years = append(years, year)
		}
	}
	slices.Sort(years)
	return slices.Compact(years), nil
}

// abbreviate replaces a name in a field by the three letters that the parser knows.
func abbreviate(field, name string) string {
	name = strings.ToLower(name)
	return strings.ReplaceAll(field, name, name[:3])
}

// sundayAsZero rewrites a day-of-week field for the parser, which knows neither that 7 is Sunday nor
// that a range may end on Sunday.
func sundayAsZero(field string) string {
	items := strings.Split(field, ",")
	for i, item := range items {
		days, step, stepped := strings.Cut(item, "/")
		from, to, _ := strings.Cut(days, "-")
		first, last := dayOfWeek(from), dayOfWeek(to)
		every, err := strconv.Atoi(step)
		if !stepped {
			every, err = 1, nil
		}
		switch {
		case item == "7":
			items[i] = "0"
		case first >= 0 && (last == 7 || last == 0 && first > 0) && err == nil && every > 0:
			var list []string
			for day := first; day <= 7; day += min(every, 8) {
				list = append(list, strconv.Itoa(day%7))
			}
			items[i] = strings.Join(list, ",")
		}
	}
	return strings.Join(items, ",")
}

// dayOfWeek returns the number from 0 to 7 that text is or names, or -1.
func dayOfWeek(text string) int {
	if n, err := strconv.Atoi(text); err == nil && n >= 0 && n <= 7 {
		return n
	}
	return slices.Index([]string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}, strings.ToLower(text))
}

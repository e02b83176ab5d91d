package crontab

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	cronlock "github.com/distlock/distlock-go/adapters/cron"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
)

const everyRule = "a whole number of seconds, such as 10s, 45m or 1h30m"

// cutFields returns the time fields of a line, in lower case, and what follows them.
func (p patterns) cutFields(line string) (fields []string, rest string) {
	count := 5
	if first, _ := cutWord(line); strings.EqualFold(first, "@every") {
		count = 2
	} else if strings.HasPrefix(first, "@") {
		count = 1
	}
	for {
		field, after := cutWord(line)
		isExtra := count == 5 && len(fields) < 7 && p.timeField.MatchString(field)
		if len(fields) >= count && !isExtra {
			return fields, line
		}
		fields = append(fields, strings.ToLower(field))
		line = after
	}
}

// schedule returns nil for @reboot, and for a date that does not exist.
func (p *parser) schedule(fields []string, dialect Dialect) (distlock.Schedule, error) {
	switch {
	case fields[0] == "@reboot":
		return nil, nil
	case fields[0] == "@every":
		return every(fields[1], p.zone)
	case slices.ContainsFunc(fields, func(field string) bool { return strings.ContainsAny(field, `.:=$"'`) || strings.HasPrefix(field, "/") }):
		return nil, errors.New("there must be five time fields before the command")
	case strings.Contains(strings.Join(fields, ""), "~"):
		return nil, errors.New("a random time (~) is not supported, because hosts would not agree on it")
	}
	schedule, err := ParseFields(fields, dialect, p.zone)
	if errors.Is(err, cronlock.ErrNeverDue) {
		return nil, nil
	}
	return schedule, err
}

// ParseFields returns the due times of a cron expression, as the dialect reads it.
func ParseFields(fields []string, dialect Dialect, zone *time.Location) (distlock.Schedule, error) {
	fields = slices.Clone(fields)
	switch {
	case len(fields) != 6:
	case dialect == Supercronic:
		fields = slices.Insert(fields, 0, "0")
	case dialect == Ofelia:
		fields = append(fields, "*")
	default:
		return nil, errors.New("there is a sixth time field; choose --dialect supercronic if the last is the year, or --dialect ofelia if the first is the second")
	}
	if len(fields) >= 5 && dialect != Cron {
		five := fields[min(len(fields)-5, 1):]
		bothDays := strings.Trim(five[2], "*?") != "" && strings.Trim(five[4], "*?") != ""
		star := strings.HasPrefix(five[2], "*") || strings.HasPrefix(five[4], "*")
		if bothDays && star {
			if dialect == "" {
				return nil, errors.New("cron runs this job when both day fields match, and supercronic when either does; " + chooseDialect)
			}
			five[2] = strings.ReplaceAll(five[2], "*", "1-31")
			five[4] = strings.ReplaceAll(five[4], "*", "0-6")
		}
	}
	return cronlock.Parse(strings.Join(fields, " "), zone)
}

// every returns the schedule of @every: periods on the clock of zone if the duration divides a minute, an hour or
// a day, and otherwise its multiples since the Unix epoch.
func every(text string, zone *time.Location) (distlock.Schedule, error) {
	d, _ := duration.Parse(text)
	if d <= 0 || d%time.Second != 0 {
		return nil, errors.New("@every needs " + everyRule)
	}
	if period := distlock.Every(d, zone); !period.Next(time.Now()).IsZero() {
		return period, nil
	}
	return core.CronInZone(epochMultiples(d/time.Second), "@every "+text, time.UTC), nil
}

// epochMultiples is due whenever the Unix time is a multiple of that many seconds.
type epochMultiples int64

// Next implements distlock.Schedule.
func (m epochMultiples) Next(t time.Time) time.Time {
	return time.Unix((t.Unix()/int64(m)+1)*int64(m), 0).UTC()
}

// checkSteps warns of a step such as the */90 of somebody who means every 90 minutes.
func (p *parser) checkSteps(fields []string) {
	sizes := []int{60, 24, 31, 12, 7, math.MaxInt}
	hasSeconds := len(fields) == 7 || len(fields) == 6 && p.Dialect == Ofelia
	if hasSeconds {
		sizes = slices.Insert(sizes, 0, 60)
	}
	for i, field := range fields {
		_, text, _ := strings.Cut(field, "/")
		if step, _ := strconv.Atoi(text); step > sizes[i] {
			p.warn("a step counts only within its field, so /%d matches only the first value", step)
		}
	}
}

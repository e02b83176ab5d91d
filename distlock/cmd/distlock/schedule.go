package main

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
)

// An interval is the flag --once-per: "hour", "day", "week", "month", or a duration that divides
// an hour or a day.
type interval string

// String, Set and Type make it a flag.
func (i *interval) String() string { return string(*i) }
func (i *interval) Type() string   { return "day|hour|week|month|15m" }
func (i *interval) Set(s string) error {
	s = strings.TrimSpace(s)
	words := map[string]string{"hourly": "hour", "daily": "day", "weekly": "week", "monthly": "month"}
	for adjective, noun := range words {
		if strings.EqualFold(s, adjective) || strings.EqualFold(s, noun) {
			s = noun
		}
	}
	if d, _ := duration.Parse(s); d == duration.Week {
		s = "week"
	}
	if (*interval)(&s).schedule(time.UTC).Next(time.Now()).IsZero() {
		return errors.New("must be day, hour, week, month, minutes that divide an hour, or hours that divide a day, such as 15m or 6h")
	}
	*i = interval(s)
	return nil
}

// schedule returns the periods of the interval. Those of an invalid interval never begin.
func (i *interval) schedule(zone *time.Location) distlock.Schedule {
	switch *i {
	case "hour":
		return distlock.Every(time.Hour, zone)
	case "day":
		return distlock.Daily(zone)
	case "week":
		return distlock.Weekly(zone)
	case "month":
		return distlock.Monthly(zone)
	}
	d, _ := duration.Parse(string(*i))
	if d < time.Minute {
		d = 0
	}
	return distlock.Every(d, zone)
}

// parseCrontab returns the due times of a crontab expression as the dialect reads it, or else cron(8).
func parseCrontab(expression string, dialect crontab.Dialect, zone *time.Location) (distlock.Schedule, error) {
	switch {
	case strings.Contains(expression, "="):
		return nil, errors.New("it must be only the five time fields; set the time zone in the environment, as CRON_TZ")
	case strings.HasPrefix(strings.TrimSpace(expression), "@every"):
		return nil, errors.New("@every has no fixed times; use --once-per for an interval, or distlock cron for one of less than a minute")
	}
	return crontab.ParseFields(strings.Fields(expression), cmp.Or(dialect, crontab.Cron), zone)
}

// scheduleZone returns the time zone of a job's schedule. Package time silently takes UTC for a zone
// that it does not know.
func scheduleZone() (*time.Location, error) {
	name := strings.TrimPrefix(strings.TrimSpace(cmp.Or(os.Getenv("CRON_TZ"), os.Getenv("TZ"))), ":")
	isLocal := filepath.IsAbs(name) && os.Getenv("CRON_TZ") == ""
	if name == "" || isLocal {
		return time.Local, nil
	}
	return crontab.LoadZone(name)
}

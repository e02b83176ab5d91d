package crontab

import (
	"fmt"
	"path/filepath"
	"time"
	_ "time/tzdata" // Most containers have no zone files.

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// LoadZone returns the zone of that name, or of that absolute path.
func LoadZone(name string) (*time.Location, error) {
	switch {
	case filepath.IsAbs(name):
		data, err := ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("the time zone in CRON_TZ cannot be read: %w", err)
		}
		if zone, err := time.LoadLocationFromTZData(name, data); err == nil {
			return zone, nil
		}
	default:
		if zone, err := time.LoadLocation(name); err == nil {
			return zone, nil
		}
	}
	return nil, fmt.Errorf("the time zone %s is not known; CRON_TZ or TZ must be a name such as Europe/Berlin", output.QuoteName(name))
}

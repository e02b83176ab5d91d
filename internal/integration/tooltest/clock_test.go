//go:build unix

package tooltest

import (
	"fmt"
	"time"
)

// testsBegan is read once, so that all processes of a test get the same zone and schedule, also if an hour ends between their starts.
var testsBegan = time.Now().UTC()

// zoneAtNoon returns a time zone in which it is about noon, so that no day, week or month ends during the tests.
func zoneAtNoon() string { return fmt.Sprintf("Etc/GMT%+d", testsBegan.Hour()-12) }

// yearly returns the flag of a schedule whose slot does not change during the tests.
func yearly() string {
	return fmt.Sprintf("--schedule=30 1 1 %d *", testsBegan.AddDate(0, 0, -3).Month())
}

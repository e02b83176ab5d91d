package cronlock_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	cronlock "github.com/distlock/distlock-go/adapters/cron"
	"github.com/distlock/distlock-go/core"
)

func ExampleParse() {
	for _, expression := range []string{"30 1 * March Sunday", "@DAILY", "0 0 30 2 *"} {
		schedule, err := cronlock.Parse(expression, time.UTC)
		if errors.Is(err, core.ErrInvalid) {
			fmt.Println(err)
			continue
		}
		// A program goes on with core.NewJob(locks, "report", schedule, nil).Loop(ctx, fn).
		fmt.Println(schedule.Next(time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)))
	}
	// Output:
	// 2027-03-07 01:30:00 +0000 UTC
	// 2027-01-02 00:00:00 +0000 UTC
	// invalid: it is never due
}

// 2027 begins on a Friday.
func TestParseExtensions(t *testing.T) {
	for expression, want := range map[string]string{
		"*/20 * * * * * *":      "2027-01-01 00:00:20",
		"5 4 3 2 1 ? 2090/5":    "2090-01-02 03:04:05",
		"0 0 0 * * * 2001-2003": "0001-01-01 00:00:00",
		"0 0 L feb *":           "2027-02-28 00:00:00",
		"0 0 LW * *":            "2027-01-29 00:00:00",
		"0 0 1W 5 *":            "2027-05-03 00:00:00",
		"0 0 16W * *":           "2027-01-15 00:00:00",
		"0 0 17W,L * *":         "2027-01-18 00:00:00",
		"0 0 31W 2-3 *":         "2027-03-31 00:00:00",
		"0 0 * * 7L":            "2027-01-31 00:00:00",
		"0 0 L * Friday#2":      "2027-01-08 00:00:00",
		"0 0 */2 * 5#2":         "2027-04-09 00:00:00",
		"0 0 * 2 0#5":           "2032-02-29 00:00:00",
	} {
		schedule, err := cronlock.Parse(expression, nil)
		if err != nil {
			t.Fatalf("%q: %v", expression, err)
		}
		if got := schedule.Next(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)).Format(time.DateTime); got != want {
			t.Errorf("%q is due at %s, want %s", expression, got, want)
		}
	}
}

// An error is typed and plain, and a due time is found from just before it.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"x * * * *", "0 0 32W * *", "0 0 * * 5#6", "* * * * * *", "0 0 0 * * * 27", "1/x * * * *", "1 2 3 LW,4 * 5L */3"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, expression string) {
		schedule, err := cronlock.Parse(expression, nil)
		if err != nil {
			if !errors.Is(err, core.ErrInvalid) || strings.Contains(err.Error(), "strconv.Atoi") {
				t.Fatal(err)
			}
			return
		}
		if due := schedule.Next(time.Unix(-1, 0)); due.IsZero() || !schedule.Next(due.Add(-time.Nanosecond)).Equal(due) {
			t.Errorf("%q is due at %v", expression, due)
		}
	})
}

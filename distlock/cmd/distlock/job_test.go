package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/runner"
)

// A job through its life: it fails, runs out of attempts, is forced, checked and reset.
func TestJobCommands(t *testing.T) {
	t.Parallel()
	url := backend.FileURL(t.TempDir())
	job := func(flags ...string) []string {
		return append(append([]string{"run", "--schedule", yearly(), "--attempts", "2"}, flags...), "report", "--", self(t))
	}
	for _, step := range []struct {
		args      []string
		code      int
		out, errs string
	}{
		{[]string{"jobs", "--json"}, 0, "[]", ""},
		{[]string{"jobs", "--check", "report"}, 1, "never run", "report: never run (backend " + url},
		{[]string{"jobs", "--check"}, 1, "", "no job has run on " + url},
		{[]string{"jobs", "--check", "--json"}, 1, "[]", "no job has run on " + url},
		{[]string{"jobs", "--reset", "report"}, 0, "report has never run on " + url, ""},
		{append(job(), asExit, "3"), 3, "", ""},
		{[]string{"jobs", "--check"}, 1, "failed: exit code 3", "report: failed"},
		{append(job(), asExit, "4"), 4, "", ""},
		{append(job(), asPrinter, "ran"), 81, "", "failed: exit code 4; --force"},
		{[]string{"jobs", "--json"}, 0, `"exit_code": 4`, ""},
		{append(job("--force"), asPrinter, "ran"), 0, "ran", ""},
		{append(job(), asPrinter, "ran"), 0, "", "report was done already for 2"},
		{[]string{"jobs", "--check", "report"}, 0, "succeeded", ""},
		{[]string{"inspect", "report"}, 0, "\nlast run: for 2", ""},
		{[]string{"jobs", "--reset", "report"}, 0, "report was reset", ""},
		{[]string{"jobs"}, 0, "", "no job has run"},
		{append(job(), asPrinter, "ran"), 0, "ran", ""},
	} {
		out, errs := runTool(t, url, step.code, step.args...)
		if !strings.Contains(out, step.out) || (out == "") != (step.out == "") || !strings.Contains(errs, step.errs) {
			t.Fatalf("distlock %q prints %q and says %q; want %q and %q", step.args, out, errs, step.out, step.errs)
		}
	}
	out, _ := runTool(t, url, 0, "jobs", "--json")
	var all []distlock.JobStatus
	if err := json.Unmarshal([]byte(out), &all); err != nil || len(all) != 1 || all[0].LastRun.Attempt != 1 {
		t.Errorf("%v: %s", err, out)
	}
}

func TestJobUsage(t *testing.T) {
	t.Parallel()
	for want, args := range map[string][]string{
		"need --schedule or --once-per": {"run", "--force", "a", "--", "true"},
		"give one of them":              {"run", "--schedule", "@daily", "--once-per", "day", "a", "--", "true"},
		"at least 1":                    {"run", "--once-per", "day", "--attempts", "0", "a", "--", "true"},
		"expected exactly 5 fields":     {"run", "--schedule", "30 1 * *", "a", "--", "true"},
		"--grace and --force need":      {"run", "--retry-delay", "1m", "a", "--", "true"},
		"must not be negative":          {"run", "--once-per", "day", "--retry-delay", "-1m", "a", "--", "true"},
		"--grace must be longer":        {"run", "--once-per", "day", "--grace", "0", "a", "--", "true"},
		"the NAME of one job":           {"jobs", "--history"},
		"neither --check nor --reset":   {"jobs", "--history", "--check", "a"},
		"needs the NAME":                {"jobs", "--reset"},
	} {
		if _, errs := runTool(t, backend.FileURL(t.TempDir()), 64, args...); !strings.Contains(errs, want) {
			t.Errorf("distlock %q says %q, want %q", args, errs, want)
		}
	}
}

func TestCrontabExpressions(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ zone, expression, after, want string }{
		{"UTC", "0 0 * * 7", "2026-01-01T00:00:00Z", "01-04 00:00 01-11 00:00 01-18 00:00"},
		{"UTC", "0 0 * * 6-7", "2026-01-01T00:00:00Z", "01-03 00:00 01-04 00:00 01-10 00:00"},
		{"UTC", "0 0 * * 1-7/3", "2026-01-01T00:00:00Z", "01-04 00:00 01-05 00:00 01-08 00:00"},
		{"UTC", "0 0 * * sat-SUN", "2026-01-01T00:00:00Z", "01-03 00:00 01-04 00:00 01-10 00:00"},
		{"UTC", "0 0 * * 6-0", "2026-01-01T00:00:00Z", "01-03 00:00 01-04 00:00 01-10 00:00"},
		{"UTC", "0 0 * * mon-sun/3", "2026-01-01T00:00:00Z", "01-04 00:00 01-05 00:00 01-08 00:00"},
		{"UTC", "0 0 * * sun-sun", "2026-01-01T00:00:00Z", "01-04 00:00 01-11 00:00 01-18 00:00"},
		{"UTC", "0 0 */2 * mon", "2026-01-01T00:00:00Z", "01-05 00:00 01-19 00:00 02-09 00:00"},
		{"UTC", "0 0 2 * mon", "2026-01-01T00:00:00Z", "01-02 00:00 01-05 00:00 01-12 00:00"},
		{"Europe/Berlin", "@monthly", "2028-12-31T12:00:00Z", "01-01 00:00 02-01 00:00 03-01 00:00"},
		{"Europe/Berlin", "30 2 * * *", "2026-03-28T00:00:00Z", "03-28 02:30 03-29 03:00 03-30 02:30"},
		{"Europe/Berlin", "30 2 * * *", "2026-10-24T00:00:00Z", "10-24 02:30 10-25 02:30 10-26 02:30"},
		{"Europe/Berlin", "30 * * * *", "2026-03-29T00:00:00Z", "03-29 01:30 03-29 03:30 03-29 04:30"},
		{"Europe/Berlin", "30 * * * *", "2026-10-25T00:00:00Z", "10-25 02:30 10-25 02:30 10-25 03:30"},
		{"Europe/Berlin", "30 1-3 * * *", "2026-03-29T00:00:00Z", "03-29 01:30 03-29 03:00 03-29 03:30"},
		{"Europe/Berlin", "*/30 2 * * *", "2026-03-29T00:00:00Z", "03-30 02:00 03-30 02:30 03-31 02:00"},
		{"America/Santiago", "0 0 * * *", "2026-09-04T12:00:00Z", "09-05 00:00 09-06 01:00 09-07 00:00"},
		{"America/Santiago", "30 23 * * *", "2026-04-03T12:00:00Z", "04-03 23:30 04-04 23:30 04-05 23:30"},
		{"Australia/Lord_Howe", "15 2 * * *", "2026-10-02T00:00:00Z", "10-03 02:15 10-04 02:30 10-05 02:15"},
		{"Australia/Lord_Howe", "45 1 * * *", "2026-04-03T00:00:00Z", "04-04 01:45 04-05 01:45 04-06 01:45"},
	} {
		zone, _ := time.LoadLocation(test.zone)
		schedule, err := parseCrontab(test.expression, "", zone)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for at, _ := time.Parse(time.RFC3339, test.after); len(got) < 3; {
			at = schedule.Next(at)
			got = append(got, at.Format("01-02 15:04"))
			if !schedule.Next(at.Add(-time.Nanosecond)).Equal(at) || !distlock.SlotAt(schedule, at.Add(time.Minute)).Equal(at) {
				t.Errorf("%q in %s: %v is not found from nearby", test.expression, test.zone, at)
			}
		}
		if strings.Join(got, " ") != test.want {
			t.Errorf("%q in %s is due at %q, want %s", test.expression, test.zone, got, test.want)
		}
	}
	for _, expression := range []string{"", "TZ=UTC", "@every 1h", " @every\t1h", "@reboot", "0 0 30 2 *", "0 0 * * 8", "* * * * * *"} {
		if _, err := parseCrontab(expression, "", time.UTC); err == nil {
			t.Errorf("%q is accepted", expression)
		}
	}
}

// An expression that is accepted has due times, each of which is its own slot.
func FuzzCrontab(f *testing.F) {
	for _, seed := range []string{"30 2 * * *", "*/7 1-3 */2 jan 1-7/2", "@weekly", "0 0 29 2 *", ", , , , ,"} {
		f.Add(seed)
	}
	zone, _ := time.LoadLocation("Australia/Lord_Howe")
	f.Fuzz(func(t *testing.T, expression string) {
		schedule, err := parseCrontab(expression, "", zone)
		if err != nil {
			return
		}
		late := 20 * time.Second
		if len(strings.Fields(expression)) == 7 {
			late = time.Second / 3
		}
		if due := schedule.Next(time.Now()); !due.IsZero() && !distlock.SlotAt(schedule, due.Add(late)).Equal(due) {
			t.Errorf("a start just after %v belongs to another slot", due)
		}
	})
}

// The server keeps the slot that one run has done, and the next run finds it.
func TestOncePerDayOnPostgres(t *testing.T) {
	url := os.Getenv("DISTLOCK_TEST_POSTGRES")
	if url == "" {
		if os.Getenv("DISTLOCK_REQUIRE_SERVERS") == "1" {
			t.Fatal("DISTLOCK_TEST_POSTGRES is not set")
		}
		t.Skip("DISTLOCK_TEST_POSTGRES is not set: no server to test with")
	}
	name := fmt.Sprintf("once %d", time.Now().UnixNano())
	for _, want := range []string{`["ran"]`, ""} {
		out, errs := runTool(t, url, 0, "run", "--once-per", "week", name, "--", self(t), asPrinter, "ran")
		if out != want || (want == "") != strings.Contains(errs, "was done already for the week that began at ") {
			t.Errorf("distlock prints %q and says %q, want %q", out, errs, want)
		}
	}
}

// In the nights in which summer time begins and ends, each day, hour and quarter still has a
// slot of its own, and a job at half past one finds yesterday's done, never its own.
func TestSlotsAcrossDaylightSavingChanges(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Skipf("no time zones: %v", err)
	}
	at := func(utc string) time.Time {
		when, err := time.Parse("2006-01-02 15:04", utc)
		if err != nil {
			t.Fatal(err)
		}
		return when.In(berlin)
	}
	for _, test := range []struct {
		every     interval
		one, two  string // in UTC
		different bool
	}{
		// Summer time begins on 29 March 2026 at 01:00 UTC: 02:00 becomes 03:00.
		{"day", "2026-03-28 00:30", "2026-03-29 00:30", true}, // 01:30 CET and 01:30 CET
		{"day", "2026-03-29 00:30", "2026-03-29 23:30", true}, // 01:30 CET and 01:30 CEST: one day in UTC
		{"day", "2026-03-28 23:00", "2026-03-29 21:59", false},
		{"day", "2026-03-29 21:59", "2026-03-29 22:00", true},
		{"hour", "2026-03-29 00:59", "2026-03-29 01:00", true},
		{"6h", "2026-03-28 23:00", "2026-03-29 03:59", false}, // 00:00 CET and 05:59 CEST
		{"6h", "2026-03-29 03:59", "2026-03-29 04:00", true},
		// It ends on 25 October 2026 at 01:00 UTC: 03:00 becomes 02:00.
		{"day", "2026-10-24 23:30", "2026-10-25 00:30", false}, // 01:30 CEST and 02:30 CEST
		{"day", "2026-10-24 23:30", "2026-10-25 22:59", false}, // 25 hours
		{"day", "2026-10-24 23:30", "2026-10-26 00:30", true},  // 01:30 on both days
		{"hour", "2026-10-25 00:30", "2026-10-25 01:30", true}, // 02:30 CEST and 02:30 CET
		{"15m", "2026-10-25 00:31", "2026-10-25 00:44", false},
		{"15m", "2026-10-25 00:44", "2026-10-25 00:45", true},
		{"week", "2026-10-25 22:59", "2026-10-25 23:00", true}, // Sunday and Monday
		{"week", "2026-10-18 22:00", "2026-10-25 22:59", false},
	} {
		one, two := distlock.SlotAt(test.every.schedule(berlin), at(test.one)), distlock.SlotAt(test.every.schedule(berlin), at(test.two))
		if one.Equal(two) == test.different || two.Before(one) {
			t.Errorf("%s: %s UTC is in the slot of %v, %s UTC in that of %v", test.every, test.one, one, test.two, two)
		}
		if begin := at(test.one); one.After(begin) {
			t.Errorf("%s: the slot of %v begins later, %v", test.every, begin, one)
		}
	}
}

func TestIntervals(t *testing.T) {
	for text, ok := range map[string]bool{
		"day": true, "hour": true, "week": true, "month": true, "15m": true, "1h": true, "6h": true, "24h": true,
		"": false, "year": false, "7m": false, "5h": false, "90m": false, "10s": false, "-15m": false, "48h": false, "1m30s": false,
	} {
		var i interval
		if err := i.Set(text); (err == nil) != ok {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// A start hours after the due time uses no coming slot, and says what it has found even with --quiet.
// So does a start with another schedule, which needs no reset.
func TestOddStartsAreReported(t *testing.T) {
	t.Setenv("CRON_TZ", "Asia/Tokyo")
	url, tokyo := newLockDir(t), time.FixedZone("", 9*60*60)
	daily := func(ago time.Duration) string { return time.Now().Add(-ago).In(tokyo).Format("--schedule=4 15 * * *") }
	late, onTime := daily(13*time.Hour), daily(0)
	for _, step := range []struct{ schedule, out, errs string }{
		{late, "ran", ""},
		{late, "", "JST (+09:00), is far from any due time"},
		{onTime, "ran", "another schedule or time zone"},
		{onTime, "", ""},
	} {
		out, errs := runTool(t, url, 0, "run", "--quiet", step.schedule, "a", "--", self(t), asPrinter, "ran")
		if !strings.Contains(out, step.out) || (out == "") != (step.out == "") || !strings.Contains(errs, step.errs) || (errs == "") != (step.errs == "") {
			t.Fatalf("%s prints %q and says %q; want %q and %q", step.schedule, out, errs, step.out, step.errs)
		}
	}
	runTool(t, url, 0, "jobs", "--check")
	runTool(t, url, 0, "run", late, "a", "--", self(t), asExit, "3")
	if _, errs := runTool(t, url, 1, "jobs", "--check"); !strings.Contains(errs, "two schedules") {
		t.Errorf("jobs --check says %q", errs)
	}
}

// history returns the attempts of the job a.
func history(t *testing.T, url string) (runs []distlock.JobRun) {
	t.Helper()
	out, _ := runTool(t, url, 0, "jobs", "a", "--history", "--json")
	if err := json.Unmarshal([]byte(out), &runs); err != nil || runs == nil {
		t.Fatalf("%v: %s", err, out)
	}
	return runs
}

// With a delay, one start makes all attempts. Each ends at its time limit.
func TestRetriesOfOneStart(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	if runs := history(t, url); len(runs) > 0 {
		t.Errorf("a new job has the history %+v", runs)
	}
	const delay = 200 * time.Millisecond
	x := start(t, url, "run", "--schedule", yearly(), "--attempts=2", "--max-time=100ms", "--retry-delay", delay.String(), "--grace=3h", "a", "--", self(t), asHolder)
	x.expect(x.errs, "distlock: a: attempt 1 has failed: timed out after 100ms")
	x.wait(82)
	runs := history(t, url)
	if len(runs) != 2 || runs[1].Outcome != distlock.JobTimedOut || runs[0].Attempt != 2 || runs[0].Start.Before(runs[1].End.Add(delay)) {
		t.Errorf("the history is %+v", runs)
	}
	if out, _ := runTool(t, url, 0, "jobs", "a", "--history"); !strings.HasPrefix(out, "SLOT") || strings.Count(out, "timed out after 100ms") != 2 {
		t.Errorf("the history is\n%s", out)
	}
	var all []distlock.JobStatus
	out, errs := runTool(t, url, 1, "jobs", "--check", "--json")
	if err := json.Unmarshal([]byte(out), &all); err != nil || !strings.Contains(errs, "a: timed out after 100ms") ||
		!all[0].OverdueAt.Equal(runs[0].Slot.AddDate(1, 0, 0).Add(3*time.Hour)) {
		t.Errorf("jobs --check prints %s and says %q, %v", out, errs, err)
	}
	if out, _ := runTool(t, url, 0, "__complete", "jobs", ""); !strings.HasPrefix(out, "a\tfailed\n") {
		t.Errorf("the shell is offered %q", out)
	}
}

// Beyond the standbys a start waits without the backend, and can still time out, or take over.
func TestStartsBeyondTheStandbys(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	job := func(args ...string) *tool {
		return start(t, url, append([]string{"run", "--once-per=month"}, args...)...)
	}
	holder := job("a", "--", self(t), asHolder)
	holder.holding()
	var seated []*tool
	for range runner.Standbys {
		x := job("a", "--", self(t), asExit, "3")
		x.expect(x.errs, "distlock: waiting for a, held by")
		seated = append(seated, x)
	}
	further, impatient := job("a", "--", self(t), asPrinter, "ran"), job("--timeout=1s", "--conflict-exit-code=9", "a", "--", self(t), asExit, "0")
	further.expect(further.errs, "distlock: waiting for a without a connection")
	impatient.wait(9)
	for _, x := range append(seated, holder) {
		_ = x.cmd.Process.Kill()
	}
	further.expect(further.out, `["ran"]`)
	further.wait(0)
}

// cronie takes the path of a zone file for CRON_TZ.
func TestZoneFileInCronTZ(t *testing.T) {
	tokyo, err := filepath.Abs("/usr/share/zoneinfo/Asia/Tokyo") // Under Wine the path needs a drive.
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(tokyo); err != nil {
		t.Skip(err)
	}
	t.Setenv("CRON_TZ", tokyo)
	if zone, err := scheduleZone(); err != nil || time.Now().In(zone).Format("-07") != "+09" {
		t.Errorf("the zone is %v, %v", zone, err)
	}
	for _, path := range []string{tokyo + "-missing", self(t)} {
		t.Setenv("CRON_TZ", path)
		if zone, err := scheduleZone(); err == nil {
			t.Errorf("%s is read as %v", path, zone)
		}
	}
}

func TestResetUnlistsAJobWhoseValueWasOverwritten(t *testing.T) {
	t.Parallel()
	url := backend.FileURL(t.TempDir())
	start := []string{"run", "--schedule", yearly(), "report", "--", self(t), asPrinter, "ran"}
	runTool(t, url, 0, start...)
	err := backend.With(t.Context(), url, func(p distlock.Provider) error {
		return distlock.Do(t.Context(), p.NewLock("report"), func(ctx context.Context) error {
			return distlock.WriteValue(ctx, distlock.HandleFromContext(ctx), "other")
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	runTool(t, url, 64, start...)
	before, _ := runTool(t, url, 0, "jobs")
	runTool(t, url, 64, "jobs", "--reset", "report")
	if after, _ := runTool(t, url, 0, "jobs"); !strings.Contains(before, "blocked") || after != "" {
		t.Errorf("the list was %q, and is %q", before, after)
	}
}

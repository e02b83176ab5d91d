package crontab

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

type testHost struct{}

func (testHost) HasUser(name string) bool       { return name == "www-data" || name == "node" }
func (testHost) HasProgram(name, _ string) bool { return name != "www-data" && name != "deploy" }

func options(d Dialect) Options {
	return Options{Dialect: d, Zone: time.UTC, Defaults: Settings{KillAfter: time.Second}, Host: testHost{}}
}

func mustParse(t *testing.T, text string, d Dialect) *File {
	t.Helper()
	f, err := Parse(text, options(d))
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return f
}

// describe returns the first due time of a job in 2027, which begins on a Friday, and what it runs.
func describe(j Job) string {
	due := j.Schedule.Next(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))
	return fmt.Sprintf("%s|%s|%s|%s", due.Format("01-02 15:04 MST"), j.Command, j.Input, strings.Join(j.Env, ","))
}

var readable = []struct {
	dialect    Dialect
	text, want string
}{
	{"", "\ufeffA = \"b c\"\r\n\r\n  # note\r\n30\t1 * *\t*\ta |  b\r\n", "01-01 01:30 UTC|a |  b||A=b c"},
	{"", "A=''\r@DAILY a", "01-02 00:00 UTC|a||A="},
	{"", "0 0 * JULY Sunday B=1 a # b", "07-04 00:00 UTC|B=1 a # b||"},
	{"", "0 0 * * wed 7z a", "01-06 00:00 UTC|7z a||"},
	{"", "CRON_TZ='Asia/Tokyo'\n0 12 * * * a", "01-01 12:00 JST|a||CRON_TZ=Asia/Tokyo"},
	{"", "@every 5min a", "01-01 00:05 UTC|a||"},
	{"", `@daily date +\%F`, "01-02 00:00 UTC|date +%F||"},
	{"", `@daily a '&>' "b # distlock: c" \& \\`, `01-02 00:00 UTC|a '&>' "b # distlock: c" \& \\||`},
	{"", "SHELL=bash\n@daily a &>b # c \\", `01-02 00:00 UTC|a &>b # c \||SHELL=bash`},
	{"", "SHELL=pwsh\n@daily a C:\\", `01-02 00:00 UTC|a C:\||SHELL=pwsh`},
	{"", "@every 7m a", "01-01 00:02 UTC|a||"},
	{"", "0 0 L * * a", "01-31 00:00 UTC|a||"},
	{"", "0 5 4 * * 5#2 2027 a", "01-08 04:05 UTC|a||"},
	{"", "@daily root cat%a", "01-02 00:00 UTC|cat|a\n|"},
	{Supercronic, "5 4 3 * * * a", "01-03 04:05 UTC|a||"},
	{Ofelia, "5 4 3 * * * a", "01-01 03:04 UTC|a||"},
	{Cron, "0 0 */2 * mon cat%a%b\\%\nA=1", "01-11 00:00 UTC|cat|a\nb%\n|"},
	{Supercronic, "0 0 */2 * mon date +%F\nA=1", "01-03 00:00 UTC|date +%F||A=1"},
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	for _, test := range readable {
		if f := mustParse(t, test.text, test.dialect); len(f.Jobs) != 1 || describe(f.Jobs[0]) != test.want || len(f.Warnings) > 0 {
			t.Errorf("%q is read as %q, with the warnings %v", test.text, describe(f.Jobs[0]), f.Warnings)
		}
	}
}

var wrong = map[string]string{
	"\r\n\r\n61 * * * * a":                         "line 3: invalid: the minute",
	"* * * * *":                                    "line 1: a job needs",
	"* * * * A=secret a":                           "five time fields",
	"0 * * * * * a":                                "sixth",
	"0 0 1 1 * 2030 a":                             "sixth",
	"0 0 0 ? * MON-FRI a":                          "sixth",
	"0 0 9 * * monday,friday a":                    "sixth",
	"0 0 9 * * Saturday a":                         "sixth",
	"@daily root a\n@daily /bin/a":                 "line 2: this file has a column",
	"@every 1500ms a":                              "whole number",
	"0 0 * * 5#6 a":                                "day of the week",
	"0 0 0 * * * * * a":                            "too many",
	"#distlock: --overlap --attempts 2":            "never repeated",
	"@every 1h 30m a":                              "one duration",
	"SHELL=sh\n@daily a secret \\":                 "line 2: the line ends with a backslash",
	"@daily a &&":                                  "an operator",
	"@daily a # distlock: b":                       "a line of its own",
	"@daily -n a":                                  "options before",
	"CRON_TZ=UTC 0 1 * * * a secret":               "a line of its own",
	"TZ=UTC @daily a":                              "a line of its own",
	"0~30 * * * * a":                               "random",
	"0\u00a00 * * * a":                             "no-break space",
	"@daily curl u:secret%40@host":                 "--dialect",
	"0 0 */2 * mon a":                              "--dialect",
	"export A=secret":                              "without export",
	"secret":                                       "no comment",
	"RANDOM_DELAY=5":                               "not supported",
	"CRON_TZ=Mars\n@daily a":                       "not known",
	"\xff\xfe#\x00":                                "UTF-16",
	"# distlock: a":                                "line 1: no job follows",
	"# distlock: a b\n@daily a":                    "one name",
	"# distlock: a --max-time 5\n@daily a":         "unit",
	"# distlock: a --attempts -1\n@daily a":        "negative",
	"# distlock: a --catch-up -1h\n@daily a":       "negative",
	"# distlock: a --atempts 1\n@daily a":          "not defined",
	"#distlock:a\n@daily a\n#distlock:a\n@daily b": "line 4: the job in line 2",
}

func TestErrors(t *testing.T) {
	all := maps.Clone(wrong)
	all[strings.Repeat("\n", MaxSize+1)] = "larger than 1 MiB"
	all["@daily "+strings.Repeat("a", maxLine)] = "longer than 64 KiB"
	for text, want := range all {
		if _, err := Parse(text, options("")); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.80q: the error is %v, want %q", text, err, want)
		}
	}
}

func TestWarnings(t *testing.T) {
	for text, want := range map[string]string{
		"@daily a & # b":                         "the final &",
		"SHELL=sh\n@daily a &>b":                 "2>&1",
		"SHELL=sh\nA=b \\":                       "does not join",
		"A=1 0 0 * * * a":                        "and no job",
		"*/90 * * * * a":                         "only the first value",
		"# distlock a --max-time 1h":             "with the colon",
		"MAILTO=ops":                             "line 1: MAILTO",
		"TZ=Asia/Tokyo":                          "CRON_TZ sets",
		"PATH=$PATH:/opt":                        "does not expand",
		"@daily a\nA=1":                          "line 2: A applies only",
		"SHELL=/bin/deploy":                      "line 1: SHELL is no program",
		"@daily deploy a":                        "if it is a user",
		"@daily www-data a":                      "taken for a user",
		"#distlock: --retry-delay 1m\n@reboot a": "never repeated",
		"@daily node a":                          "if the user is meant",
		`@daily date "+\%F"`:                     "keeps the backslash",
		"# distlock: a\n#@daily a\n@daily b":     "commented out",
	} {
		if got := fmt.Sprint(mustParse(t, text, "").Warnings); !strings.Contains(got, want) {
			t.Errorf("%q: the warnings are %s, want %q", text, got, want)
		}
	}
}

func TestNames(t *testing.T) {
	f := mustParse(t, "# distlock: backup --max-time 2h --attempts=3 # why\n# note\n@daily a\n# distlock: #slow\n@daily a\n@DAILY\ta", "")
	// Hosts with different releases must agree on a name.
	if j := f.Jobs; j[0].Name != "backup" || j[0].MaxTime != 2*time.Hour || j[0].Attempts != 3 || j[1].Attempts != 0 || j[1].Name != "a-3229ebb5" || j[2].Name != "a-3229ebb5-2" {
		t.Errorf("the jobs are %+v", j)
	}
	for command, want := range map[string]string{
		"/opt/report.sh --all":           "report.sh-",
		"cd /app && php artisan":         "php-",
		`A=x/secret B="a secret b" dump`: "dump-",
		`A=$(echo secret b) dump`:        "job-",
		`A=a\ secret dump`:               "job-",
	} {
		if got := mustParse(t, "@daily "+command, "").Jobs[0].Name; !strings.HasPrefix(got, want) {
			t.Errorf("%q has the name %s", command, got)
		}
	}
}

// An error names its line. A file without errors has jobs that can run, whatever its line breaks are.
func FuzzCrontabFile(f *testing.F) {
	for i, test := range readable {
		f.Add(test.text, uint8(i))
	}
	for text := range wrong {
		f.Add(text, uint8(0))
	}
	f.Fuzz(func(t *testing.T, text string, dialect uint8) {
		d := []Dialect{"", Cron, Supercronic}[dialect%3]
		file, err := Parse(text, options(d))
		if err != nil {
			if !strings.HasPrefix(err.Error(), "line ") && !strings.HasPrefix(err.Error(), "the file ") {
				t.Fatal(err)
			}
			return
		}
		again := mustParse(t, strings.ReplaceAll(text, "\n", "\r\n")+"\r\n", d)
		names := map[string]bool{"": true}
		for i, job := range file.Jobs {
			neverDue := job.Schedule != nil && job.Schedule.Next(time.Unix(-86400, 0)).IsZero()
			if names[job.Name] || !utf8.ValidString(job.Name) || job.Command == "" || neverDue || !job.Same(&again.Jobs[i]) {
				t.Fatalf("job %d is %+v, and with CRLF %+v", i, job, again.Jobs[i])
			}
			names[job.Name] = true
		}
	})
}

// A file that is corrected as its error or warning says has neither, and does what was meant.
func TestRemediesWork(t *testing.T) {
	const daily = "01-02 00:00 UTC|"
	for _, test := range []struct{ text, remedy, corrected, want string }{
		{"TZ=Asia/Tokyo @daily a", "as CRON_TZ=ZONE", "CRON_TZ=Asia/Tokyo\n@daily a", "01-02 00:00 JST|a|"},
		{"TZ=Asia/Tokyo\n@daily a", "CRON_TZ sets", "CRON_TZ=Asia/Tokyo\n@daily a", "01-02 00:00 JST|a|"},
		{"CRON_TZ=Berlin\n@daily a", "Europe/Berlin", "CRON_TZ=Europe/Berlin\n@daily a", "01-02 00:00 CET|a|"},
		{"SHELL=sh\n@daily a &>>b", ">>FILE 2>&1", "SHELL=sh\n@daily a >>b 2>&1", daily + "a >>b 2>&1|"},
		{"@daily a &", "remove the &", "@daily a", daily + "a|"},
		{"@daily date +%F", `write \%`, `@daily date +\%F`, daily + "date +%F|"},
		{"export A=1\n@daily a", "without export", "A=1\n@daily a", daily + "a||A=1"},
		{"A=1 @daily a", "a line of its own", "A=1\n@daily a", daily + "a||A=1"},
		{"@daily a # distlock: b", "above the job", "# distlock: b\n@daily a", daily + "a|"},
		{"@every 1h 30m a", "1h30m", "@every 1h30m a", "01-01 01:30 UTC|a|"},
	} {
		f, err := Parse(test.text, options(""))
		said := fmt.Sprint(err)
		if err == nil {
			said = fmt.Sprint(f.Warnings)
		}
		if !strings.Contains(said, test.remedy) {
			t.Errorf("%q: the message is %s, want %q", test.text, said, test.remedy)
		}
		if f = mustParse(t, test.corrected, ""); len(f.Warnings) > 0 || !strings.HasPrefix(describe(f.Jobs[0]), test.want) {
			t.Errorf("%q is read as %q, with the warnings %v", test.corrected, describe(f.Jobs[0]), f.Warnings)
		}
	}
}

func TestOneUserMakesASystemCrontab(t *testing.T) {
	j := mustParse(t, "@daily node a\n@daily root a", "").Jobs
	if j[0].User != "node" || j[0].Command != "a" || !strings.HasPrefix(j[0].Name, "a-") || strings.HasPrefix(j[1].Name, j[0].Name) {
		t.Errorf("the jobs are %+v", j)
	}
}

func TestEitherFlagAsksForRetries(t *testing.T) {
	for comment, want := range map[string]bool{"a --max-time 1h": true, "--attempts 0 a": false, "--retry-delay 1m": false} {
		s := Settings{KillAfter: time.Second, NoRetry: true}
		if _, err := s.parse(comment); err != nil || s.NoRetry != want {
			t.Errorf("%q gives %+v, %v", comment, s, err)
		}
	}
}

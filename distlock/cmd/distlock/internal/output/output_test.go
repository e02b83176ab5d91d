package output

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

func TestWatchSkipsWhatHasNotChanged(t *testing.T) {
	now := time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)
	list := func(until time.Duration) []distlock.Status {
		return []distlock.Status{{Name: "a", Kind: distlock.KindLock, Holders: []distlock.Holder{{Token: 7, Until: now.Add(until)}}}}
	}
	var out, errs strings.Builder
	w := &watch{out: &out, errs: &errs}
	outage := errors.New("the server is down")
	for i, step := range []struct {
		all     []distlock.Status
		listErr error
		prints  bool
		says    string
	}{
		{list(1), nil, true, ""},
		{list(2), nil, false, ""}, // The lease was renewed.
		{nil, outage, false, "distlock: the server is down\n"},
		{nil, outage, false, ""},
		{list(3), nil, true, ""},
		{nil, nil, true, ""},
	} {
		out.Reset()
		errs.Reset()
		if err := w.show(step.all, step.listErr, now); err != nil {
			t.Fatal(err)
		}
		if (out.Len() > 0) != step.prints || errs.String() != step.says {
			t.Errorf("step %d prints %q and says %q", i, out.String(), errs.String())
		}
	}
}

func TestWatchOnATerminal(t *testing.T) {
	now := time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC)
	var out strings.Builder
	w := &watch{out: &out, live: true, style: Style{on: true}, rows: func() int { return 6 }}
	var all []distlock.Status
	for _, name := range []string{"a", "b", "c", "d"} {
		all = append(all, distlock.Status{Name: name, Kind: distlock.KindLock, Holders: []distlock.Holder{{}}})
	}
	if err := w.show(all, nil, now); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); !strings.HasPrefix(got, "\x1b[2J\x1b[H2026-11-23 12:00:00\n\n\x1b[1mNAME") ||
		!strings.HasSuffix(got, "... and 3 more\n") || strings.Count(got, "\n") != 5 {
		t.Errorf("the watch shows %q", got)
	}
	out.Reset()
	if err := w.show(nil, errors.New("gone\x1b[2J"), now); err != nil {
		t.Fatal(err)
	}
	if got := out.String(); !strings.Contains(got, "\x1b[31mdistlock: gone?[2J\x1b[0m\n") {
		t.Errorf("the watch shows %q", got)
	}
}

func TestPrintDetails(t *testing.T) {
	now := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	all := []distlock.Status{{
		Name: "data", Kind: distlock.KindRWLock,
		Holders: []distlock.Holder{{
			Owner: distlock.Owner{Program: "back\x1b[2Jup", Host: "web1", PID: 42}, Shared: true, Token: 7,
			Since: now.Add(-90 * time.Second), Until: now.Add(14 * time.Second),
		}, {Until: now.Add(-time.Hour)}},
		Waiters: []distlock.Waiter{{Owner: distlock.Owner{Program: "migrate", Host: "web2", PID: 43}, Since: now.Add(time.Hour)}, {}},
	}}
	var out strings.Builder
	if err := PrintDetails(&out, all, now); err != nil {
		t.Fatal(err)
	}
	want := `data (rwlock): 2 held, 2 waiting
  held by  back?[2Jup (pid 42) on web1  for 1m30s, shared    token 7, lease ends in 14s
  held by  an unknown owner             for an unknown time  lease has expired
  waiting  migrate (pid 43) on web2     for 0s               
  waiting  an unknown owner             for an unknown time  
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", out.String(), want)
	}
}

func TestNotice(t *testing.T) {
	now := time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
	holder := func(pid int, ago time.Duration) distlock.Holder {
		return distlock.Holder{Owner: distlock.Owner{Program: "distlock", Host: "web1", PID: pid}, Since: now.Add(-ago)}
	}
	for _, test := range []struct {
		name    string
		holders []distlock.Holder
		want    string
	}{
		{"a", nil, "waiting for a, held elsewhere"},
		{"a", []distlock.Holder{holder(42, 12*time.Second)}, "waiting for a, held by pid 42 on web1 for 12s"},
		{"a", []distlock.Holder{holder(42, 12*time.Second), holder(43, time.Hour)}, "waiting for a, held by pid 43 on web1 for 1h0m0s, and by 1 more"},
		{"a", []distlock.Holder{holder(42, -time.Second)}, "waiting for a, held by pid 42 on web1 for 0s"},
		{"a", []distlock.Holder{{Owner: distlock.Owner{Program: "x"}}}, "waiting for a, held by x"},
		{"a", []distlock.Holder{{Owner: distlock.Owner{Program: "x\x1b[2J\r"}}}, "waiting for a, held by x?[2J?"},
		{"a", []distlock.Holder{{Owner: distlock.Owner{Host: "x\x1b[2J\r", PID: 4}}}, "waiting for a, held by pid 4 on x?[2J?"},
		{"a b", nil, `waiting for "a b", held elsewhere`},
		{"a\n\x1b[2J", nil, `waiting for "a\n\x1b[2J", held elsewhere`},
	} {
		n := &WaitNotice{Name: test.name, Backend: "b", holders: test.holders}
		if got := n.line(now); got != test.want+" (backend b)" {
			t.Errorf("got  %q\nwant %q", got, test.want)
		}
	}
}

// A message keeps the user's names as they are, and the lines of a fix.
func TestMessagesAreNotEdited(t *testing.T) {
	for want, err := range map[string]error{
		"distlock: ./SyncNoCreate.sh; Options.MaxHold": errors.Join(errors.New("./SyncNoCreate.sh"), errors.New("Options.MaxHold")),
		"distlock: no; apply:\nkind: Role?":            &distlock.BackendError{Err: errors.New("no"), Fix: "apply:\nkind: Role\x1b"},
	} {
		if got := Message(err); got != want {
			t.Errorf("the message is %q, want %q", got, want)
		}
	}
}

func TestResultOfARunningJob(t *testing.T) {
	for failures, want := range []string{"running", "running", "running after 2 attempts without a success"} {
		s := distlock.JobStatus{State: distlock.JobRunning, Failures: failures, LastRun: &distlock.JobRun{Attempt: failures + 1}}
		if got := jobResult(s); got != want {
			t.Errorf("the result is %q, want %q", got, want)
		}
		s.TwoSchedules = true
		if got := jobResult(s); !strings.HasPrefix(got, want+", started with two") {
			t.Errorf("with two schedules the result is %q", got)
		}
	}
}

func TestWithBackend(t *testing.T) {
	for message, want := range map[string]string{
		"denied":             "denied (backend b)",
		"denied\nand more":   "denied (backend b)\nand more",
		"apply:\nkind: Role": "distlock: using the backend b\napply:\nkind: Role",
	} {
		if got := WithBackend(message, "b"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestSilentHolders(t *testing.T) {
	now := time.Now()
	silent := distlock.Holder{SilentSince: now.Add(-40 * time.Second)}
	all := []distlock.Status{
		{Name: "a", Holders: []distlock.Holder{silent}},
		{Name: "b", Holders: []distlock.Holder{{}, silent}},
		{Name: "c", Holders: []distlock.Holder{{}}},
	}
	lines := strings.Split(FormatList(all, now), "\n")
	for i, end := range []string{"(silent for 40s)", "(1 silent)", "-"} {
		if !strings.HasSuffix(lines[i+1], end) {
			t.Errorf("the line %q does not end with %q", lines[i+1], end)
		}
	}
	var details strings.Builder
	if err := PrintDetails(&details, all, now); err != nil || strings.Count(details.String(), "silent for 40s") != 2 {
		t.Errorf("the details are %q, %v; want two silent holders", details.String(), err)
	}
}

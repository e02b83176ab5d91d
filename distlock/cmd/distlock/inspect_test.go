package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

func TestInspectAndList(t *testing.T) {
	url := newLockDir(t)
	if out, _ := runTool(t, url, 0, "inspect", "nightly report"); out != `"nightly report" is free` {
		t.Errorf("inspect of a free lock prints %q", out)
	}
	invalid := [][]string{{"inspect", ""}, {"break", "--yes", ""}}
	if runtime.GOOS != "windows" { // There, arguments are always valid text.
		invalid = append(invalid, []string{"inspect", "\xff"})
	}
	for _, args := range invalid {
		if out, errs := runTool(t, url, 64, args...); out != "" || !strings.Contains(errs, "invalid") {
			t.Errorf("%q prints %q and says %q; want to hear that the name is invalid", args, out, errs)
		}
	}
	for _, args := range [][]string{{"ls", "--json"}, {"inspect", "--json", "a"}} {
		if out, _ := runTool(t, url, 0, args...); out != "[]" {
			t.Errorf("%q prints %q, want []", args, out)
		}
	}

	holder := start(t, url, "run", "nightly report", "--", self(t), asHolder)
	line := holder.expect(holder.out, "holding nightly report ")
	other := start(t, url, "run", "--semaphore", "3", "encoders", "--", self(t), asHolder)
	other.holding()

	owner := fmt.Sprintf("(pid %d) on ", holder.cmd.Process.Pid)
	out, _ := runTool(t, url, 0, "inspect", "nightly report")
	if !strings.HasPrefix(out, `"nightly report" (lock): 1 held, 0 waiting`) || !strings.Contains(out, owner) || !strings.Contains(out, "token ") {
		t.Errorf("inspect prints %q; want the holder, %s, and its token", out, owner)
	}
	out, _ = runTool(t, url, 0, "ls")
	for _, want := range []string{"NAME", `"nightly report"`, owner, "encoders", "1 of 3"} {
		if !strings.Contains(out, want) {
			t.Errorf("ls prints %q; want %s", out, want)
		}
	}
	if out, _ = runTool(t, url, 0, "ls", "enc"); strings.Contains(out, "nightly") || !strings.Contains(out, "encoders") {
		t.Errorf("ls enc prints %q; want encoders only", out)
	}

	out, _ = runTool(t, url, 0, "ls", "--json", "nightly")
	var all []distlock.Status
	if err := json.Unmarshal([]byte(out), &all); err != nil {
		t.Fatal(err)
	}
	if len(all) != 1 || all[0].Kind != distlock.KindLock || len(all[0].Holders) != 1 {
		t.Fatalf("ls --json prints %s; want one lock with one holder", out)
	}
	h := all[0].Holders[0]
	if h.Owner.PID != holder.cmd.Process.Pid || !strings.Contains(line, fmt.Sprintf(" %d ", h.Token)) {
		t.Errorf("ls --json prints %s; want the pid %d and the token of %q", out, holder.cmd.Process.Pid, line)
	}
	if strings.Contains(out, "null") {
		t.Errorf("ls --json prints %s; want [] for an empty list", out)
	}
	holder.release()
	other.release()
	if out, errs := runTool(t, url, 0, "ls"); out != "" || !strings.HasSuffix(errs, "distlock: nothing is held") {
		t.Errorf("ls prints %q and says %q after all was released", out, errs)
	}
}

func TestResultsNameTheBackend(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	for _, args := range [][]string{{"inspect", "a"}, {"break", "--yes", "a"}, {"ls"}} {
		if _, errs := runTool(t, url, 0, args...); !strings.HasPrefix(errs, "distlock: backend "+url) || strings.Contains(errs, "not exist") {
			t.Errorf("%q says %q; want %s", args, errs, url)
		}
		for _, args := range [][]string{args, append(args, "--json")} {
			if out, errs := runTool(t, url+"/missing", 0, args...); strings.Contains(out, "free") || !strings.Contains(errs, "/missing: the directory does not exist") {
				t.Errorf("without a directory %q prints %q and says %q", args, out, errs)
			}
		}
	}
	for target, want := range map[string]string{
		"postgres://app:secret@db/app?password=secret&mode=table": "postgres://db/app?mode=table",
		"postgres://db/app?namespace=billing?password=secret":     "postgres://db/app",
		"redis://:secret@cache/1?namespace=billing&lease=1s":      "redis://cache/1?namespace=billing",
	} {
		if got := locate(target, nil).url; got != want {
			t.Errorf("%s is shown as %s, want %s", target, got, want)
		}
	}
}

// A placeless provider stands for one that has been opened, and does not know its location.
type placeless struct{ distlock.Provider }

func TestLocationHasWhatTheURLDoesNotShow(t *testing.T) {
	for _, name := range []string{"PGPORT", "PGSERVICE", "PGSERVICEFILE"} {
		t.Setenv(name, "")
	}
	t.Setenv("PGHOST", "other.invalid")
	t.Setenv("PGDATABASE", "billing")
	relative, err := filepath.Abs("locks")
	if err != nil {
		t.Fatal(err)
	}
	for target, want := range map[string]string{
		"postgres://app:secret@db/app":                     "postgres://db/app",
		"postgres://?password=secret&mode=table":           "postgres:?mode=table, database billing at other.invalid, port 5432",
		"postgres://db/app?dbname=x&port=1":                "postgres://db/app, database x at db, port 1",
		"redis://:secret@a,b?mode=sentinel&master=m&db=2":  "redis://a,b?mode=sentinel, db=2&master=m",
		"mysql://app:secret@/app?socket=s?password=secret": "mysql:///app",
		"file:locks": "file:locks, " + relative,
	} {
		if got := locate(target, placeless{}).String(); got != want {
			t.Errorf("%s is shown as %s, want %s", target, got, want)
		}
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
	if err := printDetails(&out, all, now); err != nil {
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

func TestVersionAndHelp(t *testing.T) {
	if out, _ := runTool(t, "", 0, "version"); !strings.HasPrefix(out, "distlock ") || !strings.Contains(out, "go1.") {
		t.Errorf("version prints %q", out)
	}
	if out, _ := runTool(t, "", 0, "version", "--json"); !strings.HasPrefix(out, `{"arch":"`) || !strings.Contains(out, `"version":"`) {
		t.Errorf("version --json prints %q", out)
	}
	for _, args := range [][]string{{}, {"help"}, {"run", "--help"}, {"help", "ls"}, {"break", "--help"}, {"doctor", "--help"}} {
		if out, _ := runTool(t, "", 0, args...); !strings.Contains(out, "Usage:") {
			t.Errorf("distlock %q prints %q, want the usage", args, out)
		}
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
		n := &waitNotice{name: test.name, backend: "b", holders: test.holders}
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
		if got := message(err); got != want {
			t.Errorf("the message is %q, want %q", got, want)
		}
	}
}

// Text from a server cannot control the terminal, and a name that could is not completed.
func TestNoEscapeSequenceReachesTheTerminal(t *testing.T) {
	if got := message(errors.New("a\x1b[2Jb\u009b1mc\nd")); got != "distlock: a?[2Jb?1mc; d" {
		t.Errorf("the message is %q", got)
	}
	held := []distlock.Status{{Kind: distlock.KindLock, Name: "a\u009b1m"}, {Kind: distlock.KindLock, Name: "b"}}
	if got := completions(held); len(got) != 1 || !strings.HasPrefix(got[0], "b") {
		t.Errorf("the completions are %q", got)
	}
}

// A command that only reads reports a mistyped directory, and does not create it.
func TestReadsDoNotCreateTheDirectory(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(tempDir(t), "missing")
	for _, args := range [][]string{{"jobs"}, {"jobs", "--json", "a"}, {"jobs", "--reset", "a"}, {"inspect", "a"}} {
		if _, errs := runTool(t, fileURL(dir), 0, args...); !strings.Contains(errs, "the directory does not exist") {
			t.Errorf("%q says %q", args, errs)
		}
		if _, err := os.Stat(dir); err == nil {
			t.Fatalf("%q has created the directory", args)
		}
	}
}

// The quotes that ls prints are not removed from a name, because a name may have quotes.
func TestNameInLiteralQuotes(t *testing.T) {
	t.Parallel()
	url := newLockDir(t)
	holder := start(t, url, "run", "a,b", "--", self(t), asHolder)
	holder.holding()
	for _, args := range [][]string{{"inspect", `"a,b"`}, {"break", "--yes", `"a,b"`}} {
		if out, errs := runTool(t, url, 0, args...); !strings.Contains(errs, "count as part of the name") || strings.Contains(out, "ended") {
			t.Errorf("%q prints %q and says %q", args, out, errs)
		}
	}
	holder.release()
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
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
		if got := backend.Locate(target, nil).URL; got != want {
			t.Errorf("%s is shown as %s, want %s", target, got, want)
		}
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

// Text from a server cannot control the terminal, and a name that could is not completed.
func TestNoEscapeSequenceReachesTheTerminal(t *testing.T) {
	if got := output.Message(errors.New("a\x1b[2Jb\u009b1mc\nd")); got != "distlock: a?[2Jb?1mc; d" {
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
		if _, errs := runTool(t, backend.FileURL(dir), 0, args...); !strings.Contains(errs, "the directory does not exist") {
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

func TestInspectShowsAPartitionGroup(t *testing.T) {
	url := newLockDir(t)
	p, err := distlock.Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	started := make(chan struct{}, 2)
	var member sync.WaitGroup
	t.Cleanup(member.Wait)
	member.Go(func() {
		defer p.Close()
		defer close(started)
		_ = distlock.NewPartitionGroup(p, "outbox", []string{"a", "b"}).Run(t.Context(), func(ctx context.Context, _ string) error {
			started <- struct{}{}
			<-ctx.Done()
			return nil
		})
	})
	<-started
	<-started

	want := fmt.Sprintf("outbox (group): 1 active member\n  active  %s  about 2 partitions", distlock.ThisProcess())
	if out, _ := runTool(t, url, 0, "inspect", "outbox"); out != want {
		t.Errorf("inspect prints %q, want %q", out, want)
	}
	out, _ := runTool(t, url, 0, "inspect", "--json", "outbox")
	for _, want := range []string{`"kind":"group"`, `"holders":[]`, `"members":[{"owner":{`, `"state":"active","partitions":2}]`} {
		if !strings.Contains(strings.Join(strings.Fields(out), ""), want) {
			t.Errorf("inspect --json prints %s; want %s", out, want)
		}
	}
}

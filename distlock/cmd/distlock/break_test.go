package main

import (
	"encoding/json"
	"errors"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

func TestBreakEndsAHold(t *testing.T) {
	url := newLockDir(t)
	if out, _ := runTool(t, url, 0, "break", "--yes", "a"); out != "a is free" {
		t.Errorf("break of a free lock prints %q", out)
	}
	holder := start(t, url, "run", "a", "--", self(t), asHolder)
	token, _ := holder.holding()

	// There is no terminal for the prompt, so nothing is broken.
	for _, args := range [][]string{{"break", "a"}, {"break", "--json", "a"}} {
		if _, errs := runTool(t, url, 64, args...); !strings.Contains(errs, "--yes") {
			t.Errorf("%q says %q; want to hear of --yes", args, errs)
		}
	}
	if out, _ := runTool(t, url, 0, "break", "--yes", "--kind", "semaphore", "a"); out != "a is free" {
		t.Errorf("break of another kind prints %q", out)
	}
	runTool(t, url, 1, "run", "--try", "-q", "a", "--", self(t), asExit, "0")

	if runtime.GOOS == "windows" {
		// A file that is open cannot be removed there.
		runTool(t, url, 69, "break", "--yes", "a")
		holder.release()
		return
	}
	if out, _ := runTool(t, url, 0, "break", "--yes", "a"); out != "a (lock): 1 hold was ended" {
		t.Errorf("break prints %q", out)
	}
	holder.wait(79)
	next := start(t, url, "run", "--try", "a", "--", self(t), asHolder)
	if later, _ := next.holding(); later <= token {
		t.Errorf("token %d after %d: want a greater one", later, token)
	}
	next.release()
}

func TestBreakWantsToKnowTheKind(t *testing.T) {
	url := newLockDir(t)
	lock := start(t, url, "run", "a", "--", self(t), asHolder)
	lock.holding()
	permit := start(t, url, "run", "--semaphore", "2", "a", "--", self(t), asHolder)
	permit.holding()
	if _, errs := runTool(t, url, 64, "break", "--yes", "a"); !strings.Contains(errs, "lock and semaphore") {
		t.Errorf("break says %q; want both kinds", errs)
	}
	runTool(t, url, 64, "break", "--yes", "--kind", "mutex", "a")
	if runtime.GOOS == "windows" {
		return // See above.
	}
	out, _ := runTool(t, url, 0, "break", "--yes", "--json", "--kind", "semaphore", "a")
	var done breakResult
	if err := json.Unmarshal([]byte(out), &done); err != nil || !reflect.DeepEqual(done, breakResult{Name: "a", Kind: "semaphore", Broken: 1, Backend: url}) {
		t.Errorf("break --json prints %q, %v", out, err)
	}
	permit.wait(79)
	lock.release()
}

// break ends the holds that the prompt showed, and no hold that began later.
func TestBreakKeepsALaterHolder(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("an open file cannot be removed")
	}
	p, err := distlock.Open(t.Context(), newLockDir(t))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	acquire := func() distlock.Handle {
		t.Helper()
		h, err := p.NewLock("a").TryAcquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return h
	}
	b := &breakCommand{name: "a"}
	shown := func() distlock.Status {
		t.Helper()
		held, _, err := b.inspect(t.Context(), p)
		if err != nil || len(held) != 1 {
			t.Fatalf("for one hold the prompt shows %v, %v", held, err)
		}
		return held[0]
	}
	h := acquire()
	question := shown()
	if err := h.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n, err := b.breakShown(t.Context(), p, question); n != 0 || err != nil {
		t.Errorf("for a lock that is free by now, breakShown returned %d, %v", n, err)
	}
	h = acquire()
	if n, err := b.breakShown(t.Context(), p, question); n != 0 || !refusedWith(err, exit.Busy) || h.Err() != nil {
		t.Errorf("breakShown ended %d, %v; the newcomer's hold: %v", n, err, h.Err())
	}
	if n, err := b.breakShown(t.Context(), p, shown()); n != 1 || err != nil || h.Err() == nil {
		t.Errorf("breakShown ended %d, %v; the hold that was shown: %v", n, err, h.Err())
	}
}

func refusedWith(err error, code int) bool {
	e, ok := errors.AsType[*exit.Error](err)
	return ok && e.Code == code
}

func TestBreakShowsWhatElseEndsBeforeItAsks(t *testing.T) {
	var out strings.Builder
	held := []distlock.Status{{Name: "key 1", Holders: []distlock.Holder{{}}}}
	others := []distlock.Status{{Name: "key 2", Kind: distlock.KindLock, Holders: []distlock.Holder{{}}}}
	if err := (&breakCommand{}).ask(strings.NewReader("y\n"), &out, held, others); err != nil {
		t.Fatal(err)
	}
	before, _, asked := strings.Cut(out.String(), "[y/N]")
	if !asked || !strings.HasPrefix(before, `"key 1": 1 held`) || !strings.Contains(before, "1 other lock") || !strings.Contains(before, `"key 2"`) {
		t.Errorf("the prompt is %q", out.String())
	}
}

package admin

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

// break ends the holds that the prompt showed, and no hold that began later.
func TestBreakKeepsALaterHolder(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("an open file cannot be removed")
	}
	p, err := distlock.Open(t.Context(), backend.FileURL(t.TempDir()))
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
	b := &Break{name: "a"}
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
	if err := (&Break{}).ask(strings.NewReader("y\n"), &out, held, others); err != nil {
		t.Fatal(err)
	}
	before, _, asked := strings.Cut(out.String(), "[y/N]")
	if !asked || !strings.HasPrefix(before, `"key 1": 1 held`) || !strings.Contains(before, "1 other lock") || !strings.Contains(before, `"key 2"`) {
		t.Errorf("the prompt is %q", out.String())
	}
}

// A noNamespace stands for a provider on Kubernetes whose namespace does not exist.
type noNamespace struct{ distlock.Provider }

func (noNamespace) NamespaceMissing(context.Context) bool { return true }

func TestJobsReportsAMissingNamespace(t *testing.T) {
	url := backend.FileURL(t.TempDir())
	files, err := distlock.Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	w, err := os.Create(filepath.Join(t.TempDir(), "errors"))
	if err != nil {
		t.Fatal(err)
	}
	defer func(was *os.File) { os.Stderr = was }(os.Stderr)
	os.Stderr = w
	ctx, p := t.Context(), noNamespace{files}
	c := &Jobs{where: backend.Locate(url, p)}
	err = errors.Join(c.show(ctx, p, nil), c.show(ctx, p, []string{"a"}), c.showHistory(ctx, p, "a"), c.resetJobs(ctx, p, []string{"a", "b"}), w.Close())
	if errs, _ := os.ReadFile(w.Name()); err != nil || strings.Count(string(errs), ": the namespace does not exist") != 4 {
		t.Errorf("%v; jobs says:\n%s", err, errs)
	}
}

package main

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distlock/distlock-go/core/locktest"
	"github.com/distlock/distlock-go/distlock"
)

func TestRunLocksAnExactPath(t *testing.T) {
	const unused = "nowhere:" // DISTLOCK_URL does not matter.
	path := filepath.Join(tempDir(t), "state.lock")
	reader, err := distlock.FileAt(path).AcquireRead(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	runTool(t, unused, 0, "run", "--try", "--shared", "--path", path, "--", self(t), asExit, "0")
	if _, errs := runTool(t, unused, 1, "run", "--try", "--path", path, "--", self(t), asExit, "0"); strings.Contains(errs, "backend") {
		t.Errorf("the message is %q", errs)
	}
	if _, errs := runTool(t, unused, 1, "run", "--timeout=1s", "--path", path, "--", self(t), asExit, "0"); !strings.Contains(errs, "--timeout 1s") {
		t.Errorf("the message is %q", errs)
	}
	waiter := start(t, unused, "run", "--path", path, "--", self(t), asHolder)
	if err := reader.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	waiter.expect(waiter.out, "holding ")
	if _, err := distlock.FileAt(path).TryAcquireRead(t.Context()); !errors.Is(err, distlock.ErrNotAcquired) {
		t.Errorf("a reader beside the command: %v", err)
	}
	waiter.release()
	for _, flag := range []string{"--semaphore=2", "--once-per=day", "--backend=" + unused} {
		runTool(t, unused, 64, "run", flag, "--path", path, "--", self(t), asExit, "0")
	}
}

func TestTheBackendMayBeAConnectionString(t *testing.T) {
	host, port, _ := strings.Cut(locktest.Refusing(t), ":")
	for _, dsn := range []string{"host=" + host + " port=" + port + " user=me password=hunter2 dbname=app", "me:hunter2@tcp(" + host + ":" + port + ")/app"} {
		_, errs := runTool(t, dsn, 69, "run", "--try", "a", "--", self(t), asExit, "0")
		if !strings.Contains(errs, port) || strings.Contains(errs, "hunter2") {
			t.Errorf("the message is %q", errs)
		}
	}
}

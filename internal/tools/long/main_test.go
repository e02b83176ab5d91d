//go:build unix

package main

import (
	"context"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const makefile = `
good other torture-small: ; @echo $@ $(SEED) >>.cache/ran
bad: ; @echo $@ $(SEED) >>.cache/ran; echo the cause; false
slow: ; @sleep 1000
stubborn: ; @(trap '' TERM; exec sleep 1000 >.cache/pipe) & wait
skipping: ; @go test $(TESTFLAGS) skipping_test.go
renamed: ; @go test $(TESTFLAGS) -run TestRenamed skipping_test.go
failing: ; @echo "$$FAILURE"; echo >.cache/pipe; sleep 1000
reader: ; @cat .cache/pipe >>.cache/ran
writer: ; @echo $@ >.cache/pipe
edit: ; @echo edit >>code
`

func enterRepository(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("MAKEFLAGS", "i") // The parts must not inherit this flag, which ignores failures.
	require.NoError(t, exec.CommandContext(t.Context(), "git", "init").Run())
	require.NoError(t, os.WriteFile("Makefile", []byte(makefile), 0o600))
	require.NoError(t, os.WriteFile(".gitignore", []byte(".cache"), 0o600))
}

func onDay(t *testing.T, day int) *runner {
	return &runner{out: t.Output(), limit: time.Hour, today: time.Date(2027, 1, day, 0, 0, 0, 0, time.UTC)}
}

func read(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

func TestResultsAndTheSeedLastUntilTheCodeChanges(t *testing.T) {
	enterRepository(t)
	first := onDay(t, 1)
	require.ErrorContains(t, first.run(t.Context(), []string{"bad", "good"}), "1 of 2 parts")
	require.Contains(t, read(t, first.path("bad.log")), "the cause")
	require.ErrorContains(t, onDay(t, 2).run(t.Context(), []string{"bad", "good", "other"}), "1 of 3 parts")

	reseeded := onDay(t, 2)
	reseeded.seed = "7"
	require.ErrorContains(t, reseeded.run(t.Context(), []string{"bad"}), "SEED=27001000")

	require.ErrorContains(t, onDay(t, 2).run(t.Context(), []string{"edit"}), "has changed")
	require.NoFileExists(t, first.path("edit.result"))
	require.NoError(t, onDay(t, 3).run(t.Context(), []string{"good"}))
	require.Equal(t, "bad 27001000\ngood 27001000\nother 27001000\ngood 27003000\n", read(t, ".cache/ran"))
}

func TestABadSeedIsRefusedAndNotKept(t *testing.T) {
	enterRepository(t)
	for _, seed := range []string{"0", "-1", "today"} {
		r := onDay(t, 1)
		r.seed = seed
		require.ErrorContains(t, r.run(t.Context(), []string{"good"}), "positive number")
	}
	require.NoError(t, onDay(t, 1).run(t.Context(), []string{"good"}))
	require.Equal(t, "good 27001000\n", read(t, ".cache/ran"))
}

func TestLanesRunSideBySideAndBeforeTheOtherParts(t *testing.T) {
	enterRepository(t)
	require.NoError(t, os.Mkdir(".cache", 0o700))
	require.NoError(t, syscall.Mkfifo(".cache/pipe", 0o600))
	r := onDay(t, 1)
	r.lanes = [][]string{{"reader"}, {"bad", "writer", "other"}}
	require.ErrorContains(t, r.run(t.Context(), []string{"good", "reader", "bad", "writer"}), "1 of 4 parts")
	require.Equal(t, "bad 27001000\nwriter\ngood 27001000\n", read(t, ".cache/ran"))
}

func TestASecondRunIsRefusedUntilTheFirstHasEnded(t *testing.T) {
	enterRepository(t)
	require.NoError(t, os.Mkdir(".cache", 0o700))
	require.NoError(t, syscall.Mkfifo(".cache/pipe", 0o600))
	first := make(chan error, 1)
	go func() { first <- onDay(t, 1).run(t.Context(), []string{"reader"}) }()
	pipe, err := os.OpenFile(".cache/pipe", os.O_WRONLY, 0) // This returns once the part reads.
	require.NoError(t, err)
	second := onDay(t, 1).run(t.Context(), []string{"good"})
	require.NoError(t, pipe.Close())
	require.NoError(t, <-first)
	require.ErrorIs(t, second, errAnotherRun)

	require.NoError(t, onDay(t, 1).run(t.Context(), []string{"other"}))
	require.Equal(t, "other 27001000\n", read(t, ".cache/ran"))
}

func TestAChangeOfTheCodeStopsAllLanes(t *testing.T) {
	enterRepository(t)
	r := onDay(t, 1)
	r.lanes = [][]string{{"slow"}, {"edit"}}
	require.ErrorContains(t, r.run(t.Context(), []string{"slow", "edit", "good"}), "has changed")
	require.NoFileExists(t, r.path("slow.result"))
	require.NoFileExists(t, ".cache/ran")
}

const skippingTests = `package skipping
import "testing"
func TestParallel(t *testing.T) {
	for _, name := range []string{"a", "b"} {
		t.Run(name, func(t *testing.T) { t.Log("started"); t.Parallel(); t.Skipf("no server for %q", name) })
	}
}
func TestReport(t *testing.T) { t.Log("a report:\ncases    9 passed, 0 failed, 3 skipped as repetitions") }
func TestUnmatched(t *testing.T) { t.Log("\nok  example.com/a 0.1s [no tests to run]") }
func TestSilent(t *testing.T) { t.SkipNow() }
func TestChild(t *testing.T) { t.Log("a child says:\n=== RUN   TestInner\n    a.go:1: needs root\n--- SKIP: TestInner (0.00s)") }
`

func TestAResultCountsSkipsByTheirReasons(t *testing.T) {
	enterRepository(t)
	require.NoError(t, os.WriteFile("skipping_test.go", []byte(skippingTests), 0o600))
	r := onDay(t, 1)
	require.NoError(t, r.run(t.Context(), []string{"skipping"}))
	require.Contains(t, read(t, r.path("skipping.result")), `, 8 skipped
       1  TestSilent gives no reason
       1  a command has run no test of example.com/a
       1  needs root
       2  no server for "…"
       3  repetitions`)
}

func TestATimeoutIsAFailureAndAnInterruptIsNone(t *testing.T) {
	enterRepository(t)
	r := onDay(t, 1)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, r.run(ctx, []string{"slow"}), context.DeadlineExceeded)
	require.NoFileExists(t, r.path("slow.result"))

	r.limit = time.Second
	require.Error(t, r.run(t.Context(), []string{"slow"}))
	require.Contains(t, read(t, r.path("slow.result")), "TIMED OUT")
}

func TestKeptResultsDoNotStandForMoreKills(t *testing.T) {
	enterRepository(t)
	t.Setenv("KILLS", "1000")
	require.NoError(t, onDay(t, 1).run(t.Context(), []string{"good"})) // The setting does not concern this part.
	t.Setenv("KILLS", "")
	require.NoError(t, onDay(t, 1).run(t.Context(), []string{"torture-small"}))
	t.Setenv("KILLS", "1000")
	require.ErrorContains(t, onDay(t, 1).run(t.Context(), []string{"torture-small"}), "make evidence")
}

func TestAPartThatMatchesNoTestFails(t *testing.T) {
	enterRepository(t)
	require.NoError(t, os.WriteFile("skipping_test.go", []byte(skippingTests), 0o600))
	r := onDay(t, 1)
	require.Error(t, r.run(t.Context(), []string{"renamed"}))
	require.Contains(t, read(t, r.path("renamed.result")), "RAN NO TEST")
}

func TestAnInterruptErasesNoFailure(t *testing.T) {
	for name, failure := range map[string]string{
		"test":       "--- FAIL: TestFirst",
		"package":    "FAIL\texample.com/a [build failed]",
		"fault test": "torture: FAILED redis: two holders",
		"matrix":     "13.23  FAILS    60s",
	} {
		t.Run(name, func(t *testing.T) {
			enterRepository(t)
			t.Setenv("FAILURE", failure)
			require.NoError(t, os.Mkdir(".cache", 0o700))
			require.NoError(t, syscall.Mkfifo(".cache/pipe", 0o600))
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				_, _ = os.ReadFile(".cache/pipe") // The part writes to the pipe after its failure.
				cancel()
			}()
			r := onDay(t, 1)
			require.Error(t, r.run(ctx, []string{"failing"}))
			require.Contains(t, read(t, r.path("failing.result")), "FAILED")
		})
	}
}

func TestNoProcessOutlivesAStoppedPart(t *testing.T) {
	enterRepository(t)
	require.NoError(t, os.Mkdir(".cache", 0o700))
	require.NoError(t, syscall.Mkfifo(".cache/pipe", 0o600))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		pipe, err := os.Open(".cache/pipe") // The process ignores SIGTERM by the time that it opens the pipe.
		cancel()
		if err == nil {
			defer pipe.Close()
			_, err = io.ReadAll(pipe)
		}
		ended <- err
	}()
	require.ErrorIs(t, onDay(t, 1).run(ctx, []string{"stubborn"}), context.Canceled)
	select {
	case err := <-ended:
		require.NoError(t, err)
	case <-time.After(time.Minute):
		t.Error("the process still runs")
	}
}

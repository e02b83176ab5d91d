//go:build unix

// Long runs the targets of make that are its arguments, each with a time limit and a log; see make test-long.
//
// It keeps the results in .cache/long, in a folder for each [release.State] of the code. A part runs once for a
// state, whether it passes or fails, unless it is interrupted before a test has failed. All parts of a state get the same SEED, by default the first day's,
// and its fault tests the same KILLS and PAGE. A result counts the tests that the part has skipped, by their reasons.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/internal/tools/release"
)

func main() {
	r := runner{out: os.Stdout, grace: time.Minute, seed: os.Getenv("SEED"), today: time.Now()}
	flag.DurationVar(&r.limit, "limit", 45*time.Minute, "the time after which a part has failed")
	flag.Func("lane", "`parts` that run first, one after another, beside the other lanes; may be repeated", func(parts string) error {
		r.lanes = append(r.lanes, strings.Fields(parts))
		return nil
	})
	computing := flag.String("computing", "", "the `parts` that get only the CPU that the others leave")
	flag.Parse()
	r.computing = strings.Fields(*computing)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := r.run(ctx, flag.Args())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "test-long:", err)
		os.Exit(1)
	}
}

// A runner runs parts for one state of the code.
type runner struct {
	out   io.Writer
	limit time.Duration
	grace time.Duration // how long the servers of a part get to stop
	today time.Time
	seed  string // may be empty before run
	state string

	lanes     [][]string // lists of parts that run side by side; all other parts then run alone
	computing []string   // the parts that run at the lowest priority

	mu     sync.Mutex // guards out and failed
	failed []string   // the logs of the parts that have not passed
}

const passed = "passed"

func (r *runner) path(name string) string { return filepath.Join(".cache", "long", r.state, name) }

func (r *runner) run(ctx context.Context, parts []string) (err error) {
	lock, err := lockCheckout()
	if err != nil {
		return err
	}
	defer lock.Close()
	if r.state, err = release.State("."); err != nil {
		return err
	}
	if err := r.keepSeed(); err != nil {
		return err
	}
	if err := r.keepFaultSettings(parts); err != nil {
		return err
	}
	fmt.Fprintf(r.out, "the seed is %s, and the logs are in %s\n", r.seed, r.path(""))
	if err := r.runLanes(ctx, parts); err != nil {
		return err
	}
	inLanes := slices.Concat(r.lanes...)
	alone := slices.DeleteFunc(slices.Clone(parts), func(part string) bool { return slices.Contains(inLanes, part) })
	if err := r.runInOrder(ctx, alone); err != nil {
		return err
	}
	if len(r.failed) > 0 {
		return fmt.Errorf("%d of %d parts have failed; see %s", len(r.failed), len(parts), strings.Join(r.failed, " "))
	}
	return nil
}

var errAnotherRun = errors.New("another run is under way in this checkout; wait for its end, or interrupt it")

// lockCheckout keeps a second run out until the file is closed. The parts of two runs would take each other's CPU.
// A part that must run alone then fails, and its failure is kept.
func lockCheckout() (*os.File, error) {
	if err := os.MkdirAll(".cache", 0o755); err != nil {
		return nil, err
	}
	lock, err := os.Create(filepath.Join(".cache", "long.lock"))
	if err != nil {
		return nil, err
	}
	err = syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = errAnotherRun
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return lock, nil
}

// runLanes runs the lanes side by side, with only those of their parts that are wanted. An error interrupts all lanes.
func (r *runner) runLanes(ctx context.Context, wanted []string) error {
	running, ctx := errgroup.WithContext(ctx)
	for _, lane := range r.lanes {
		parts := slices.DeleteFunc(slices.Clone(lane), func(part string) bool { return !slices.Contains(wanted, part) })
		running.Go(func() error { return r.runInOrder(ctx, parts) })
	}
	return running.Wait()
}

// runInOrder runs the parts one after another, and reports their results. A failed part is no error.
func (r *runner) runInOrder(ctx context.Context, parts []string) error {
	for _, part := range parts {
		result, err := r.resultOf(ctx, part)
		r.report(part, result)
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *runner) report(part, result string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fmt.Fprintf(r.out, "%-27s%s\n", part, result)
	if !strings.HasPrefix(result, passed) {
		r.failed = append(r.failed, r.path(part+".log"))
	}
}

func (r *runner) keepSeed() error {
	if err := os.MkdirAll(r.path(""), 0o755); err != nil {
		return err
	}
	kept, err := os.ReadFile(r.path("seed"))
	// Tests count up from the seed, so each day has a thousand of its own.
	r.seed = cmp.Or(r.seed, string(kept), r.today.UTC().Format("06002")+"000")
	if number, err := strconv.ParseUint(r.seed, 10, 64); err != nil || number == 0 {
		return fmt.Errorf("SEED=%s: give a positive number, or leave it out", r.seed)
	}
	if err == nil && r.seed != string(kept) {
		return fmt.Errorf("this code is being tested with SEED=%s; for another seed, run make PART SEED=%s", kept, r.seed)
	}
	return os.WriteFile(r.path("seed"), []byte(r.seed), 0o644)
}

// keepFaultSettings refuses other settings of the fault tests than those of the kept results.
func (r *runner) keepFaultSettings(parts []string) error {
	if !slices.ContainsFunc(parts, func(part string) bool { return strings.HasPrefix(part, "torture") }) {
		return nil
	}
	settings := "KILLS=" + os.Getenv("KILLS") + " PAGE=" + os.Getenv("PAGE")
	if kept, err := os.ReadFile(r.path("faults")); err == nil && settings != string(kept) {
		return fmt.Errorf("this code is being tested with %s; repeat those settings, or run make evidence", kept)
	}
	return os.WriteFile(r.path("faults"), []byte(settings), 0o644)
}

// resultOf returns the kept result of a part. If there is none, it runs the part first.
func (r *runner) resultOf(ctx context.Context, part string) (string, error) {
	file := r.path(part + ".result")
	if kept, err := os.ReadFile(file); err == nil {
		return string(kept), nil
	}
	start := time.Now()
	outcome, err := r.runPart(ctx, part)
	if err != nil {
		return "interrupted", err
	}
	log, err := os.ReadFile(r.path(part + ".log"))
	if err != nil {
		return outcome, err
	}
	if outcome == passed && matchedNoTest(string(log)) {
		outcome = "RAN NO TEST"
	}
	result := fmt.Sprintf("%s after %v, %v", outcome, time.Since(start).Round(time.Second), findSkips(string(log)))
	if state, err := release.State("."); state != r.state {
		return result, errors.Join(err, errors.New("the code has changed meanwhile, so this result is not kept; see git status"))
	}
	return result, os.WriteFile(file, []byte(result), 0o644)
}

// matchedNoTest reports whether go test has run, and has found none of the tests that it was asked for.
func matchedNoTest(log string) bool {
	return strings.Contains(log, "no tests to run") && !strings.Contains(log, "--- PASS")
}

// failureLine matches the failures after which a part goes on: those of a test, a package, a fault test,
// and a server's version in a matrix.
var failureLine = regexp.MustCompile(`(?m)^(--- FAIL|FAIL\s|torture: FAILED )|\bFAILS\b`)

func (r *runner) runPart(ctx context.Context, part string) (outcome string, err error) {
	log, err := os.Create(r.path(part + ".log"))
	if err != nil {
		return "", err
	}
	defer log.Close()
	limited, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	niceness := "0"
	if slices.Contains(r.computing, part) {
		niceness = "19"
	}
	cmd := exec.CommandContext(limited, "nice", "-n", niceness, "make", part, "SEED="+r.seed, "TESTFLAGS=-v") // Only a verbose log shows skipped tests.
	cmd.Env = append(os.Environ(), "MAKEFLAGS=")                                                              // With the caller's -i, every part would pass.
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var logAtStop []byte // Later failures do not count, because the signal also stops the tests' servers.
	cmd.Cancel = func() error {
		logAtStop, _ = os.ReadFile(log.Name())
		return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM)
	}
	cmd.WaitDelay = r.grace
	if err := cmd.Start(); err != nil {
		return "", err
	}
	switch err := cmd.Wait(); {
	case err == nil:
		return passed, nil
	case limited.Err() != nil:
		r.killRest(cmd.Process.Pid)
		if failureLine.Match(logAtStop) {
			return "FAILED, and was stopped", nil
		}
		return "TIMED OUT", ctx.Err()
	}
	return "FAILED", nil
}

// killRest kills what is left of a process group after the grace period, because it would slow the next part down.
func (r *runner) killRest(group int) {
	for start := time.Now(); syscall.Kill(-group, 0) == nil; time.Sleep(100 * time.Millisecond) {
		if time.Since(start) >= r.grace {
			_ = syscall.Kill(-group, syscall.SIGKILL)
			return
		}
	}
}

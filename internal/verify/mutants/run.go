//go:build unix

package mutants

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"
)

// judge reports whether the test notices a mutant. A failure or a timeout counts only if the test then passes without the
// mutant, and fails with it again. The second time limit follows from that passing run, and so from the machine's current load.
func (t *test) judge(ctx context.Context, number int) (Outcome, error) {
	outcome, _, err := t.run(ctx, number, 500*time.Millisecond+3*t.Duration)
	if err != nil || outcome == Survived {
		return outcome, err
	}
	took, err := t.baseline(ctx)
	if err != nil {
		return "", err
	}
	for {
		limit := 2*time.Second + 5*took
		if outcome, _, err = t.run(ctx, number, limit); outcome != TimedOut {
			return outcome, err
		}
		// The load may have risen during that run.
		if took, err = t.baseline(ctx); err != nil || took < limit/3 {
			return TimedOut, err
		}
	}
}

// baseline runs the test without a mutant, and returns how long it took.
func (t *test) baseline(ctx context.Context, env ...string) (time.Duration, error) {
	start := time.Now()
	outcome, out, err := t.run(ctx, 0, 10*time.Minute, env...)
	if err == nil && outcome != Survived {
		err = fmt.Errorf("%w: %v\n%s", errBaselineFails, t, out)
	}
	return time.Since(start), err
}

// run runs the test with the mutant of that number. With 0 it has none, and its output is returned. env has further variables.
func (t *test) run(ctx context.Context, number int, limit time.Duration, env ...string) (_ Outcome, out []byte, err error) {
	tmp, err := os.MkdirTemp("", "mutant") // A test that is killed does not remove its files.
	if err != nil {
		return "", nil, err
	}
	defer os.RemoveAll(tmp)
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// A mutant can allocate without end, and so can the processes that its test starts.
	cmd := exec.CommandContext(limited, "sh", "-c", `ulimit -d 3000000; exec "$0" "$@"`,
		t.pkg.program, "-test.failfast", "-test.paniconexit0", "-test.run=^"+t.Name+"$")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.Dir = t.pkg.Dir
	cmd.Env = slices.Concat(os.Environ(), env, []string{fmt.Sprint(mutantEnv, "=", number), "TMPDIR=" + tmp, "DISTLOCK_TEST_NIGHTLY="})
	cmd.Env = append(cmd.Env, "GOMAXPROCS=1") // That takes less CPU, and the order of goroutines varies less.
	if number == 0 {
		out, err = cmd.CombinedOutput()
	} else {
		err = cmd.Run()
	}
	switch {
	case err == nil:
		return Survived, out, nil
	case ctx.Err() != nil:
		return "", nil, ctx.Err()
	case limited.Err() != nil:
		return TimedOut, out, nil
	case cmd.ProcessState == nil: // It did not start.
		return "", nil, err
	}
	_ = cmd.Cancel() // A test that has crashed may have left processes.
	return Killed, out, nil
}

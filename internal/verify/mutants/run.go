package mutants

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// An Outcome is the result of testing a mutant.
type Outcome string

// The outcomes.
const (
	Killed       Outcome = "killed"       // a test failed
	TimedOut     Outcome = "timed out"    // the tests did not end in time
	Uncompilable Outcome = "uncompilable" // it does not compile
	Survived     Outcome = "survived"     // no test noticed
)

// errBaselineFails means that the tests fail on the unchanged sources.
var errBaselineFails = errors.New("the tests fail without any mutant, so no mutant can be judged")

// baseline runs all tests without a mutant. Only if they pass does a failure with a
// mutant mean that the mutant was noticed.
func (s *Search) baseline(ctx context.Context, packages []*pkg) error {
	for _, p := range packages {
		start := time.Now()
		outcome, out, err := s.run(ctx, p.allTests(), 0)
		if err != nil {
			return err
		}
		if outcome != Survived {
			return fmt.Errorf("%w: %s: %s\n%s", errBaselineFails, p.name, outcome, out)
		}
		p.duration = time.Since(start)
	}
	return nil
}

// try runs the tests against a mutant: those of its own package first, and if they
// notice nothing those of the others.
func (s *Search) try(ctx context.Context, packages []*pkg, m Mutant) (Outcome, error) {
	own := slices.IndexFunc(packages, func(p *pkg) bool { return p.name == m.Package })
	ordered := slices.Concat(packages[own:own+1], packages[:own], packages[own+1:])
	for _, tests := range selections(ordered, m.number) {
		if outcome, err := s.judge(ctx, tests, m.number); err != nil || outcome != Survived {
			return outcome, err
		}
	}
	return Survived, nil
}

// judge runs tests with a mutant. A timeout counts only if the same tests are quick without the mutant right
// afterwards. Otherwise the machine is overloaded, and the mutant gets more time.
func (s *Search) judge(ctx context.Context, tests selection, number int) (Outcome, error) {
	for {
		outcome, _, err := s.run(ctx, tests, number)
		if err != nil || outcome != TimedOut || s.Timeout != 0 {
			return outcome, err
		}
		start := time.Now()
		if _, _, err := s.run(ctx, tests, 0); err != nil {
			return "", err
		}
		took := time.Since(start)
		if took < time.Second+2*tests.expected {
			return TimedOut, nil
		}
		tests.expected = took
	}
}

// command returns the package's test program, in its directory.
func (p *pkg) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.tests, args...)
	cmd.Dir = p.dir
	cmd.WaitDelay = time.Second
	return cmd
}

// run runs tests with the mutant of that number; 0: with none. env has further variables.
func (s *Search) run(ctx context.Context, p selection, number int, env ...string) (Outcome, []byte, error) {
	if p.tests == "" {
		return Survived, nil, nil
	}
	timeout := s.Timeout
	switch {
	case timeout != 0:
	case number == 0:
		timeout = time.Minute
	default:
		timeout = 5*time.Second + 5*p.expected
	}
	// Kill a program that ignores even its own timeout.
	limited, cancel := context.WithTimeout(ctx, timeout+10*time.Second)
	defer cancel()
	cmd := p.command(limited,
		"-test.short", "-test.skip="+p.skip, "-test.failfast", "-test.paniconexit0", "-test.timeout="+timeout.String())
	if len(p.names) > 0 {
		cmd.Args = append(cmd.Args, "-test.run=^("+strings.Join(p.names, "|")+")$")
	}
	cmd.Env = slices.Concat(os.Environ(), env, []string{fmt.Sprintf("%s=%d", mutantEnv, number)})
	out, err := cmd.CombinedOutput()
	switch {
	case err == nil:
		return Survived, out, nil
	case ctx.Err() != nil:
		return "", nil, ctx.Err()
	case cmd.ProcessState == nil: // It did not start.
		return "", nil, err
	case limited.Err() != nil, bytes.Contains(out, []byte("panic: test timed out after")):
		return TimedOut, out, nil
	}
	return Killed, out, nil
}

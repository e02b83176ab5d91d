package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/file"
)

// A runCommand is one invocation of distlock run.
type runCommand struct {
	backend string
	name    string
	argv    []string

	isPath    bool // name is the file to lock
	shared    bool
	exclusive bool
	permits   int // of a semaphore; 0: not a semaphore
	try       bool
	timeout   time.Duration // 0: none
	maxTime   time.Duration // 0: none
	killAfter time.Duration
	onLost    child.OnLost
	busyCode  int
	quiet     bool
	jobFlags

	started   time.Time
	reached   bool           // the backend has replied, so a failure to connect is an outage
	restarter core.Restarter // also knows whether the run has found its lock held, and so waits out a mistake
}

func newRun(flag *string) *cobra.Command {
	r := &runCommand{onLost: child.KillOnLoss, busyCode: exit.Busy}
	cmd := &cobra.Command{
		Use:   "run [flags] NAME -- COMMAND [ARG...]",
		Short: "Run a command while holding a lock",
		Long: `Run COMMAND while holding the lock NAME, waiting for it first if it is held
elsewhere.

A plain lock, a reader-writer lock (--shared, --exclusive) and a semaphore
(--semaphore) are separate objects, even if they have the same name: a run with
--shared excludes a run with --exclusive, but not a run without these flags.

With --path, NAME is a file or directory, which is locked as by flock(1):
exclusively, unless there is --shared. No backend is used, and the token is 0.
A missing file is created with mode 0666, less the umask.

The lock is held until COMMAND exits. Processes that COMMAND leaves in the
background then run without the lock. distlock forwards signals to COMMAND and
its descendants. If a signal ends COMMAND, its descendants get SIGTERM, and the
lock is kept until all have exited. If distlock is killed (kill -9), COMMAND and
its descendants are killed too, unless --on-lost says otherwise.

At --max-time, COMMAND and its descendants get SIGTERM, and after --kill-after
SIGKILL. So do the processes that a failed job leaves behind, because they would
run beside the next attempt.

With --schedule or --once-per, COMMAND is a job: it runs once for each slot,
however many hosts start it. Call it from cron or a timer on every host, or use
distlock cron, which needs neither. With --schedule, give the time fields of the
crontab line; the slot is the last due time, or the next one if that is at most
five minutes away, and the run waits for it. With --once-per the slot is the
current period, such as today. The other hosts wait until COMMAND has succeeded,
and then exit with 0. If COMMAND fails, or its host dies, a waiting host runs it.
Hosts stop waiting when the job is due again. The time zone (CRON_TZ, TZ or that
of the machine) must be the one in which cron starts the line, and the same on
all hosts. See also distlock jobs.

Your shell runs whatever follows a |, > or && on every host, also on those that
skip COMMAND, and would replace a backup with nothing. Put it all inside the job:
  distlock run --schedule @daily backup -- sh -c 'pg_dump app | gzip >app.gz'

With --retry-delay the next attempt comes that much later. Up to three starts
that have failed wait for it too, whatever --try and --timeout say. The attempts
of one start get the same standard input (of a pipe, up to 16 MiB), and their
output adds up: to replace a file, redirect inside COMMAND.

COMMAND gets these environment variables:
  DISTLOCK_NAME   NAME
  DISTLOCK_TOKEN  the fencing token, a number that grows with each holder of
                  NAME; a resource that remembers the highest token can refuse
                  a former holder
  DISTLOCK_SLOT   the slot of a job, as an RFC 3339 time
It also inherits DISTLOCK_URL, including any password.

The exit code is that of COMMAND, or 128+N if signal N ended it, or one of these:
  1    NAME is held elsewhere (--try, --timeout), or the job became due again
       while this run waited; --conflict-exit-code changes this code
  64   the command line, NAME or the URL is invalid
  69   the backend cannot be used
  70   any other error
  79   the lock was lost while COMMAND ran (not with --on-lost=warn)
  80   the lock was lost, and a process that COMMAND started could not be killed
  81   the job has no --attempts left for this slot
  82   COMMAND was ended at --max-time
  126  COMMAND cannot be run
  127  COMMAND was not found`,
		Example: `  distlock run nightly-report -- ./report.sh --all
  distlock run --schedule '30 1 * * *' nightly-report -- ./report.sh
  distlock run --schedule @daily --max-time 2h --attempts 3 --retry-delay 5m sync -- ./sync.sh
  distlock run --once-per month invoices -- ./invoices.sh
  distlock run --try deploy -- make deploy || echo "somebody else deploys"
  distlock run --timeout 30s --semaphore 3 encoders -- ffmpeg ...
  distlock run --shared data -- ./backup.sh
  distlock run --exclusive data -- ./migrate.sh`,
		Args: func(cmd *cobra.Command, args []string) error { return r.parse(cmd, args) },
		RunE: func(cmd *cobra.Command, _ []string) error {
			r.backend = *flag
			return r.run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVar(&r.try, "try", false, "do not wait: fail if the lock is held elsewhere")
	f.Var(duration.Flag(&r.timeout, 0), "timeout", "wait no longer than `DURATION`, such as 30s or 5m, also for an unreachable backend (default: no limit)")
	f.Var(duration.Flag(&r.maxTime, 0), "max-time", "end COMMAND when it has run for `DURATION`, such as 2h (default: no limit)")
	f.Var(duration.Flag(&r.killAfter, 30*time.Second), "kill-after", "send SIGKILL `DURATION` after SIGTERM, at --max-time or after a job has failed")
	f.BoolVar(&r.shared, "shared", false, "hold the reader-writer lock NAME for reading, together with others")
	f.BoolVar(&r.exclusive, "exclusive", false, "hold the reader-writer lock NAME for writing, alone")
	f.IntVar(&r.permits, "semaphore", 0, "hold one of `N` permits of the semaphore NAME")
	f.BoolVar(&r.isPath, "path", false, "lock the file or directory NAME itself, as flock(1) does")
	r.register(cmd)
	choiceFlag(cmd, &r.onLost, "on-lost", "what to do when the lock is lost: kill the command, signal it (SIGTERM), or warn", child.KillOnLoss, child.SignalOnLoss, child.WarnOnLoss)
	f.IntVar(&r.busyCode, "conflict-exit-code", exit.Busy, "exit `CODE` if the lock is held elsewhere")
	f.BoolVarP(&r.quiet, "quiet", "q", false, "print nothing when the lock is held elsewhere, or the job is already done for a start on time")
	return cmd
}

// parse checks the arguments, and the combinations of flags.
func (r *runCommand) parse(cmd *cobra.Command, args []string) error {
	dash, given := cmd.ArgsLenAtDash(), cmd.Flags().Changed
	switch {
	case len(args) == 0:
		return errors.New("the NAME of the lock is missing")
	case dash < 0 && len(args) == 1 || dash == len(args):
		return fmt.Errorf("the COMMAND is missing: distlock run %s -- COMMAND", output.ShellWord(args[0], "NAME"))
	case dash < 0:
		return fmt.Errorf(`there must be "--" before the command, as in: distlock run %s -- %s`,
			output.ShellWord(args[0], "NAME"), output.ShellWord(args[1], "COMMAND"))
	case dash != 1:
		return fmt.Errorf(`there must be one NAME before "--", not %d`, dash)
	case r.shared && r.exclusive, given("semaphore") && (r.shared || r.exclusive):
		return errors.New("--shared, --exclusive and --semaphore name different objects; give one of them")
	case r.isPath && slices.ContainsFunc([]string{"backend", "semaphore", "schedule", "once-per"}, given):
		return errors.New("--path stores nothing, so it takes no --backend, --semaphore, --schedule or --once-per")
	case r.try && given("timeout"):
		return errors.New("--try does not wait, so it takes no --timeout")
	case given("timeout") && r.timeout <= 0:
		return errors.New("--timeout must be longer than 0; use --try not to wait at all")
	case given("max-time") && r.maxTime <= 0:
		return errors.New("--max-time must be longer than 0")
	case r.killAfter <= 0:
		return errors.New("--kill-after must be longer than 0")
	case given("kill-after") && !given("max-time") && !given("schedule") && !given("once-per"):
		return errors.New("--kill-after needs --max-time, --schedule or --once-per")
	case given("semaphore") && r.permits < 1:
		return errors.New("--semaphore must be at least 1")
	case r.busyCode < 0 || r.busyCode > 255:
		return errors.New("--conflict-exit-code must be from 0 to 255")
	}
	r.name, r.argv = args[0], args[1:]
	return r.jobFlags.parse(given)
}

// run takes the lock, runs the command and releases the lock. It looks for the
// command first, so that nobody waits because of a command that does not exist.
func (r *runCommand) run(ctx context.Context) error {
	// On its first use, package os tests for pidfds by a fork. That can run while the lock is acquired.
	var probe sync.WaitGroup
	defer probe.Wait()
	probe.Go(func() {
		if self, err := os.FindProcess(os.Getpid()); err == nil {
			_ = self.Release()
		}
	})
	path, err := exec.LookPath(r.argv[0])
	signals := child.CatchSignals()
	if r.schedule != nil {
		if warning := localJobWarning(r.backend); warning != "" {
			output.Warnf("%s", warning)
		}
	}
	if err != nil {
		return r.failStart(ctx, child.CannotRun(r.argv[0], err), signals)
	}
	r.started = time.Now()
	if r.schedule != nil {
		return r.runJob(ctx, path, signals)
	}
	opening, cancel := r.withTimeout(ctx, r.timeout)
	defer cancel()
	p, err := r.open(opening, signals)
	if err != nil {
		return err
	}
	defer func() { output.Warn(p.Close()) }()
	waiting, cancel := r.withTimeout(ctx, r.remaining(time.Since(r.started)))
	defer cancel()
	h, err := r.acquire(waiting, p, signals)
	if err != nil {
		return err
	}
	c, ended := r.runChild(path, h, os.Stdin, os.Stderr, signals)
	return r.outcome(c, ended, h.Release(ctx))
}

// remaining returns what is left of --timeout for the lock after spent was used to open the
// backend. There is always time for a first reply, so that a slow start is not mistaken for a
// backend that does not reply.
func (r *runCommand) remaining(spent time.Duration) time.Duration {
	const firstReply = 500 * time.Millisecond
	return max(r.timeout-spent, min(r.timeout, firstReply))
}

// withTimeout returns a context that ends after d, if there is a --timeout.
func (r *runCommand) withTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if r.timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, d, fmt.Errorf("--timeout %v", r.timeout))
}

// runChild runs the command, and returns the error that makes distlock exit as the command did.
func (r *runCommand) runChild(path string, h distlock.Handle, stdin, stderr *os.File, signals chan os.Signal) (*child.Process, error) {
	c := &child.Process{
		Cmd:     &exec.Cmd{Path: path, Args: r.argv, Env: child.Environment(os.Environ(), h, r.running), Stdin: stdin, Stdout: os.Stdout, Stderr: stderr},
		Hold:    h,
		OnLost:  r.onLost,
		Signals: signals,

		MaxTime: r.maxTime, KillAfter: r.killAfter, IsJob: r.schedule != nil,
	}
	return c, c.Run()
}

// outcome returns the error with which distlock exits, from the result of the command and that
// of the release.
func (r *runCommand) outcome(c *child.Process, ended, released error) error {
	if c.Survivors != "" {
		return &exit.Error{Code: exit.Survivors, Err: fmt.Errorf(
			"%s could not be ended, and may run at the same time as the next holder of %s", c.Survivors, output.QuoteName(r.name))}
	}
	if !errors.Is(released, distlock.ErrLost) {
		output.Warn(released)
		return ended
	}
	c.ReportLoss(released, true)
	if r.onLost == child.WarnOnLoss {
		return ended
	}
	return &exit.Error{Code: exit.Lost}
}

// open opens the backend, and retries the errors that the run outlasts. A signal that arrives
// meanwhile ends the program at once, as if it had not been caught. Nothing is held yet, so there
// is no need to wait for a server that does not reply, as some drivers do even after their context
// has ended.
func (r *runCommand) open(ctx context.Context, signals <-chan os.Signal) (distlock.Provider, error) {
	if r.isPath {
		return backend.Paths{}, nil
	}
	var p distlock.Provider
	target, err := backend.URL(r.backend)
	if err != nil {
		return nil, err
	}
	opened := make(chan struct{})
	go func() {
		defer close(opened)
		retry := driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
		var causes output.Causes
		for {
			p, err = backend.Open(ctx, backend.WithoutCreate(target), filepath.Base(r.argv[0]), distlock.ObserverFunc(r.observe))
			if !r.outlasts(err) || ctx.Err() != nil {
				return
			}
			if causes.Add(err) {
				fmt.Fprintln(os.Stderr, output.OutageMessage(backend.Name(r.backend), err))
			}
			if driver.Sleep(ctx, retry.Next()) != nil {
				return
			}
		}
	}()
	select {
	case <-opened:
		return p, err
	case <-ctx.Done():
		select {
		case <-opened: // The error of Open is more informative.
			return p, err
		case <-time.After(100 * time.Millisecond):
			return nil, &exit.Error{Code: exit.Unavailable, Err: fmt.Errorf("the backend %s did not reply: %w", backend.Name(r.backend), context.Cause(ctx))}
		}
	case sig := <-signals:
		return nil, exit.BySignal(sig.(syscall.Signal))
	}
}

// outlasts reports whether the run waits for a backend that Open has reported err for.
func (r *runCommand) outlasts(err error) bool {
	switch distlock.Explain(err).Class {
	case core.Unreachable:
		return !r.mustReach()
	case core.Refused:
		return r.waitsForBackend()
	case core.NotReady:
		r.reached = true // A server that is stopping will be unreachable before it is ready.
		return !r.try
	default:
		return r.restarter.WaitsOut(err)
	}
}

// outageKey is the context key of a func(error), which learns that a read waits for the backend.
type outageKey struct{}

// observe reports what the library does not return as an error: a mismatch of semaphore limits, an
// outage during a read, and what happens to a job.
func (r *runCommand) observe(ctx context.Context, e distlock.Event) {
	if e.Type == distlock.EventLimitMismatch {
		output.Warnf("--semaphore %d of %s: %w; give the same number everywhere", r.permits, output.QuoteName(r.name), e.Err)
	}
	if e.Type == distlock.EventDegraded && distlock.Explain(e.Err).Option == "Failover" { // Even a try waits for the pause.
		fmt.Fprintln(os.Stderr, output.OutageMessage(backend.Name(r.backend), e.Err))
	}
	if errors.Is(e.Err, file.ErrLocalLocks) {
		output.Warn(e.Err)
	}
	if report, ok := ctx.Value(outageKey{}).(func(error)); ok && e.Type == distlock.EventWaiting {
		report(e.Err)
	}
	r.observeJob(e)
}

// object returns the object that the flags name, and its kind.
func (r *runCommand) object(p distlock.Provider) (distlock.Lock, distlock.Kind) {
	switch {
	case r.shared:
		return distlock.Reader(p.NewRWLock(r.name)), distlock.KindRWLock
	case r.exclusive:
		return distlock.Writer(p.NewRWLock(r.name)), distlock.KindRWLock
	case r.permits > 0:
		return p.NewSemaphore(r.name, r.permits), distlock.KindSemaphore
	}
	return p.NewLock(r.name), distlock.KindLock
}

// acquire takes the lock. A signal that arrives meanwhile ends the wait, and
// then the program, as if it had not been caught; the place in the queue, or a
// lock that was granted at that very moment, is released first.
func (r *runCommand) acquire(ctx context.Context, p distlock.Provider, signals <-chan os.Signal) (distlock.Handle, error) {
	ctx, cancel := context.WithCancel(ctx) // The caller ends the parent.
	stopListening := exit.OnSignal(signals, cancel)
	h, err := r.tryThenWait(ctx, p)
	if interrupted := stopListening(); interrupted != nil {
		if err == nil {
			output.Warn(h.Release(context.WithoutCancel(ctx)))
		}
		return nil, interrupted
	}
	if errors.Is(err, distlock.ErrNotAcquired) {
		return nil, r.conflict(err)
	}
	return h, err
}

// conflict returns the error of a run that ends because the lock is held elsewhere.
func (r *runCommand) conflict(err error) error {
	if r.quiet {
		err = nil
	}
	return &exit.Error{Code: r.busyCode, Err: err}
}

// tryThenWait tries once, to learn without delay whether the lock is held, and then waits. It also
// waits through a transient outage of the backend.
func (r *runCommand) tryThenWait(ctx context.Context, p distlock.Provider) (distlock.Handle, error) {
	lock, kind := r.object(p)
	if !r.try {
		ctx = driver.AsWait(ctx)
	}
	h, err := lock.TryAcquire(ctx)
	outage := distlock.Retryable(err) || r.restarter.WaitsOut(err)
	if errors.Is(err, distlock.ErrNotAcquired) {
		r.restarter.MarkReached()
	}
	timedOut := ctx.Err() != nil && errors.Is(err, ctx.Err()) // An Acquire would not know the reason.
	worthWaiting := outage || errors.Is(err, distlock.ErrNotAcquired)
	if r.try || timedOut || !worthWaiting {
		return h, err
	}
	if outage && r.mustReach() {
		// A RedLock may work although a server is unreachable, so a read decides.
		_, readErr := distlock.Inspect(ctx, p, r.name)
		unreachable := func(err error) bool { return distlock.Explain(err).Class == core.Unreachable }
		if unreachable(readErr) || unreachable(err) && driver.IsPermanent(readErr) {
			return nil, err
		}
	}
	notice := &output.WaitNotice{Provider: p, Backend: "--path", Name: r.name, Kind: kind, Quiet: r.quiet}
	if !r.isPath {
		notice.Backend = backend.Name(r.backend)
	}
	defer notice.Start(err)()
	return lock.Acquire(ctx)
}

// mustReach reports whether a failure to connect ends the run: the run does not wait for the backend, and
// has not reached it yet. Open fails then, except for tables and RedLock, which connect at the first request.
func (r *runCommand) mustReach() bool { return !r.reached && !r.waitsForBackend() }

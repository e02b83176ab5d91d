package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/bucket"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/pgschema"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/file"
)

// A Run is one invocation of distlock run. Its exported fields are the arguments and flags of that command.
type Run struct {
	Backend string // the flag --backend, or ""
	Name    string
	Argv    []string

	IsPath    bool // Name is the file to lock
	Shared    bool
	Exclusive bool
	Permits   int // of a semaphore; 0: not a semaphore
	Try       bool
	Timeout   time.Duration // 0: none
	OnLost    child.OnLost
	BusyCode  int // the exit code if the lock is held elsewhere
	Quiet     bool

	crontab.Settings // a run that is no job uses only MaxTime and KillAfter

	Schedule   distlock.Schedule // nil: the run is not a job
	Zone       *time.Location    // of Schedule
	Expression string            // the text of --schedule, or ""
	Period     string            // the text of --once-per, or ""
	Force      bool

	started   time.Time
	slot      time.Time      // of --schedule, or of a StandbyError; fixed, however long the backend takes
	running   time.Time      // the slot for which the command runs, in Zone
	attempt   int            // the number of that run among the attempts at its slot
	reached   bool           // the backend has replied, so a failure to connect is an outage
	renewals  renewalNotice  // warns before the lock is lost
	restarter core.Restarter // also knows whether the run has found its lock held, and so waits out a mistake
}

// Execute takes the lock, runs the command and releases the lock. It looks for the
// command first, so that nobody waits because of a command that does not exist.
func (r *Run) Execute(ctx context.Context) error {
	if r.Expression != "" && !r.Force {
		r.slot = distlock.SlotAt(r.Schedule, time.Now())
	}
	// On its first use, package os tests for pidfds by a fork. That can run while the lock is acquired.
	var probe sync.WaitGroup
	defer probe.Wait()
	probe.Go(func() {
		if self, err := os.FindProcess(os.Getpid()); err == nil {
			_ = self.Release()
		}
	})
	path, err := exec.LookPath(r.Argv[0])
	signals := child.CatchSignals()
	if r.Schedule != nil {
		if warning := localJobWarning(r.Backend); warning != "" {
			output.Warnf("%s", warning)
		}
	}
	if err != nil {
		return r.failStart(ctx, child.CannotRun(r.Argv[0], err), signals)
	}
	r.started = time.Now()
	if r.Schedule != nil {
		return r.runJob(ctx, path, signals)
	}
	opening, cancel := r.withTimeout(ctx, r.Timeout)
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
func (r *Run) remaining(spent time.Duration) time.Duration {
	const firstReply = 500 * time.Millisecond
	return max(r.Timeout-spent, min(r.Timeout, firstReply))
}

// withTimeout returns a context that ends after d, if there is a --timeout.
func (r *Run) withTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if r.Timeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, d, fmt.Errorf("--timeout %v", r.Timeout))
}

// runChild runs the command, and returns the error that makes distlock exit as the command did.
func (r *Run) runChild(path string, h distlock.Handle, stdin, stderr *os.File, signals chan os.Signal) (*child.Process, error) {
	c := &child.Process{
		Cmd:     &exec.Cmd{Path: path, Args: r.Argv, Env: child.Environment(os.Environ(), h, r.running), Stdin: stdin, Stdout: os.Stdout, Stderr: stderr},
		Hold:    h,
		OnLost:  r.OnLost,
		Signals: signals,

		MaxTime: r.MaxTime, KillAfter: r.KillAfter, IsJob: r.Schedule != nil, Final: failureIsFinal(r.Settings, r.attempt),
	}
	return c, c.Run()
}

// outcome returns the error with which distlock exits, from the result of the command and that
// of the release.
func (r *Run) outcome(c *child.Process, ended, released error) error {
	if c.Survivors != "" {
		return &exit.Error{Code: exit.Survivors, Err: fmt.Errorf(
			"%s could not be ended, and may run at the same time as the next holder of %s", c.Survivors, output.QuoteName(r.Name))}
	}
	if !errors.Is(released, distlock.ErrLost) {
		output.Warn(released)
		return ended
	}
	c.ReportLoss(released, true)
	if r.OnLost == child.WarnOnLoss {
		return ended
	}
	return &exit.Error{Code: exit.Lost}
}

// open opens the backend, and retries the errors that the run outlasts. A signal that arrives
// meanwhile ends the program at once, as if it had not been caught. Nothing is held yet, so there
// is no need to wait for a server that does not reply, as some drivers do even after their context
// has ended.
func (r *Run) open(ctx context.Context, signals <-chan os.Signal) (distlock.Provider, error) {
	if r.IsPath {
		return backend.Paths{}, nil
	}
	var p distlock.Provider
	target, err := backend.URL(r.Backend)
	if err != nil {
		return nil, err
	}
	opened := make(chan struct{})
	go func() {
		defer close(opened)
		retry := driver.Backoff{Min: 50 * time.Millisecond, Max: time.Second}
		var causes output.Causes
		for {
			p, err = backend.Open(ctx, backend.WithoutCreate(target), filepath.Base(r.Argv[0]), distlock.ObserverFunc(r.observe))
			if !r.outlasts(err) || ctx.Err() != nil {
				return
			}
			if causes.Add(err) {
				fmt.Fprintln(os.Stderr, output.OutageMessage(backend.Name(r.Backend), err))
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
			return nil, &exit.Error{Code: exit.Unavailable, Err: fmt.Errorf("the backend %s did not reply: %w", backend.Name(r.Backend), context.Cause(ctx))}
		}
	case sig := <-signals:
		return nil, exit.BySignal(sig.(syscall.Signal))
	}
}

// outlasts reports whether the run waits for a backend that Open has reported err for.
func (r *Run) outlasts(err error) bool {
	switch distlock.Explain(err).Class {
	case core.Unreachable:
		return !r.mustReach()
	case core.Refused:
		return r.waitsForBackend()
	case core.NotReady:
		r.reached = true // A server that is stopping will be unreachable before it is ready.
		return !r.Try
	default:
		return r.restarter.WaitsOut(err)
	}
}

// outageKey is the context key of a func(error), which learns that a read waits for the backend.
type outageKey struct{}

// observe reports what the library does not return as an error: a mismatch of semaphore limits, an
// outage during a read, and what happens to a job.
func (r *Run) observe(ctx context.Context, e distlock.Event) {
	if e.Type == distlock.EventLimitMismatch {
		output.Warnf("--semaphore %d of %s: %w; give the same number everywhere", r.Permits, output.QuoteName(r.Name), e.Err)
	}
	if e.Type == distlock.EventDegraded && distlock.Explain(e.Err).Option == "Failover" { // Even a try waits for the pause.
		fmt.Fprintln(os.Stderr, output.OutageMessage(backend.Name(r.Backend), e.Err))
	}
	if errors.Is(e.Err, file.ErrLocalLocks) || errors.Is(e.Err, pgschema.ErrPublished) {
		output.Warn(e.Err)
	}
	if e.Type == distlock.EventDegraded && errors.Is(e.Err, bucket.ErrEndpointNamesBucket) {
		output.Warn(e.Err)
	}
	if r.renewals.isDue(e) {
		output.Warnf("the lease of %s cannot be renewed, so the lock may soon be lost: %w", output.QuoteName(r.Name), e.Err)
	}
	if report, ok := ctx.Value(outageKey{}).(func(error)); ok && e.Type == distlock.EventWaiting {
		report(e.Err)
	}
	r.observeJob(e)
}

// object returns the object that the flags name, and its kind.
func (r *Run) object(p distlock.Provider) (distlock.Lock, distlock.Kind) {
	switch {
	case r.Shared:
		return distlock.Reader(p.NewRWLock(r.Name)), distlock.KindRWLock
	case r.Exclusive:
		return distlock.Writer(p.NewRWLock(r.Name)), distlock.KindRWLock
	case r.Permits > 0:
		return p.NewSemaphore(r.Name, r.Permits), distlock.KindSemaphore
	}
	return p.NewLock(r.Name), distlock.KindLock
}

// acquire takes the lock. A signal that arrives meanwhile ends the wait, and
// then the program, as if it had not been caught; the place in the queue, or a
// lock that was granted at that very moment, is released first.
func (r *Run) acquire(ctx context.Context, p distlock.Provider, signals <-chan os.Signal) (distlock.Handle, error) {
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
func (r *Run) conflict(err error) error {
	if r.Quiet {
		err = nil
	}
	return &exit.Error{Code: r.BusyCode, Err: err}
}

// tryThenWait tries once, to learn without delay whether the lock is held, and then waits. It also
// waits through a transient outage of the backend.
func (r *Run) tryThenWait(ctx context.Context, p distlock.Provider) (distlock.Handle, error) {
	lock, kind := r.object(p)
	if !r.Try {
		ctx = driver.AsWait(ctx)
	}
	h, err := lock.TryAcquire(ctx)
	outage := distlock.Retryable(err) || r.restarter.WaitsOut(err)
	if errors.Is(err, distlock.ErrNotAcquired) {
		r.restarter.MarkReached()
	}
	timedOut := ctx.Err() != nil && errors.Is(err, ctx.Err()) // An Acquire would not know the reason.
	worthWaiting := outage || errors.Is(err, distlock.ErrNotAcquired)
	if r.Try || timedOut || !worthWaiting {
		return h, err
	}
	if outage && r.mustReach() {
		// A RedLock may work although a server is unreachable, so a read decides.
		_, readErr := distlock.Inspect(ctx, p, r.Name)
		unreachable := func(err error) bool { return distlock.Explain(err).Class == core.Unreachable }
		if unreachable(readErr) || unreachable(err) && driver.IsPermanent(readErr) {
			return nil, err
		}
	}
	notice := &output.WaitNotice{Provider: p, Backend: "--path", Name: r.Name, Kind: kind, Quiet: r.Quiet}
	if !r.IsPath {
		notice.Backend = backend.Name(r.Backend)
	}
	defer notice.Start(err)()
	return lock.Acquire(ctx)
}

// mustReach reports whether a failure to connect ends the run: the run does not wait for the backend, and
// has not reached it yet. Open fails then, except for tables and RedLock, which connect at the first request.
func (r *Run) mustReach() bool { return !r.reached && !r.waitsForBackend() }

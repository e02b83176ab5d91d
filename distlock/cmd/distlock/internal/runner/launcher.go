package runner

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

// A launcher runs the commands of a crontab. It is safe for concurrent use.
type launcher struct {
	log         *cronLog
	backend     string // the URL, which commands of other users must not get
	passthrough bool   // the output of commands is not logged, but written as it is

	// starting has a place for each supervisor that is starting up. Otherwise a thousand short commands
	// that are due together would all be in memory at once, and starve the renewals of their locks.
	starting chan struct{}

	terminating, killing context.Context // end at the first and the second interrupt
	terminate, kill      context.CancelFunc
}

func newLauncher(log *cronLog, backend string, passthrough bool) *launcher {
	l := &launcher{log: log, backend: backend, passthrough: passthrough, starting: make(chan struct{}, 2*runtime.GOMAXPROCS(0))}
	l.terminating, l.terminate = context.WithCancel(context.Background())
	l.killing, l.kill = context.WithCancel(context.Background())
	return l
}

// interrupt sends SIGTERM to the commands that are running, or kills them if it has done that before.
func (l *launcher) interrupt() {
	if l.terminating.Err() != nil {
		l.log.Warn("killing the commands")
		l.kill()
		return
	}
	l.log.Warn("sending SIGTERM to the commands; another signal kills them")
	l.terminate()
}

func argv(line *crontab.Job) []string { return []string{line.Shell, "-c", line.Command} }

// run is the function of a job that keeps its lock while the command runs.
func (l *launcher) run(ctx context.Context, line *crontab.Job) error {
	command, err := l.start(ctx, line)
	if err != nil {
		return err
	}
	end := l.await(command, distlock.HandleFromContext(ctx).Done())
	if !line.KeepStderr {
		end.stderr = ""
	}
	return end.result(ctx)
}

// start starts the command of a line. ctx has the hold of its lock. After an error, another host may try.
func (l *launcher) start(ctx context.Context, line *crontab.Job) (command *child.Remote, err error) {
	select {
	case l.starting <- struct{}{}:
		defer func() { <-l.starting }()
	case <-ctx.Done():
	}
	task, err := l.task(ctx, line)
	if err = cmp.Or(err, context.Cause(ctx), distlock.HandleFromContext(ctx).Err(), l.terminating.Err()); err == nil {
		command, err = task.Start(func(stream, text string) { l.print(line, stream, text) })
	}
	if err != nil {
		return nil, child.JobError{Ended: fmt.Errorf("the command could not be started: %w", err), CutShort: true}
	}
	return command, nil
}

func (l *launcher) task(ctx context.Context, line *crontab.Job) (task child.Task, err error) {
	task = child.Task{
		Name: line.Name, Argv: argv(line), Input: line.Input, MaxTime: line.MaxTime, KillAfter: line.KillAfter,
		PassStdout: l.passthrough, PassStderr: l.passthrough && !line.KeepStderr,
	}
	if deadline, ok := ctx.Deadline(); ok && !line.Overlap {
		task.MaxTime = max(time.Until(deadline), 1)
	}
	if line.User != "" {
		if task.Account, err = child.LookupAccount(line.User); err != nil {
			return task, err
		}
		if task.Account.IsOther { // That user could not open the runner's streams as /dev/stdout.
			task.PassStdout = false
			task.PassStderr = false
		}
		for _, assignment := range line.Env {
			if home, ok := strings.CutPrefix(assignment, "HOME="); ok {
				task.Account.Home = home
			}
		}
	}
	task.Env = child.Environment(l.environment(line, task.Account), distlock.HandleFromContext(ctx), distlock.SlotFromContext(ctx).In(line.Zone))
	return task, nil
}

// environment returns the variables of the runner, of the account and of the crontab, of which the later ones win.
func (l *launcher) environment(line *crontab.Job, account *child.Account) []string {
	inherited := os.Environ()
	if account == nil {
		return append(inherited, line.Env...)
	}
	assigned := slices.Clone(line.Env)
	if account.IsOther {
		inherited = slices.DeleteFunc(inherited, func(variable string) bool {
			name, _, _ := strings.Cut(variable, "=")
			return name == "DISTLOCK_URL" || name == "PGPASSWORD" || name == "PGSSLPASSWORD"
		})
		assigned = slices.DeleteFunc(assigned, func(variable string) bool { return variable == "DISTLOCK_URL="+l.backend })
	}
	return slices.Concat(inherited, []string{"HOME=" + account.Home, "USER=" + account.Name, "LOGNAME=" + account.Name}, assigned)
}

func (l *launcher) print(line *crontab.Job, stream, text string) {
	switch {
	case !l.passthrough:
		l.log.Info("output", "job", line.Name, stream, text)
	case stream == "stdout":
		fmt.Println(text)
	default:
		fmt.Fprintln(os.Stderr, text)
	}
}

// await waits for a command, and ends it if lost is closed or the runner is interrupted. It logs
// nothing, because a log may block.
func (l *launcher) await(command *child.Remote, lost <-chan struct{}) commandEnd {
	defer context.AfterFunc(l.terminating, command.Terminate)()
	defer context.AfterFunc(l.killing, command.Kill)()
	ended := make(chan child.Result)
	go func() { ended <- command.Wait() }()
	var result child.Result
	select {
	case result = <-ended:
	case <-lost:
		command.Kill()
		result = <-ended
	}
	return commandEnd{err: result.Err(), stderr: result.Stderr, stoppedBy: result.StoppedBy, crashed: result.Crashed || l.killing.Err() != nil}
}

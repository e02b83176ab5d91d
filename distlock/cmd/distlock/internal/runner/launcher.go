package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// onFailureTime limits the command of --on-failure.
const onFailureTime = time.Minute

// A command is a *child.Remote, or the command of a simulation.
type command interface {
	Terminate()
	Kill()
	Wait() child.Result
}

// A launcher runs the commands of a crontab. It is safe for concurrent use.
type launcher struct {
	log         *cronLog
	backend     string // the URL, which commands of other users must not get
	passthrough bool   // the output of commands is not logged, but written as it is

	spawn func(task child.Task, printed func(stream, line string)) (command, error) // child.Task.Start

	// starting has a place for each supervisor that is starting up. Otherwise a thousand short commands
	// that are due together would all be in memory at once, and starve the renewals of their locks.
	starting chan struct{}

	terminating, killing context.Context // end at the first and the second interrupt
	terminate, kill      context.CancelFunc
}

func newLauncher(log *cronLog, backend string, passthrough bool) *launcher {
	l := &launcher{log: log, backend: backend, passthrough: passthrough, starting: make(chan struct{}, 2*runtime.GOMAXPROCS(0))}
	l.spawn = func(task child.Task, printed func(stream, line string)) (command, error) { return task.Start(printed) }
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

// start starts the command of a line. ctx has the hold of its lock, and final is that of child.Process. After an error,
// another host may try.
func (l *launcher) start(ctx context.Context, line *crontab.Job, final bool) (started command, err error) {
	select {
	case l.starting <- struct{}{}:
		defer func() { <-l.starting }()
	case <-ctx.Done():
	}
	hold := distlock.HandleFromContext(ctx)
	task, err := l.task(line)
	task.Final = final
	task.Env = child.Environment(task.Env, hold, distlock.SlotFromContext(ctx).In(line.Zone))
	if deadline, ok := ctx.Deadline(); ok && !line.Overlap {
		task.MaxTime = max(time.Until(deadline), 1)
	}
	if err = cmp.Or(err, context.Cause(ctx), hold.Err(), l.terminating.Err()); err == nil {
		started, err = l.spawn(task, func(stream, text string) { l.print("output", line, stream, text) })
	}
	if err != nil {
		return nil, child.JobError{Ended: fmt.Errorf("the command could not be started: %w", err), CutShort: true}
	}
	return started, nil
}

// runOnFailure runs the --on-failure of a line as the line itself would run, but without a lock. Nothing of the failed
// run is in the command line. The first interrupt spares the command, because it may be the cause of the failure.
func (l *launcher) runOnFailure(line *crontab.Job, slot time.Time, cause error, printed string) error {
	hook := *line
	hook.Command = line.OnFailure
	hook.Input = strings.ToValidUTF8(printed, "?") // A strict decoder would lose the report.
	hook.MaxTime = onFailureTime
	hook.KillAfter = time.Second
	task, err := l.task(&hook)
	if err != nil {
		return err
	}
	code := exit.CodeOf(cause)
	if errors.Is(cause, distlock.ErrStopped) {
		code = 0
	}
	task.Env = append(task.Env, "DISTLOCK_NAME="+line.Name, "DISTLOCK_EXIT_CODE="+strconv.Itoa(code), "DISTLOCK_ERROR="+output.Printable(cause.Error()))
	if !slot.IsZero() {
		task.Env = append(task.Env, "DISTLOCK_SLOT="+slot.In(line.Zone).Format(time.RFC3339))
	}
	l.starting <- struct{}{}
	started, err := l.spawn(task, func(stream, text string) { l.print("output of --on-failure", line, stream, text) })
	<-l.starting
	if err != nil {
		return err
	}
	defer context.AfterFunc(l.killing, started.Kill)()
	if result := started.Wait(); result.Code == exit.TimedOut && result.Problem != "" {
		return fmt.Errorf("the command was ended after %v", onFailureTime)
	} else if err := result.Err(); err != nil {
		return child.JobError{Ended: err}
	}
	return nil
}

func (l *launcher) task(line *crontab.Job) (task child.Task, err error) {
	passes := l.passthrough && line.OnFailure == ""
	task = child.Task{
		Argv: argv(line), Input: line.Input, MaxTime: line.MaxTime, KillAfter: line.KillAfter,
		PassStdout: passes, PassStderr: passes && !line.KeepStderr,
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
	task.Env = slices.DeleteFunc(l.environment(line, task.Account), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return name == crontab.PingURLVariable || name == crontab.OnFailureVariable // A command may print its environment.
	})
	task.Env = append(task.Env, "SHELL="+line.Shell) // The runner's own may be nologin.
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

func (l *launcher) print(message string, line *crontab.Job, stream, text string) {
	switch {
	case !l.passthrough:
		l.log.Info(message, "job", line.Name, stream, text)
	case stream == "stdout":
		fmt.Println(text)
	default:
		fmt.Fprintln(os.Stderr, text)
	}
}

// await waits for a command, and ends it if lost is closed or the runner is interrupted. It logs
// nothing, because a log may block.
func (l *launcher) await(command command, lost <-chan struct{}) commandEnd {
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
	return commandEnd{err: result.Err(), stderr: result.Stderr, output: result.Output, stoppedBy: result.StoppedBy, crashed: result.Crashed || l.killing.Err() != nil}
}

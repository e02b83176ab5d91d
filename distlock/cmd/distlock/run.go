package main

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/runner"
)

// A runCommand is the command line of distlock run.
type runCommand struct {
	runner.Run
	every   interval // --once-per
	dialect crontab.Dialect
}

func newRun(flag *string) *cobra.Command {
	r := &runCommand{OnLost: child.KillOnLoss}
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
skip COMMAND, and would replace a report with nothing. Put it all inside the job:
  distlock run --schedule @daily report -- sh -c 'make-report >report.csv'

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
  81   the job has no --attempts left for this slot, or has failed with --no-retry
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
			r.Backend = *flag
			return r.Execute(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVar(&r.Try, "try", false, "do not wait: fail if the lock is held elsewhere")
	f.Var(duration.Flag(&r.Timeout, 0), "timeout", "wait no longer than `DURATION`, such as 30s or 5m, also for an unreachable backend (default: no limit)")
	f.Var(duration.Flag(&r.MaxTime, 0), "max-time", "end COMMAND when it has run for `DURATION`, such as 2h (default: no limit)")
	f.Var(duration.Flag(&r.KillAfter, 30*time.Second), "kill-after", "send SIGKILL `DURATION` after SIGTERM, at --max-time or after a job has failed")
	f.BoolVar(&r.Shared, "shared", false, "hold the reader-writer lock NAME for reading, together with others")
	f.BoolVar(&r.Exclusive, "exclusive", false, "hold the reader-writer lock NAME for writing, alone")
	f.IntVar(&r.Permits, "semaphore", 0, "hold one of `N` permits of the semaphore NAME")
	f.BoolVar(&r.IsPath, "path", false, "lock the file or directory NAME itself, as flock(1) does")
	r.addJobFlags(cmd)
	choiceFlag(cmd, &r.OnLost, "on-lost", "what to do when the lock is lost: kill the command, signal it (SIGTERM), or warn", child.KillOnLoss, child.SignalOnLoss, child.WarnOnLoss)
	f.IntVar(&r.BusyCode, "conflict-exit-code", exit.Busy, "exit `CODE` if the lock is held elsewhere")
	f.BoolVarP(&r.Quiet, "quiet", "q", false, "print nothing when the lock is held elsewhere, or the job is already done for a start on time")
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
	case r.Shared && r.Exclusive, given("semaphore") && (r.Shared || r.Exclusive):
		return errors.New("--shared, --exclusive and --semaphore name different objects; give one of them")
	case r.IsPath && slices.ContainsFunc([]string{"backend", "semaphore", "schedule", "once-per"}, given):
		return errors.New("--path stores nothing, so it takes no --backend, --semaphore, --schedule or --once-per")
	case r.Try && given("timeout"):
		return errors.New("--try does not wait, so it takes no --timeout")
	case given("timeout") && r.Timeout <= 0:
		return errors.New("--timeout must be longer than 0; use --try not to wait at all")
	case given("max-time") && r.MaxTime <= 0:
		return errors.New("--max-time must be longer than 0")
	case r.KillAfter <= 0:
		return errors.New("--kill-after must be longer than 0")
	case given("kill-after") && !given("max-time") && !given("schedule") && !given("once-per"):
		return errors.New("--kill-after needs --max-time, --schedule or --once-per")
	case given("semaphore") && r.Permits < 1:
		return errors.New("--semaphore must be at least 1")
	case r.BusyCode < 0 || r.BusyCode > 255:
		return errors.New("--conflict-exit-code must be from 0 to 255")
	}
	r.Name = args[0]
	r.Argv = args[1:]
	return r.parseJobFlags(given)
}

func (r *runCommand) addJobFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&r.Expression, "schedule", "", "run COMMAND once for each due time of the crontab `EXPRESSION`, on one of the hosts")
	flags.Var(&r.every, "once-per", "run COMMAND once per day, hour, week, month or `INTERVAL` such as 15m, on one of the hosts")
	choiceFlag(cmd, &r.dialect, "dialect", "whose reading of --schedule applies: six fields end with the year in supercronic, and begin with the second in ofelia", crontab.Cron, crontab.Supercronic, crontab.Ofelia)
	flags.BoolVar(&r.NoRetry, "no-retry", false, "do not repeat COMMAND for a slot after it has failed; a run that was cut short is still taken over")
	flags.IntVar(&r.Attempts, "attempts", 0, "start the job at most `N` times for one slot, on all hosts together (default: no limit)")
	flags.Var(duration.Flag(&r.RetryDelay, 0), "retry-delay", "wait `DURATION` after a failed attempt, then try again on this host or another (default: another host takes over at once)")
	flags.Var(duration.Flag(&r.Grace, 0), "grace", "the job is overdue `DURATION` after a slot has begun without a run (default: 5m, or the period of --once-per)")
	_ = cmd.RegisterFlagCompletionFunc("once-per", // The flag exists.
		cobra.FixedCompletions([]string{"hour", "day", "week", "month"}, cobra.ShellCompDirectiveNoFileComp))
	flags.BoolVar(&r.KeepStderr, "keep-stderr", false, "store the last kilobyte of standard error if the job fails, for distlock jobs and the status page")
	flags.BoolVar(&r.Force, "force", false, "run the job even if it has already succeeded in this slot, is paused or has no attempts left")
}

// parseJobFlags checks the flags of a job, and sets the schedule.
func (r *runCommand) parseJobFlags(given func(flag string) bool) (err error) {
	flag := "--once-per"
	if given("schedule") {
		flag = "--schedule"
	}
	switch isJob := given("schedule") || given("once-per"); {
	case !isJob && (given("attempts") || given("retry-delay") || given("grace") || r.Force):
		return errors.New("--attempts, --retry-delay, --grace and --force need --schedule or --once-per")
	case !isJob && r.KeepStderr:
		return errors.New("--keep-stderr needs --schedule or --once-per")
	case !isJob && r.NoRetry:
		return errors.New("--no-retry needs --schedule or --once-per")
	case given("dialect") && !given("schedule"):
		return errors.New("--dialect needs --schedule")
	case r.NoRetry && r.RetryDelay > 0:
		return errors.New("--no-retry forbids what --retry-delay asks for; give one of them")
	case !isJob:
		return nil
	case given("schedule") && given("once-per"):
		return errors.New("--schedule and --once-per both say when the job is due; give one of them")
	case given("shared") || given("exclusive") || given("semaphore"):
		return fmt.Errorf("%s needs a lock; --shared, --exclusive and --semaphore name other objects", flag)
	case given("attempts") && r.Attempts < 1:
		return errors.New("--attempts must be at least 1")
	case r.RetryDelay < 0:
		return errors.New("--retry-delay must not be negative")
	case given("grace") && r.Grace <= 0:
		return errors.New("--grace must be longer than 0")
	}
	if r.Zone, err = scheduleZone(); err != nil {
		return fmt.Errorf("%s: %w", flag, err)
	}
	if given("once-per") {
		r.Period = string(r.every)
		r.Schedule = r.every.schedule(r.Zone)
		return nil
	}
	if r.Schedule, err = parseCrontab(r.Expression, r.dialect, r.Zone); err != nil {
		return fmt.Errorf("--schedule %s: %w", output.QuoteName(r.Expression), err)
	}
	return nil
}

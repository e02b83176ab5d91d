package main

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/admin"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

func newJobs(flag *string) *cobra.Command {
	c := &admin.Jobs{Timeout: 30 * time.Second}
	cmd := &cobra.Command{
		Use:   "jobs [NAME...]",
		Short: "Show, check, pause, skip or reset scheduled jobs",
		Long: `Show the last run of the named jobs, or of all jobs. A job is a command that
distlock cron, run --schedule or run --once-per starts, or a Job of the library.
SLOT is the due time, or the start of the period, that the run was for.

--history shows the last 20 attempts of one job, the newest first. What
--keep-stderr has kept is shown for the jobs that you name.

--check exits with 0 only if all is well: the last run of each job has succeeded,
or is running within its --max-time, and the job has one schedule, by which it is
not overdue. A run that follows failures counts only if it is the second attempt
for its slot, and the first is the only failure. --check exits with 1 if it
cannot tell, or if the backend has no jobs at all. A job is overdue if no run has
started within the --grace after a slot has begun: by default five minutes with
--schedule, and the period with --once-per.

--pause keeps all hosts from starting a job --for that long, or until --resume.
A run in progress goes on. A paused job is not overdue, and the slots that become
due meanwhile are not caught up, except that run --once-per still runs the
current period afterwards. Releases without --pause ignore it.

--skip makes the current slot of the named jobs, or of --all, count as done, even
if its run has failed or was interrupted. Use it after restoring the backend from
a backup, before any job starts. Each job keeps its history, and next runs at its
next due time. --skip waits for a run that is in progress.

--retire is for a job that nobody is meant to start any more. The job keeps its
history and passes --check. Any later start ends that, and treats the job as new:
distlock cron catches nothing up, not even a run that was interrupted.

--reset forgets what a job has done, so that its next start runs the command.
Until then the job is not listed. --reset waits for a run that is in progress.

--prometheus prints the metrics of distlock serve, for the text files of
node_exporter. If the backend cannot be read or does not exist, it prints
distlock_backend_up 0 and exits with 0, so that the new file replaces the old one.

Exit codes:
  0    success
  1    --check found a problem, or --reset or --skip found a job running until
       --timeout
` + exit.CommonHelp,
		Example: `  distlock jobs
  distlock jobs --json | jq -r '.[] | select(.overdue) | .name'
  distlock jobs --check nightly-report || page-somebody
  distlock jobs nightly-report --history
  distlock jobs --pause nightly-report --for 2h
  distlock jobs --skip --all
  distlock jobs --reset nightly-report
  distlock jobs --prometheus >distlock.tmp && mv distlock.tmp distlock.prom`,
		Args: func(cmd *cobra.Command, names []string) error {
			pausing := c.Pause || c.Resume
			others := c.Check || c.AsJSON || c.History || c.Reset || c.Prometheus
			switch {
			case c.Skip && pausing, c.Skip && others, c.Skip && c.Retire:
				return errors.New("--skip takes no other action, and no --json")
			case c.Skip && c.All == (len(names) > 0):
				return errors.New("--skip needs either the NAME of a job or --all")
			case c.All && !c.Skip:
				return errors.New("--all needs --skip")
			case c.Retire && pausing, c.Retire && others, c.Retire && len(names) == 0:
				return errors.New("--retire needs the NAME of a job, and takes no other action and no --json")
			case c.Pause && c.Resume, pausing && others:
				return errors.New("--pause and --resume take no other action, and no --json")
			case pausing && len(names) == 0:
				return errors.New("--pause and --resume need the NAME of a job")
			case c.Pause && c.PauseFor <= 0:
				return errors.New("--pause needs an end, such as --for 2h")
			case !c.Pause && cmd.Flags().Changed("for"):
				return errors.New("--for needs --pause")
			case c.Prometheus && (c.Check || c.AsJSON || c.History || c.Reset):
				return errors.New("--prometheus takes none of --check, --json, --history and --reset")
			case c.Reset && (c.Check || c.AsJSON):
				return errors.New("--reset takes neither --check nor --json")
			case c.History && (c.Check || c.Reset):
				return errors.New("--history takes neither --check nor --reset")
			case c.History && len(names) != 1:
				return errors.New("--history needs the NAME of one job")
			case c.Reset && len(names) == 0:
				return errors.New("--reset needs the NAME of a job")
			case c.Timeout <= 0:
				return errors.New("--timeout must be longer than 0")
			}
			return nil
		},
		ValidArgsFunction: completeJobs(flag),
		RunE: func(cmd *cobra.Command, names []string) error {
			return c.Execute(cmd.Context(), *flag, names)
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVar(&c.Check, "check", false, "exit with 1 unless all is well")
	f.BoolVar(&c.History, "history", false, "show the last 20 attempts of the job")
	f.BoolVar(&c.Pause, "pause", false, "start the job on no host, for the time of --for")
	f.Var(duration.Flag(&c.PauseFor, 0), "for", "how long --pause lasts, as a `DURATION` such as 2h or 3d")
	f.BoolVar(&c.Resume, "resume", false, "end the pause of the job")
	f.BoolVar(&c.Skip, "skip", false, "count the current slot of the job as done")
	f.BoolVar(&c.All, "all", false, "with --skip, all jobs")
	f.BoolVar(&c.Retire, "retire", false, "expect no further runs of the job")
	f.BoolVar(&c.Reset, "reset", false, "forget what the job has done")
	f.BoolVar(&c.AsJSON, "json", false, "print a JSON array of objects")
	f.BoolVar(&c.Prometheus, "prometheus", false, "print metrics in the text format of Prometheus")
	f.Var(duration.Flag(&c.Timeout, c.Timeout), "timeout", "wait no longer than `DURATION`")
	return cmd
}

package main

import (
	"cmp"
	"errors"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/runner"
)

// A cronCommand is the command line of distlock cron.
type cronCommand struct {
	runner.Cron
	server *serveCommand
}

func newCron(flag *string) *cobra.Command {
	c := &cronCommand{server: newServeCommand()}
	c.Options = crontab.Options{Defaults: crontab.Settings{KillAfter: 30 * time.Second, NoRetry: true}, Host: crontab.ThisHost{}}
	cmd := &cobra.Command{
		Use:   "cron [flags] FILE",
		Short: "Run a crontab on many hosts, each line once",
		Long: `Run the jobs of the crontab FILE at their due times. Start it on any number of
hosts with one backend: each line runs on one of them, and another takes over if
that host dies. A command that fails is repeated only if its line has --attempts
or --retry-delay.

  CRON_TZ=Europe/Berlin
  # distlock: nightly-report --max-time 2h --attempts 3 --retry-delay 5m
  30 1 * * *  /app/send-report

The comment is optional. It has the name of the next job, and any of the flags
from --attempts to --retry-delay; on the command line these apply to all jobs.
A job without a name is named after its program and a hash of its line, so an
edited line is a new job, and equal lines of two crontabs are one job.

The whole line runs under the lock, by SHELL -c, as under distlock run. SHELL is
/bin/sh unless FILE sets it. Commands inherit the working directory and the
environment, and NAME=value applies to the lines after it. FILE may set
DISTLOCK_URL if nothing else does.

FILE may be a directory. Its files count if their names have only letters,
digits, - and _. A faulty file leaves the others running. In /etc/crontabs and in
cron's spool, root runs each file as the user after whom it is named.

--ping-url and --on-failure report each due time that has failed for good. FILE
may set them for later lines by DISTLOCK_PING_URL and DISTLOCK_ON_FAILURE. The
COMMAND gets DISTLOCK_NAME, DISTLOCK_SLOT, DISTLOCK_EXIT_CODE and DISTLOCK_ERROR.

A column of users is detected by root, or by a user that is no program; otherwise
give --system. Such a command runs in its user's home directory. Only root can
run commands as other users, who get neither DISTLOCK_URL nor PGPASSWORD.

Seven time fields begin with the second and end with the year. The days take L,
LW, 15W, 5L and 5#2. A date that does not exist turns a line off. @reboot runs on
each host when its runner starts. "@every 10s" is a period on the clock, and the
current one is due; a time that divides no minute, hour or day counts from 1970.
Six time fields, a bare % and days such as "*/2 * mon" need --dialect, unless
FILE has users.
RANDOM_DELAY and ~ are errors. FILE may have 1 MiB and 10,000 jobs.

A new job first runs at its next due time. A known job whose last due time is not
done runs at once; see --catch-up. FILE is read again some seconds after a change,
and at SIGHUP or SIGUSR2. If it has errors, the old jobs stay. The job of a line
that is gone is retired; for a line that goes during a restart, see --prune.

Each start, end and line of output is logged on standard output. After SIGTERM or
SIGINT nothing new starts, and runs may finish; only those of @reboot get SIGTERM.
A second signal sends SIGTERM to all, and a third kills them.

Exit codes (with --run, those of distlock run):
  0    a signal has ended the runner, or --check found no error
  64   the command line, FILE or the URL is invalid
  69   the backend refuses the login or a setting; an outage is waited out
  70   any other error`,
		Example: `  distlock cron --check crontab
  distlock cron --json --listen :9790 crontab
  distlock cron --run nightly-backup crontab`,
		Args: c.parse,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c.Backend = *flag
			c.Listen = c.server.listen
			c.Page = c.server.Options
			return c.Execute(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVar(&c.Check, "check", false, "print each job's name, next due times, user and command, and exit; needs no backend")
	f.StringVar(&c.RunNow, "run", "", "run the job `NAME` now, even if it is done or paused, and exit")
	f.BoolVar(&c.AsJSON, "json", false, "log as JSON, one object a line; with --check, print an array")
	f.StringVar(&c.server.listen, "listen", "", "serve the page and the metrics of distlock serve at `ADDRESS`, as host:port")
	f.StringSliceVar(&c.server.Hosts, "allow-host", nil, "answer requests for this `NAME` and for localhost, and no others; may be repeated")
	choiceFlag(cmd, &c.Options.Dialect, "dialect", "whose reading of FILE applies where they differ", crontab.Cron, crontab.Supercronic, crontab.Ofelia)
	f.BoolVar(&c.Options.System, "system", false, "FILE has a user before each command, as /etc/crontab has")
	f.BoolVar(&c.Prune, "prune", false, "FILE is the only crontab of the namespace: retire the jobs of lines that it lacks")
	f.BoolVar(&c.Verbose, "verbose", false, "also log the due times that other hosts run")
	f.BoolVar(&c.Passthrough, "passthrough-logs", false, "print the output of commands without a prefix, instead of logging each line")
	f.AddGoFlagSet(c.Options.Defaults.Flags())
	return cmd
}

// parse checks the arguments, and the combinations of flags.
func (c *cronCommand) parse(cmd *cobra.Command, args []string) (err error) {
	switch given := cmd.Flags().Changed; {
	case len(args) != 1:
		return errors.New("there must be one FILE, the crontab")
	case given("run") && c.RunNow == "":
		return errors.New("--run needs the NAME of a job")
	case given("run") && c.Check, given("run") && given("listen"):
		return errors.New("--run takes neither --check nor --listen")
	case given("allow-host") && !given("listen"):
		return errors.New("--allow-host needs --listen")
	case given("listen"):
		if err := c.server.check(cmd); err != nil {
			return err
		}
	}
	c.Path = args[0]
	if !cmd.Flags().Changed("ping-url") { // As the flag's default, the secret would be in the help.
		c.Options.Defaults.PingURL = os.Getenv(crontab.PingURLVariable)
	}
	if !cmd.Flags().Changed("on-failure") {
		c.Options.Defaults.OnFailure = os.Getenv(crontab.OnFailureVariable)
	}
	c.Options.Defaults.NoteRetryFlags(cmd.Flags().Changed)
	c.Options.Zone, err = scheduleZone()
	return cmp.Or(err, c.Options.Defaults.Check())
}

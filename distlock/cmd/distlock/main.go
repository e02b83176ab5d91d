// Command distlock runs a command while it holds a lock, and shows who holds
// what.
//
//	distlock run nightly-report -- ./report.sh
//
// Run it without arguments for its commands, and each with --help. It excludes
// every program that uses the library with the same name and backend.
//
// # Exit codes
//
// distlock run ends as its command does: with its exit code, or with 128+N if
// signal N ended it. If distlock itself ends the run, its exit code says why:
//
//	1    the lock is held elsewhere (--try, --timeout); --conflict-exit-code changes it
//	64   the command line, a name or a URL is invalid
//	69   the backend cannot be used
//	70   any other error
//	79   the lock was lost while the command ran
//	80   the same, and a process that the command started could not be ended
//	81   a job has no --attempts left for its slot
//	82   the command was ended at --max-time
//	126  the command cannot be run
//	127  the command was not found
//
// 1, 126, 127 and 128+N are those of flock(1) and the shell, 64 to 70 those of
// sysexits.h. The other subcommands use 0, 64, 69 and 70; distlock doctor also 1,
// if it has warnings, distlock jobs 1, if --check finds a problem, and distlock break 1, if the user declined.
//
// # Output
//
// Results go to standard output, as JSON with --json;
// messages go to standard error. Colours and lines that are updated in place
// appear on a terminal only, and no colours if NO_COLOR is set, or TERM is dumb.
// ls, inspect and break name the backend on standard error, or with --json in the fields
// "backend" and "location". A lock directory or a Kubernetes namespace that does not exist
// is reported as missing, not as free.
//
// # Outages
//
// distlock run prints why it waits for the backend within about a second, or on MongoDB after
// several. A server that never replies counts as unreachable, and is reported only when the
// connection has timed out. So does a Kubernetes API server whose etcd is down, and a PgBouncer
// that lists a database which its server lacks.
//
// Redis, etcd and MongoDB close the connection or stay silent if the client disagrees with them
// about TLS. To tell that from an outage, distlock opens further connections without credentials,
// with and without TLS. With Sentinel it opens them only to the sentinels.
//
// # Waiting starts of a job
//
// Three starts stay connected while they wait for their first attempt. Further starts disconnect,
// check again at least every 30 s, and stay connected only for the last 2 s before they give up.
// Three more starts may wait to retry after an attempt of their own; a further one exits with the
// code of its command. Three starts may wait for a period for which they are early; further ones
// exit with 0.
//
// A command that is not found is recorded as a failed start, and uses no attempt. For a retry, standard
// input is rewound if it is a file, but other inherited descriptors are not restored. With --keep-stderr,
// standard error is a pipe, which is closed when distlock run exits.
//
// # How cron runs a line
//
// The runner has the locks and the connections of all lines. While a line runs, it has two more
// processes beside its shell: distlock-supervisor, which does what distlock run does for its command, and
// distlock-guard. If the runner or the supervisor is killed, so is the command. As process 1, distlock cron
// starts the runner as its child, forwards signals to it, and collects orphans.
//
// Lines that are due together start a few at a time. The wait for that counts towards --max-time.
//
// Commands run in the runner's working directory, without a terminal. Empty lines of output are not logged,
// and lines of more than 64 KiB are logged in parts. If nothing reads the log for 5 s, lines are dropped
// until that changes, except with --run. On Windows the default SHELL is powershell.
//
// # Signals and child processes
//
// A start makes no further attempt if the job's command fails after distlock has received SIGTERM,
// SIGINT or SIGQUIT, or dies of a SIGHUP that distlock has received. If the processes that a failed
// job leaves behind run past --max-time, the attempt is recorded as timed out, but keeps the exit
// code of the command. On Windows, --max-time kills the command at once.
//
// A process that a script has started before "exec distlock run", such as a tee for its log, is not
// killed with the command. But if that process later starts a daemon, which is an orphan in a new
// process group, the daemon counts as part of the command.
//
// If the caller ignores signals, as nohup does, only SIGHUP and SIGINT stay ignored in the command.
// To ignore SIGTERM, the command must do so itself:
//
//	distlock run x -- sh -c 'trap "" TERM; exec job'
//
// "go run" does not forward signals, so send them to the distlock process.
//
// # Start-up cost
//
// distlock run takes several times the CPU time of flock(1), because it starts the Go runtime and
// initializes the drivers of all backends. Building with CGO_ENABLED=0 or without the large drivers
// reduces that. For thousands of short commands on one machine, this locks the same file:
//
//	flock "$(distlock inspect --file NAME)" COMMAND
//
// # How serve reads the backend
//
// Nothing is read while nobody asks. A read takes four requests for each job, one more for each
// running job, and one list of the locks. With PostgreSQL's advisory locks, the request for a running
// job opens a connection, at most four at a time. After a read the server pauses for --interval, or
// for as long as the read took, up to 30 s. The attempts of a job are read when a page shows the job,
// and again after its next run or five minutes, for at most 100 jobs after each read.
//
// If the backend replies but a read takes longer than --timeout, the page and the metrics show the
// previous read, until its successor is five minutes late. Without such a read, /metrics has the
// status 503. If the locks cannot be listed within six times --timeout, the page shows only the jobs,
// and the metrics have no totals of holders and waiters. On files the page shows only the next waiter.
//
// The server creates no directory, key, table or sequence, with two exceptions. On a network file
// system, reading a value that does not exist creates an empty file. On MongoDB a read may create the
// collection and empty documents.
//
// On SQLite, every command but run refuses a user who may write to the directory but not to the
// database file, because that user's -wal and -shm files would keep all others from writing.
//
// # Further details of run
//
// --timeout covers both connecting and waiting for the lock. After connecting, the tool always tries the lock
// once, so it can exceed the timeout by half a second.
//
// With --retry-delay, a pipe on standard input is read ahead, as ssh does, so add </dev/null inside a "while
// read" loop. The start does not retry if an argument names another pipe, as <(...) does.
//
// Even with --quiet, run reports a changed schedule, zone or command, missed slots, a takeover from a dead
// host, and a start far from any due time that finds the job done.
//
// After kill -9, a second process ends the command while the backend frees the lock. It first stops the
// command's process group and, on Linux, the command's descendants, which usually takes less time than the
// next holder needs to start. It finds the rest by a scan of all processes, which on macOS and the BSDs needs
// /bin/ps. Only a fencing token rules out a write in that moment.
//
// With CRON_TZ, cronie drops a time that the clock skips, so the job becomes overdue. Root may not use the
// default directory in another user's home, so use sudo -H.
package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/redis/go-redis/v9/logging"
	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/child"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

func main() {
	if child.RunAsGuard(os.Args) || child.RunAsSupervisor(os.Args) {
		return
	}
	logging.Disable() // The Redis driver would log the errors that it also returns.
	root := newRoot()
	cmd, err := root.ExecuteC()
	if err == nil {
		return
	}
	text := output.Message(err)
	aboutBackend := !errors.Is(err, distlock.ErrInvalid) || errors.Is(err, distlock.ErrUnavailable)
	isPath, _ := cmd.Flags().GetBool("path")                                                           // Only run has this flag, with which it uses no backend.
	if e, ok := errors.AsType[*distlock.Error](err); ok && e.Op != "open" && aboutBackend && !isPath { // Errors of Open have the URL.
		text = output.WithBackend(text, backend.Name(root.Flag("backend").Value.String()))
	}
	if e, ok := errors.AsType[*exit.Error](err); !ok || e.Err != nil {
		fmt.Fprintln(os.Stderr, text)
	}
	exit.With(err)
}

// newRoot returns the root command with its subcommands.
func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "distlock",
		Short: "Run a command while holding a lock; see who holds what",
		Long: `Run a command while holding a lock, and see who holds what.

By default the locks are files in your home directory. That needs no server, but
excludes only your own processes on this machine. To share locks between users
or machines, give all of them the same backend, by --backend or DISTLOCK_URL:

  file:///var/lock/myapp
  postgres://user:password@host/database
  mysql://user:password@host/database
  redis://host:6379
` + catalogHelp(exampleHelp) + `
Put a URL with a password into DISTLOCK_URL, because every user of a machine can
see its command lines. distlock doctor checks a backend.`,
		Version:       version(),
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          cobra.NoArgs,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	var flag string
	root.PersistentFlags().StringVar(&flag, "backend", "", "`URL` of the backend (default $DISTLOCK_URL, or local files)")
	root.SetFlagErrorFunc(usageError)
	root.SetVersionTemplate("distlock {{.Version}}\n")
	root.AddCommand(newRun(&flag), newCron(&flag), newJobs(&flag), newServe(&flag), newList(&flag), newInspect(&flag), newBreak(&flag), newDoctor(&flag), newGC(&flag), newVersion())
	for _, cmd := range append(root.Commands(), root) {
		checkArgs(cmd)
		if cmd != root && cmd.Name() != "version" {
			cmd.PersistentPreRun = prepareCommand
		}
		switch cmd.Name() {
		case "run", "ls", "inspect", "break":
			cmd.ValidArgsFunction = completeNames(&flag)
		}
	}
	return root
}

// checkArgs turns the errors about a command's arguments into usage errors.
func checkArgs(cmd *cobra.Command) {
	check := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			return usageError(cmd, err)
		}
		return nil
	}
}

// usageError adds to an error in the command line where to find help.
func usageError(cmd *cobra.Command, err error) error {
	return &exit.Error{Code: exit.Usage, Err: fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())}
}

// prepareCommand runs before each command that uses a backend.
func prepareCommand(cmd *cobra.Command, _ []string) {
	if isPath, _ := cmd.Flags().GetBool("path"); !isPath {
		warnOfEmptyBackend(cmd)
	}
	if os.Getpid() == 1 && !slices.Contains([]string{"run", "cron", "serve"}, cmd.Name()) { // No signal ends process 1 by itself. These catch them anyway.
		signals := child.CatchSignals()
		go func() { exit.With(exit.BySignal((<-signals).(syscall.Signal))) }()
	}
}

// warnOfEmptyBackend reports an unset shell variable in the place of the URL. With the default
// backend, local files, every host would run the job that only one should run.
func warnOfEmptyBackend(cmd *cobra.Command) {
	const local = "so the locks are local files, which exclude nobody on other machines; give it a URL,"
	flag := cmd.Flag("backend")
	switch env, set := os.LookupEnv("DISTLOCK_URL"); {
	case flag.Value.String() != "" || env != "":
	case flag.Changed:
		output.Warnf("--backend is empty, %s or leave it out", local)
	case set:
		output.Warnf("DISTLOCK_URL is set but empty, %s or unset it", local)
	}
}

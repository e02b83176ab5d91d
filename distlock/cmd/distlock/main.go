// On macOS and Windows, Go would stop trusting the system's certificates if SSL_CERT_FILE or SSL_CERT_DIR is set.
// Users set these for other programs, and the released tool has always ignored them there.
//go:debug x509sslcertoverrideplatform=0

// Command distlock runs a command while it holds a lock, and shows who holds
// what.
//
//	distlock run nightly-report -- ./report.sh
//
// Run it without arguments for its commands, and each with --help. It excludes
// every program that uses the library with the same name and backend.
//
// The help of each command lists its flags and exit codes. [The manual] has examples.
//
// [The manual]: https://github.com/distlock/distlock-go/blob/main/docs/cli.md
package main

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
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
	// Linux gives a signal to the main thread even while that waits for a file server, and cannot handle it. So that thread does no work.
	runtime.LockOSThread()
	var work sync.WaitGroup
	work.Go(executeArgs)
	work.Wait()
}

// executeArgs does what the command line says, and returns only after a success.
func executeArgs() {
	if child.RunAsGuard(os.Args) || child.RunAsSupervisor(os.Args) {
		return
	}
	logging.Disable() // The Redis driver would log the errors that it also returns.
	root := newRoot()
	cmd, err := root.ExecuteC()
	if err == nil {
		exit.LeaveNFSFiles()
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

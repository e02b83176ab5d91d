package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

func newList(flag *string) *cobra.Command {
	var asJSON, watching bool
	interval := time.Second
	cmd := &cobra.Command{
		Use:   "ls [PREFIX]",
		Short: "List the locks that are held or waited for",
		Long: `List the locks, reader-writer locks and semaphores that are held or waited for.
With PREFIX, list only those whose name begins with it.

--watch keeps the list up to date until you interrupt it, also through an outage
of the backend. On a terminal it redraws the list. Otherwise it prints the list
after each change, with --json as one array per line.

PostgreSQL stores a numeric key for each lock, and not its name. There ls shows
the keys and takes no PREFIX; distlock inspect and distlock break accept a key in
place of a name. The table, but not --json, shows the lock of a job by its name.
A holder that has sent nothing for longer than server_timeout is marked silent.

Exit codes:
  0    success, also if nothing is held
` + exit.CommonHelp,
		Example: `  distlock ls
  distlock ls --watch
  distlock ls --json nightly- | jq -r '.[].name'
  distlock ls --watch --json | jq --unbuffered 'map(.waiters | length) | add'`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if interval <= 0 {
				return exit.Usagef("--interval must be longer than 0")
			}
			return backend.With(cmd.Context(), *flag, func(p distlock.Provider) error {
				where := backend.Locate(*flag, p)
				_, hasKeys := p.(*distlock.PostgresProvider)
				jobs := recentJobs(p)
				list := func(ctx context.Context) ([]distlock.Status, error) {
					all, err := distlock.List(ctx, p, strings.Join(args, ""))
					if hasKeys && len(args) > 0 && errors.Is(err, errors.ErrUnsupported) {
						err = &exit.Error{Code: exit.Usage, Err: err}
					}
					if hasKeys && !asJSON && len(all) > 0 {
						where.NameJobLocks(all, jobs(ctx))
					}
					return all, err
				}
				if watching {
					where.Announce(cmd.Context(), true, asJSON)
					return output.Watch(cmd.Context(), interval, asJSON, list)
				}
				all, err := list(cmd.Context())
				if err != nil {
					return err
				}
				where.Announce(cmd.Context(), len(all) == 0, asJSON)
				switch {
				case asJSON:
					return where.PrintJSON(all)
				case len(all) == 0:
					fmt.Fprintln(os.Stderr, "distlock: nothing is held")
				}
				fmt.Print(output.StyleOf(os.Stdout).Heading(output.FormatList(all, time.Now())))
				return nil
			})
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVarP(&watching, "watch", "w", false, "keep polling, and show changes")
	f.Var(duration.Flag(&interval, interval), "interval", "how often --watch polls, as a `DURATION`")
	f.BoolVar(&asJSON, "json", false, "print a JSON array of objects")
	return cmd
}

// recentJobs returns a function that lists the jobs, at most twice a minute. It ignores errors, because
// the jobs only improve a table.
func recentJobs(p distlock.Provider) func(context.Context) []distlock.JobStatus {
	var jobs []distlock.JobStatus
	var read time.Time
	return func(ctx context.Context) []distlock.JobStatus {
		if time.Since(read) > 30*time.Second {
			ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
			defer cancel()
			jobs, _ = distlock.ListJobs(ctx, p)
			read = time.Now()
		}
		return jobs
	}
}

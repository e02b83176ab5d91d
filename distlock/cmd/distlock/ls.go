package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/admin"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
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
			return admin.List(cmd.Context(), *flag, args, asJSON, watching, interval)
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVarP(&watching, "watch", "w", false, "keep polling, and show changes")
	f.Var(duration.Flag(&interval, interval), "interval", "how often --watch polls, as a `DURATION`")
	f.BoolVar(&asJSON, "json", false, "print a JSON array of objects")
	return cmd
}

package main

import (
	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/admin"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

func newInspect(flag *string) *cobra.Command {
	var asJSON, asFile bool
	cmd := &cobra.Command{
		Use:   "inspect NAME",
		Short: "Show who holds a lock and who waits for it",
		Long: `Show who holds the lock, reader-writer lock or semaphore NAME at this moment, and
who waits for it. Waiters are in queue order, if the backend knows the order.
Standard error says where distlock has looked. On PostgreSQL, NAME may be a key
as distlock ls prints it, such as "key 42".

If NAME is a job, its last run is shown too. Scripts get that from
distlock jobs --json NAME.

If NAME is a partition group, its members are shown, and about how many partitions
each holds. With --json, that is an object of the kind "group", with "members".

Exit codes:
  0    success, also if the lock is free
` + exit.CommonHelp,
		Example: `  distlock inspect nightly-report
  distlock inspect --json nightly-report | jq '.[].holders[].owner.pid'
  flock "$(distlock inspect --file nightly-report)" ./report.sh`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return admin.Inspect(cmd.Context(), *flag, args[0], asJSON, asFile)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON array of objects")
	cmd.Flags().BoolVar(&asFile, "file", false, "print only the path of the lock's file, for flock(1)")
	return cmd
}

package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/admin"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

func newGC(flag *string) *cobra.Command {
	olderThan := 24 * time.Hour
	cmd := &cobra.Command{
		Use:   "gc",
		Short: "Remove what unused locks have left in the backend",
		Long: `Remove what is stored for locks that are free and have not been used for a while.
It is safe at any time. The values of locks, which record what jobs have done,
are kept for at least 400 days whatever --older-than says.

  files       one file for each name. Only gc removes them, so run it regularly if
              you keep using new names, such as one per upload
  PostgreSQL  nothing is stored for an unused lock
  a table     one row for each name. Those of the last hour always stay. The
              default of --older-than is the URL's retention
  Redis       a key of each holder that died on a server that evicts, of any age
` + catalogHelp(gcHelp) + `
Except with files, the processes that use the locks do this too, from time to time.

Exit codes:
  0    success, also if nothing was removed
` + exit.CommonHelp,
		Example: `  distlock gc --older-than 168h`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return admin.GC(cmd.Context(), *flag, olderThan, cmd.Flags().Changed("older-than"))
		},
	}
	cmd.Flags().Var(duration.Flag(&olderThan, olderThan), "older-than", "keep what was locked within `DURATION`")
	return cmd
}

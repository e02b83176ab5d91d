package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/admin"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

func newDoctor(flag *string) *cobra.Command {
	var asJSON bool
	timeout := 30 * time.Second
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check that locks work on the backend, and say what to fix",
		Long: `Check the backend: connect, take and release a lock, and look for anything that
would make locks unsafe, slow or impossible. Each problem is shown with its fix.
The main checks are:

  files       no write permission, a parent directory that others control, a file
              system that does not lock, or is shared by machines (waiters poll),
              too few inotify watches
  PostgreSQL  a connection pooler, a standby or a former primary, no permission
              for the token sequence, a lock table that is too small or nearly
              full, a server that may forget tokens in a crash
  tables      missing permissions, a replica, a server that may lose commits in a
              crash, a wrong clock, a driver that prepares statements behind a
              pooler
  both        a table without its key, fences that are ahead of the tokens;
              on PostgreSQL a table that is open to PostgREST or Supabase, is
              hidden by row-level security, or would stop a subscriber
  Redis       an unsuitable eviction policy, a replica, a cluster that is not
              used as one, a failover that is too slow for the lease, missing
              permissions, messages that do not arrive; the line "jobs" says
              whether a restart would forget jobs
  RedLock     the same for each server; servers that are down or do not vote yet,
              that forget votes in a crash, or whose clocks differ
` + catalogHelp(doctorHelp) + `
doctor may create the lock directory, the table, or the token sequence
on PostgreSQL; there it creates nothing while a publication would include a
missing table. It never begins the pause of failover=. The line
"failover" says whether a failover can give two holders, and under which
conditions that doctor cannot check. doctor never shows a password.

A warning does not change the exit code if the setup may be sound: a proxy before
PostgreSQL, a table that a login owns or a publication includes, a volume with
fsGroup, Sentinel behind a plain address, or a versioned bucket whose rules
doctor cannot read. --json has such warnings as advice.

Exit codes:
  0    healthy
  1    locks work, or soon will, but there are warnings
  64   the command line or the URL is invalid
  69   locks do not work there`,
		Example: `  distlock doctor
  DISTLOCK_URL=postgres://locks@db/app distlock doctor
  distlock doctor --backend 'redis://a,b,c/?mode=redlock' --json | jq -r '.warnings[]'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if timeout <= 0 {
				return exit.Usagef("--timeout must be longer than 0")
			}
			ctx, cancel := context.WithTimeoutCause(cmd.Context(), timeout, fmt.Errorf("--timeout %v", timeout))
			defer cancel()
			return admin.Doctor(ctx, *flag, asJSON)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object: url, backend, verdict, facts, warnings, advice, error, class, cure (the fix)")
	cmd.Flags().Var(duration.Flag(&timeout, timeout), "timeout", "give up after `DURATION`")
	return cmd
}

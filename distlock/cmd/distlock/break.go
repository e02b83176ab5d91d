package main

import (
	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/admin"
)

func newBreak(flag *string) *cobra.Command {
	b := &admin.Break{}
	cmd := &cobra.Command{
		Use:   "break [flags] NAME",
		Short: "Release a lock by force, whoever holds it",
		Long: `Release the lock NAME by force, whoever holds it, and admit the next waiter.
This is a last resort, for a holder that you cannot stop in any other way.

A holder that is alive keeps running until it notices the loss: distlock run then
ends its command, and a Go program sees its handle lost. Until then only a
fencing token can stop its writes.

On PostgreSQL, break ends the holder's whole database session, and so releases
all other locks of that session too. It lists them before it asks, and in the
result. There NAME may be a key as distlock ls prints it, such as "key 42".

break shows the holders and asks for confirmation, and spares any holder that
came after the question. Without a terminal it needs --yes, which ends any
current hold.

Exit codes:
  0    the holds were ended, or there were none
  1    you said no, or the holder changed during the question
  64   the command line, NAME or the URL is invalid, or --yes is missing
  69   the backend cannot be used, or cannot end holds
  70   any other error`,
		Example: `  distlock break nightly-report
  distlock break --kind semaphore --yes encoders
  distlock break --yes --json nightly-report | jq .broken`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return b.Execute(cmd.Context(), *flag, args[0])
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVarP(&b.Yes, "yes", "y", false, "do not ask for confirmation")
	choiceFlag(cmd, &b.Kind, "kind", "which kind of object to break, if several have that NAME", distlock.KindLock, distlock.KindRWLock, distlock.KindSemaphore)
	f.BoolVar(&b.AsJSON, "json", false, "print a JSON object; needs --yes")
	return cmd
}

package main

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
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

Exit codes:
  0    success, also if the lock is free
` + exit.CommonHelp,
		Example: `  distlock inspect nightly-report
  distlock inspect --json nightly-report | jq '.[].holders[].owner.pid'
  flock "$(distlock inspect --file nightly-report)" ./report.sh`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return backend.With(cmd.Context(), *flag, func(p distlock.Provider) error {
				name := backend.NameArgument(p, args[0])
				all, err := distlock.Inspect(cmd.Context(), p, name)
				if err != nil {
					return err
				}
				if asFile {
					return printFile(p, name)
				}
				where := backend.Locate(*flag, p)
				where.Announce(cmd.Context(), len(all) == 0, asJSON)
				switch {
				case asJSON:
					return where.PrintJSON(all)
				case len(all) == 0:
					fmt.Println(where.NotHeld(name))
				}
				err = output.PrintDetails(os.Stdout, all, time.Now())
				output.PrintLastRun(cmd.Context(), os.Stdout, p, name)
				return err
			})
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON array of objects")
	cmd.Flags().BoolVar(&asFile, "file", false, "print only the path of the lock's file, for flock(1)")
	return cmd
}

// printFile prints the path of the file of a lock, whether the file exists or not.
func printFile(p distlock.Provider, name string) error {
	files, ok := p.(*distlock.FileProvider)
	if !ok {
		return &exit.Error{Code: exit.Unavailable, Err: errors.New("--file: the locks of this backend are not files")}
	}
	fmt.Println(files.Path(distlock.KindLock, name))
	return nil
}

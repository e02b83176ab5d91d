package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/distlock"
)

func newInspect(backend *string) *cobra.Command {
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
` + commonExitCodes,
		Example: `  distlock inspect nightly-report
  distlock inspect --json nightly-report | jq '.[].holders[].owner.pid'
  flock "$(distlock inspect --file nightly-report)" ./report.sh`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withProvider(cmd.Context(), *backend, func(p distlock.Provider) error {
				name := nameArgument(p, args[0])
				all, err := distlock.Inspect(cmd.Context(), p, name)
				if err != nil {
					return err
				}
				if asFile {
					return printFile(p, name)
				}
				where := locate(*backend, p)
				where.missingNamespace = len(all) == 0 && namespaceMissing(cmd.Context(), p)
				where.announce(asJSON)
				switch {
				case asJSON:
					return printJSON(all, where)
				case len(all) == 0:
					fmt.Println(where.notHeld(name))
				}
				err = printDetails(os.Stdout, all, time.Now())
				printLastRun(cmd.Context(), os.Stdout, p, name)
				return err
			})
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON array of objects")
	cmd.Flags().BoolVar(&asFile, "file", false, "print only the path of the lock's file, for flock(1)")
	return cmd
}

// nameArgument returns the name that an argument means. A script may pass on the quotes that ls prints
// around a name. A key of PostgreSQL is accepted with them. Any other name may really have quotes, and
// break must not guess, so it only gets a warning.
func nameArgument(p distlock.Provider, arg string) string {
	name, err := strconv.Unquote(arg)
	if err != nil || quoteName(name) != arg {
		return arg
	}
	if _, hasKeys := p.(*distlock.PostgresProvider); hasKeys && strings.HasPrefix(name, "key ") {
		return name
	}
	warn(fmt.Errorf("the quotes in %s count as part of the name; if they come from distlock ls, remove them, or use ls --json", arg))
	return arg
}

// printFile prints the path of the file of a lock, whether the file exists or not.
func printFile(p distlock.Provider, name string) error {
	files, ok := p.(*distlock.FileProvider)
	if !ok {
		return &exitError{code: codeUnavailable, err: errors.New("--file: the locks of this backend are not files")}
	}
	fmt.Println(files.Path(distlock.KindLock, name))
	return nil
}

func newList(backend *string) *cobra.Command {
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
place of a name.

Exit codes:
  0    success, also if nothing is held
` + commonExitCodes,
		Example: `  distlock ls
  distlock ls --watch
  distlock ls --json nightly- | jq -r '.[].name'
  distlock ls --watch --json | jq --unbuffered 'map(.waiters | length) | add'`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if interval <= 0 {
				return usage("--interval must be longer than 0")
			}
			return withProvider(cmd.Context(), *backend, func(p distlock.Provider) error {
				list := func(ctx context.Context) ([]distlock.Status, error) {
					all, err := distlock.List(ctx, p, strings.Join(args, ""))
					if _, hasKeys := p.(*distlock.PostgresProvider); hasKeys && len(args) > 0 && errors.Is(err, errors.ErrUnsupported) {
						err = &exitError{code: codeUsage, err: err}
					}
					return all, err
				}
				where := locate(*backend, p)
				if watching {
					where.missingNamespace = namespaceMissing(cmd.Context(), p)
					where.announce(asJSON)
					w := &watch{out: os.Stdout, errs: os.Stderr, live: isTerminal(os.Stdout) && !asJSON,
						style: styleOf(os.Stdout), rows: rows, asJSON: asJSON, list: list}
					return w.run(cmd.Context(), interval)
				}
				all, err := list(cmd.Context())
				if err != nil {
					return err
				}
				where.missingNamespace = len(all) == 0 && namespaceMissing(cmd.Context(), p)
				where.announce(asJSON)
				switch {
				case asJSON:
					return printJSON(all, where)
				case len(all) == 0:
					fmt.Fprintln(os.Stderr, "distlock: nothing is held")
				}
				fmt.Print(styleOf(os.Stdout).heading(formatList(all, time.Now())))
				return nil
			})
		},
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.BoolVarP(&watching, "watch", "w", false, "keep polling, and show changes")
	f.DurationVar(&interval, "interval", interval, "how often --watch polls, as a `DURATION`")
	f.BoolVar(&asJSON, "json", false, "print a JSON array of objects")
	return cmd
}

// printJSON prints an array in which each object names its backend.
func printJSON(all []distlock.Status, where location) error {
	type located struct {
		distlock.Status
		Backend  string `json:"backend"`
		Location string `json:"location,omitempty"`
	}
	list := make([]located, len(all))
	for i, s := range withEmptyLists(all) {
		list[i] = located{s, where.url, where.details}
	}
	return printIndented(list)
}

// withEmptyLists returns a copy in which no list is null.
func withEmptyLists(all []distlock.Status) []distlock.Status {
	list := make([]distlock.Status, len(all))
	for i, s := range all {
		list[i] = s
		if s.Holders == nil {
			list[i].Holders = []distlock.Holder{}
		}
		if s.Waiters == nil {
			list[i].Waiters = []distlock.Waiter{}
		}
	}
	return list
}

// formatList returns a table with a line for each object, or "" if there is none.
func formatList(all []distlock.Status, now time.Time) string {
	if len(all) == 0 {
		return ""
	}
	var page strings.Builder
	t := tabwriter.NewWriter(&page, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "NAME\tKIND\tHOLDERS\tWAITERS\tHELD BY\tFOR")
	for _, s := range all {
		by, since, kind := "-", "-", "-" // A backend that stores only keys may not know the kind.
		if s.Kind != "" {
			kind = string(s.Kind)
		}
		if len(s.Holders) > 0 {
			by = s.Holders[0].Owner.String()
			if from := s.Holders[0].Since; !from.IsZero() {
				since = age(from, now)
			}
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%d\t%s\t%s\n", quoteName(s.Name), kind, holderCount(s), len(s.Waiters), by, since)
	}
	_ = t.Flush() // A strings.Builder never fails.
	return page.String()
}

// printDetails prints a line for each holder and waiter.
func printDetails(w io.Writer, all []distlock.Status, now time.Time) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, s := range all {
		fmt.Fprintf(t, "%s: %s held, %d waiting\n", nameAndKind(s.Name, s.Kind), holderCount(s), len(s.Waiters))
		for _, h := range s.Holders {
			var details []string
			if h.Token != 0 {
				details = append(details, fmt.Sprintf("token %d", h.Token))
			}
			switch {
			case h.Until.IsZero():
			case now.Sub(h.Until) > time.Minute: // A shorter time may be clock skew.
				details = append(details, "lease has expired")
			default:
				details = append(details, "lease ends in "+age(now, h.Until))
			}
			fmt.Fprintf(t, "  held by\t%s\t%s\t%s\n", h.Owner, sinceText(h.Since, now, h.Shared), strings.Join(details, ", "))
		}
		for _, x := range s.Waiters {
			fmt.Fprintf(t, "  waiting\t%s\t%s\t\n", x.Owner, sinceText(x.Since, now, x.Shared))
		}
	}
	return t.Flush()
}

// nameAndKind returns "name (kind)", or only the name if the backend does not know the kind.
func nameAndKind(name string, kind distlock.Kind) string {
	if kind == "" {
		return quoteName(name)
	}
	return fmt.Sprintf("%s (%s)", quoteName(name), kind)
}

// holderCount returns the number of holders, of a semaphore out of its limit.
func holderCount(s distlock.Status) string {
	if s.Limit > 0 {
		return fmt.Sprintf("%d of %d", len(s.Holders), s.Limit)
	}
	return fmt.Sprint(len(s.Holders))
}

// sinceText returns how long a hold or a wait has lasted, and whether it is that of a reader.
func sinceText(since, now time.Time, shared bool) string {
	text := "for an unknown time"
	if !since.IsZero() {
		text = "for " + age(since, now)
	}
	if shared {
		text += ", shared"
	}
	return text
}

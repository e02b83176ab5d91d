package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/duration"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/redis"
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
  Redis       an unsuitable eviction policy, a replica, a cluster that is not
              used as one, a failover that is too slow for the lease, missing
              permissions, messages that do not arrive; the line "jobs" says
              whether a restart would forget jobs
  RedLock     the same for each server; servers that are down or do not vote yet,
              that forget votes in a crash, or whose clocks differ
  etcd        no compaction, a restore, members that are down or belong to
              another cluster
  Kubernetes  missing permissions, a wrong clock
  MongoDB     an arbiter, a lease that is too short for an election, a wrong clock

Like any first lock, doctor may create the lock directory, the table, or the
token sequence on PostgreSQL. It never begins the pause of failover=. The line
"failover" says whether a failover can give two holders, and under which
conditions that doctor cannot check. doctor never shows a password.

Two warnings do not change the exit code, because the setup may be sound: a proxy
before PostgreSQL, and Sentinel behind a plain address. --json has them as advice.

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
			d, err := checkBackend(ctx, *flag)
			if err != nil {
				return err
			}
			if asJSON {
				err = output.PrintJSON(d)
			} else {
				err = d.print(os.Stdout, output.StyleOf(os.Stdout))
			}
			if err == nil && d.Verdict != healthy {
				err = &exit.Error{Code: map[verdict]int{hasWarnings: exit.Busy, unusable: exit.Unavailable}[d.Verdict]}
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object: url, backend, verdict, facts, warnings, advice, error, class, cure (the fix)")
	cmd.Flags().Var(duration.Flag(&timeout, timeout), "timeout", "give up after `DURATION`")
	return cmd
}

// A verdict is the summary of a health check.
type verdict string

const (
	healthy     verdict = "healthy"
	hasWarnings verdict = "warnings"
	unusable    verdict = "unusable"
)

// A healthCheck is the result of distlock doctor.
type healthCheck struct {
	URL      string            `json:"url"` // without user, password and parameters
	Backend  string            `json:"backend"`
	Verdict  verdict           `json:"verdict"`
	Facts    map[string]string `json:"facts"`
	Warnings []string          `json:"warnings"`
	Advice   []string          `json:"advice,omitempty"` // warnings that do not change the verdict
	Error    string            `json:"error,omitempty"`
	Class    core.ErrorClass   `json:"class,omitempty"`
	Remedy   string            `json:"cure,omitempty"` // the fix
}

// checkBackend opens the backend and checks it. It returns an error only for an invalid command
// line; a problem of the backend is part of the result.
func checkBackend(ctx context.Context, flag string) (*healthCheck, error) {
	target, err := backend.URL(flag)
	if err != nil {
		return nil, err
	}
	d := &healthCheck{URL: lockurl.Redact(target), Verdict: healthy, Facts: map[string]string{}, Warnings: []string{}}
	if d.Backend, _, _ = strings.Cut(d.URL, ":"); slices.Contains(redis.Scheme().Names, d.Backend) {
		d.Backend = "redis" // also for unix: and valkey:
	}
	err = backend.With(ctx, flag, func(p distlock.Provider) error {
		if a, ok := distlock.ActivityOf(p); ok {
			d.Backend = a.Backend // The scheme does not distinguish RedLock from Redis.
		}
		report, err := distlock.Check(ctx, p)
		if err == nil {
			d.Facts = report.Facts
			d.Warnings = append(d.Warnings, report.Warnings...)
			d.Advice = report.Advice
		}
		return err
	})
	switch e, _ := errors.AsType[*distlock.Error](err); {
	case e != nil && e.Op == "open" && errors.Is(err, distlock.ErrInvalid):
		return nil, err
	case err != nil:
		why := distlock.Explain(output.WithoutOp(err))
		d.Verdict, d.Error, d.Class, d.Remedy = unusable, why.Err.Error(), why.Class, why.Fix
	case len(d.Warnings) > 0:
		d.Verdict = hasWarnings
	}
	return d, nil
}

// print writes the result as text.
func (h *healthCheck) print(w io.Writer, s output.Style) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "backend\t%s\n", h.Backend)
	fmt.Fprintf(t, "url\t%s\n", output.Printable(h.URL))
	for _, name := range slices.Sorted(maps.Keys(h.Facts)) {
		fmt.Fprintf(t, "%s\t%s\n", strings.ReplaceAll(name, "_", " "), output.Printable(h.Facts[name]))
	}
	if err := t.Flush(); err != nil {
		return err
	}
	for _, warning := range slices.Concat(h.Warnings, h.Advice) {
		fmt.Fprintf(w, "%s %s\n", s.Paint(output.Warning, "warning:"), output.PrintableLines(warning, "    "))
	}
	switch h.Verdict {
	case unusable:
		fmt.Fprintf(w, "%s %s\n", s.Paint(output.Bad, "unusable:"), output.PrintableLines(h.Error, "    "))
		if h.Remedy != "" {
			fmt.Fprintf(w, "%s %s\n", s.Paint(output.Bad, "fix:"), output.PrintableLines(h.Remedy, ""))
		}
	case hasWarnings:
		fmt.Fprintln(w, s.Paint(output.Warning, "not healthy: see the warnings"))
	case healthy:
		fmt.Fprintln(w, s.Paint(output.Good, "healthy"))
	}
	return nil
}

// Package admin has what the commands for operators do: break, doctor, gc, inspect, jobs and ls.
package admin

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

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/backend"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
	"github.com/distlock/distlock-go/redis"
)

// Doctor checks the backend of that flag, and prints the result. The error has the exit code.
func Doctor(ctx context.Context, flag string, asJSON bool) error {
	d, err := checkBackend(ctx, flag)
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
	// Opening advisory locks creates the token sequence. A database whose subscribers must be prepared first stays as
	// it is, so the first check creates nothing.
	unchanging := backend.WithoutCreate(target)
	err = d.run(ctx, unchanging)
	lacksSequence := err == nil && unchanging != target && d.Facts["tokens"] == "clock"
	if lacksSequence && d.Facts["publication"] == "" {
		err = d.run(ctx, target)
	}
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

// run opens the backend at a URL, and replaces the findings by those of its check.
func (h *healthCheck) run(ctx context.Context, target string) error {
	return backend.With(ctx, target, func(p distlock.Provider) error {
		if a, ok := distlock.ActivityOf(p); ok {
			h.Backend = a.Backend // The scheme does not distinguish RedLock from Redis.
		}
		report, err := distlock.Check(ctx, p)
		if err == nil {
			h.Facts = report.Facts
			h.Warnings = append([]string{}, report.Warnings...)
			h.Advice = report.Advice
		}
		return err
	})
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

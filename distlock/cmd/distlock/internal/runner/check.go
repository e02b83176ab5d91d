package runner

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// check is --check. valid says that no file of the directory has had an error.
func (c *Cron) check(valid bool) error {
	for _, path := range c.crontabs.paths() {
		for _, warning := range c.crontabs.files[path].Warnings {
			output.Warnf("%s: %w", path, warning)
		}
	}
	for _, warning := range pingWarnings(c.lines) {
		output.Warnf("%s", warning)
	}
	for _, line := range c.lines {
		retriesWithoutLimit := line.RetryDelay > 0 && line.Attempts == 0 && line.Schedule != nil && !line.Overlap
		if retriesWithoutLimit && line.Reports() {
			output.Warnf("%s: line %d: without --attempts, a failed command is repeated until its next due time, and is reported only in the last %v before that",
				line.File, line.Line, line.RetryDelay)
		}
	}
	if len(c.lines) == 0 {
		output.Warnf("%s: there are no jobs", c.Path)
	}
	if i := slices.IndexFunc(c.lines, func(job crontab.Job) bool { return !job.Named }); i >= 0 {
		output.Warnf(`%s: line %d: a job without a name becomes a new job when its line is edited; put "# distlock: NAME" above each`, c.lines[i].File, c.lines[i].Line)
	}
	if err := c.printJobs(); err != nil || valid {
		return err
	}
	return &exit.Error{Code: exit.Usage}
}

func (c *Cron) printJobs() error {
	type row struct {
		File     string      `json:"file"`
		Line     int         `json:"line"`
		Name     string      `json:"name"`
		Schedule string      `json:"schedule"`
		Next     []time.Time `json:"next"`
		User     string      `json:"user"`
		Command  string      `json:"command"`
	}
	rows := make([]row, len(c.lines))
	for i, job := range c.lines {
		rows[i] = row{File: job.File, Line: job.Line, Name: job.Name, Schedule: job.Expression, User: job.User, Command: job.Command, Next: []time.Time{}}
		if job.Schedule == nil {
			continue
		}
		for due := job.Schedule.Next(time.Now()); !due.IsZero() && len(rows[i].Next) < 3; due = job.Schedule.Next(due) {
			rows[i].Next = append(rows[i].Next, due)
		}
	}
	if c.AsJSON {
		return output.PrintJSON(rows)
	}
	t := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "LINE\tNAME\tSCHEDULE\tNEXT DUE\tUSER\tCOMMAND")
	for i, r := range rows {
		var times []string
		for _, due := range r.Next {
			times = append(times, due.Format("Mon 2006-01-02 15:04:05 MST"))
		}
		when := cmp.Or(strings.Join(times, ", "), "never")
		if c.lines[i].AtReboot() {
			when = "when the runner starts"
		}
		place := strconv.Itoa(r.Line)
		if c.source.isDir {
			place = filepath.Base(r.File) + ":" + place
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", place, r.Name, output.Printable(r.Schedule), when, cmp.Or(r.User, "-"), output.Printable(r.Command))
	}
	return t.Flush()
}

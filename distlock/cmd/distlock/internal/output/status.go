package output

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/distlock/distlock-go/distlock"
)

// WithEmptyLists returns a deep copy in which no list is null.
func WithEmptyLists(all []distlock.Status) []distlock.Status {
	list := append([]distlock.Status{}, all...)
	for i, s := range all {
		list[i].Holders = append([]distlock.Holder{}, s.Holders...)
		list[i].Waiters = append([]distlock.Waiter{}, s.Waiters...)
	}
	return list
}

// FormatList returns a table with a line for each object, or "" if there is none.
func FormatList(all []distlock.Status, now time.Time) string {
	if len(all) == 0 {
		return ""
	}
	var page strings.Builder
	t := tabwriter.NewWriter(&page, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "NAME\tKIND\tHOLDERS\tWAITERS\tHELD BY\tFOR")
	for _, s := range all {
		by, since, kind := "-", "-", cmp.Or(s.Kind, "-") // A backend that stores only keys may not know the kind.
		if len(s.Holders) > 0 {
			by = s.Holders[0].Owner.String()
			if from := s.Holders[0].Since; !from.IsZero() {
				since = age(from, now)
			}
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%d\t%s\t%s\n", QuoteName(s.Name), kind, HolderCount(s), len(s.Waiters), by, since+silenceNote(s, now))
	}
	_ = t.Flush() // A strings.Builder never fails.
	return page.String()
}

// silenceNote returns the end of the line of an object whose holders seem to be dead or paused, or "".
func silenceNote(s distlock.Status, now time.Time) string {
	silent := 0
	for _, h := range s.Holders {
		if !h.SilentSince.IsZero() {
			silent++
		}
	}
	switch {
	case silent == 0:
		return ""
	case len(s.Holders) == 1:
		return " (silent for " + age(s.Holders[0].SilentSince, now) + ")"
	}
	return fmt.Sprintf(" (%d silent)", silent)
}

// PrintDetails prints a line for each holder and waiter.
func PrintDetails(w io.Writer, all []distlock.Status, now time.Time) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, s := range all {
		fmt.Fprintf(t, "%s: %s held, %d waiting\n", NameAndKind(s.Name, s.Kind), HolderCount(s), len(s.Waiters))
		for _, h := range s.Holders {
			var details []string
			if h.Token != 0 {
				details = append(details, fmt.Sprintf("token %d", h.Token))
			}
			if !h.SilentSince.IsZero() {
				details = append(details, "silent for "+age(h.SilentSince, now)+": dead, paused or cut off, unless its ping_interval is that long")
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

// PrintGroup prints a line for each member of a partition group, and nothing if there is none.
func PrintGroup(w io.Writer, name string, members []distlock.GroupMember) error {
	if len(members) == 0 {
		return nil
	}
	active := 0
	for _, m := range members {
		if m.State == "active" {
			active++
		}
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "%s (group): %s\n", QuoteName(name), Plural(active, "active member", "active members"))
	for _, m := range members {
		fmt.Fprintf(t, "  %s\t%s\tabout %s\n", m.State, m.Owner, Plural(m.Partitions, "partition", "partitions"))
	}
	return t.Flush()
}

// NameAndKind returns "name (kind)", or only the name if the backend does not know the kind.
func NameAndKind(name string, kind distlock.Kind) string {
	if kind == "" {
		return QuoteName(name)
	}
	return fmt.Sprintf("%s (%s)", QuoteName(name), kind)
}

// HolderCount returns the number of holders, of a semaphore out of its limit.
func HolderCount(s distlock.Status) string {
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

// runColumns returns the slot, start, host, duration and attempt of a run, with tabs between them.
func runColumns(run distlock.JobRun, now time.Time) string {
	duration := "-"
	if !run.End.IsZero() {
		duration = age(run.Start, run.End)
	} else if run.Outcome == distlock.JobRunning {
		duration = age(run.Start, now)
	}
	return fmt.Sprintf("%s\t%s\t%s\t%s\t%d", localTime(run.Slot), localTime(run.Start), cmp.Or(Printable(run.Owner.Host), "-"), duration, run.Attempt)
}

// PrintJobs prints a line for each job, with times in the local zone.
func PrintJobs(w io.Writer, all []distlock.JobStatus, now time.Time) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "NAME\tSLOT\tSTARTED\tHOST\tDURATION\tATTEMPT\tLAST SUCCESS\tSCHEDULE\tRESULT")
	for _, s := range all {
		columns := localTime(s.Done) + "\t-\t-\t-\t-"
		if s.LastRun != nil {
			columns = runColumns(*s.LastRun, now)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", QuoteName(s.Name), columns, localTime(s.LastSuccess), cmp.Or(Printable(s.Schedule), "-"), jobResult(s))
	}
	return t.Flush()
}

// PrintLastRun prints the last run of the job of that name, for distlock inspect. It prints nothing
// if the lock is not a job's, or if its value cannot be read.
func PrintLastRun(ctx context.Context, w io.Writer, locks distlock.LockProvider, name string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	s, err := distlock.NewJob(locks, name, nil, nil).Status(ctx)
	switch run := s.LastRun; {
	case err != nil || s.State == distlock.JobNeverRun:
	case run == nil && s.Done.IsZero():
		fmt.Fprintf(w, "no run yet: %s\n", jobResult(s))
	case s.State == distlock.JobSkipped:
		fmt.Fprintf(w, "due times up to %s: %s\n", localTime(s.Done), jobResult(s))
	case run == nil:
		fmt.Fprintf(w, "last run: for %s: %s\n", localTime(s.Done), jobResult(s))
	default:
		fmt.Fprintf(w, "last run: for %s, attempt %d, started at %s by %s: %s\n",
			localTime(run.Slot), run.Attempt, localTime(run.Start), run.Owner, jobResult(s))
	}
}

// HowToRetire belongs to a message about a job that is overdue, or will be.
const HowToRetire = "if a job was removed or renamed, distlock jobs --retire NAME retires it"

// PrintOutputs prints what is kept of the output of each job's last run.
func PrintOutputs(w io.Writer, all []distlock.JobStatus) {
	for _, s := range all {
		if text := strings.TrimSpace(strings.ReplaceAll(s.Output, "\t", " ")); text != "" {
			fmt.Fprintf(w, "\nthe last output of %s:\n  %s\n", QuoteName(s.Name), PrintableLines(text, "  "))
		}
	}
}

// jobResult is stateAndProblem, and says if the job is paused or retired.
func jobResult(s distlock.JobStatus) string {
	if s.Retired {
		return string(s.State) + ", retired"
	}
	if s.PausedUntil.IsZero() {
		return stateAndProblem(s)
	}
	return stateAndProblem(s) + ", paused until " + localTime(s.PausedUntil)
}

// stateAndProblem returns the state of a job, and what is wrong with the job.
func stateAndProblem(s distlock.JobStatus) string {
	problem := Printable(s.Problem())
	switch {
	case problem == "":
		return string(s.State)
	case s.State == distlock.JobRunning && !(distlock.JobStatus{State: s.State, LastRun: s.LastRun, Failures: s.Failures}).Healthy():
		// The failures are a problem, whose text names the state.
	case s.State == distlock.JobSucceeded, s.State == distlock.JobRunning, s.State == distlock.JobScheduled, s.State == distlock.JobSkipped:
		return string(s.State) + ", " + problem
	}
	return problem
}

func localTime(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format(time.DateTime)
}

// PrintHistory prints a line for each attempt of a job.
func PrintHistory(w io.Writer, runs []distlock.JobRun, now time.Time) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "SLOT\tSTARTED\tHOST\tDURATION\tATTEMPT\tOUTCOME\tCAUSE")
	for _, run := range runs {
		fmt.Fprintf(t, "%s\t%s\t%s\n", runColumns(run, now), Printable(string(run.Outcome)), cmp.Or(Printable(run.Error), "-"))
		if run.Missed > 0 {
			fmt.Fprintf(t, "-\t-\t-\t-\t-\tmissed\t%s that no host has begun\n", Plural(run.Missed, "slot", "slots"))
		}
	}
	return t.Flush()
}

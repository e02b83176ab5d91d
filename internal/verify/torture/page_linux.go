package torture

import (
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/internal/bench/report"
)

// pageSection names the generated part of docs/guarantees.md.
const pageSection = "faults"

// WriteRow replaces the row of this run in the table of a page, and the list of its failed checks below
// the table. The rows of other runs stay, with their commits and machines, so the page is the only record.
// runErr is the error of [Torture]. Several processes may write their rows at once.
func (r Report) WriteRow(path string, run report.Run, runErr error) error {
	page, err := os.Open(path)
	if err != nil {
		return err
	}
	defer page.Close() // That ends the lock.
	if err := syscall.Flock(int(page.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	text, err := io.ReadAll(page)
	if err != nil {
		return err
	}
	_, old, _ := strings.Cut(string(text), "<!-- generated: "+pageSection+" -->")
	old, _, _ = strings.Cut(old, "<!-- end -->")

	name := r.rowName()
	var rows, failures []string
	machines := make(map[string]string) // by their labels
	for line := range strings.Lines(old) {
		switch {
		case strings.HasPrefix(line, "| `") && !strings.HasPrefix(line, "| "+name+" |"):
			rows = append(rows, line)
		case strings.HasPrefix(line, "* `") && !strings.HasPrefix(line, "* "+name+":"):
			failures = append(failures, line)
		case strings.HasPrefix(line, "Machine "):
			label, machine, _ := strings.Cut(strings.TrimPrefix(line, "Machine "), ": ")
			machines[label] = strings.TrimSuffix(machine, ".\n")
		}
	}
	maps.DeleteFunc(machines, func(label, _ string) bool { return !strings.Contains(strings.Join(rows, ""), ", "+label+" |") })

	failed := r.failedChecks(runErr)
	for check, n := range failed {
		failures = append(failures, fmt.Sprintf("* %s: %s: %s\n", name, check, count(n)))
	}
	head, row := r.row(name, run.Commit+", "+run.Date+", "+addMachine(machines, run.Machine), failed)
	rows = append(rows, row)
	slices.Sort(rows)
	slices.Sort(failures)

	lines := slices.Concat([]string{head}, rows, []string{"\n"})
	for _, label := range slices.Sorted(maps.Keys(machines)) {
		lines = append(lines, fmt.Sprintf("Machine %s: %s.\n", label, machines[label]))
	}
	if len(failures) > 0 {
		lines = append(lines, "\nThese checks failed:\n\n")
	}
	return report.UpdatePage(path, map[string]string{pageSection: strings.Join(append(lines, failures...), "")})
}

// rowName returns the first cell of the run's row.
func (r Report) rowName() string {
	if r.Kills == 0 && r.Stops > 0 {
		return "`" + r.Backend + "`, pauses only"
	}
	return "`" + r.Backend + "`"
}

// failedChecks returns how often each check has failed, in all rounds.
func (r Report) failedChecks(runErr error) map[string]int {
	failed := make(map[string]int)
	for _, f := range r.Verdict() {
		failed[f.Check] += f.Count
	}
	if runErr != nil {
		failed["runs that ended with an error"] = 1
	}
	return failed
}

// row returns the head of the table, and the row of this run.
func (r Report) row(name, measured string, failed map[string]int) (head, row string) {
	table := make(report.Table, 2)
	column := func(title, value string) {
		table[0] = append(table[0], title)
		table[1] = append(table[1], value)
	}
	column("backend", name)
	column("seconds (timed)", fmt.Sprintf("%s (%s)", count(int(r.Duration/time.Second)), count(int(r.Timing.Duration/time.Second))))
	column("holds", count(int(r.Holds)))
	column("kills (of a holder)", fmt.Sprintf("%s (%s)", count(r.Kills), count(r.KillsInside)))
	column("pauses", count(r.Stops))
	column("faults", count(r.CutOffs+sumWhere(r.Faults, func(faultKind) bool { return true })))
	column("recoveries (timed)", fmt.Sprintf("%d (%d)", r.Rounds, r.Timing.Recoveries))
	column("two holders", count(r.overlaps()))
	column("undecided", count(r.Undecided))
	column("tokens back", count(int(r.TokenRegressions)))
	column("failures", count(sumWhere(failed, func(string) bool { return true })))
	column("commit, date, machine", measured) // release.CheckEvidence reads the last two columns.
	lines := slices.Collect(strings.Lines(table.String()))
	return lines[0] + lines[1], lines[2]
}

// addMachine returns the label of a machine. A new machine gets the first free letter.
func addMachine(machines map[string]string, machine string) string {
	for label, known := range machines {
		if known == machine {
			return label
		}
	}
	letter := 'A'
	for machines[string(letter)] != "" {
		letter++
	}
	machines[string(letter)] = machine
	return string(letter)
}

// count formats a number, also 0.
func count(n int) string {
	if n == 0 {
		return "0"
	}
	return report.Count(n)
}

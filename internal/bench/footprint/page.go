//go:build linux

package footprint

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/bench/report"
)

// Update writes the table into docs/scale.md of the repository at root.
func Update(root string, run report.Run, size Size, results []Result) error {
	return report.UpdatePage(filepath.Join(root, "docs/scale.md"), map[string]string{"footprint": Format(run, size, results)})
}

// Format returns the table, and a paragraph that says how long, where and on which servers it was measured.
func Format(run report.Run, size Size, results []Result) string {
	var table report.Table
	row := func(label string, cell func(Result) string) {
		cells := []string{label}
		for _, r := range results {
			cells = append(cells, cell(r))
		}
		table.Add(cells...)
	}
	// counters adds the rows that grow with time or with the number of holds.
	counters := func(unit string, total func(Result) Counts, scale func(Result, int64) float64) {
		row("logins "+unit, func(r Result) string { return number(scale(r, total(r).Logins)) })
		row("lines of log "+unit, func(r Result) string { return number(scale(r, total(r).LogLines)) })
		row("commits or commands "+unit, func(r Result) string { return number(scale(r, total(r).Commits)) })
		row("bytes written "+unit, func(r Result) string { return byteSize(scale(r, total(r).Bytes)) })
		row("new entries of `pg_stat_statements`, in all", func(r Result) string {
			if !r.Server.HasStatements {
				return report.None
			}
			return count(int(total(r).Statements))
		})
	}
	counted := size.Period * time.Duration(size.Periods)
	perDay := func(_ Result, n int64) float64 { return float64(n) * float64(24*time.Hour) / float64(counted) }
	perHold := func(r Result, n int64) float64 { return float64(n) / float64(r.Orders.Holds) }

	row("", func(r Result) string { return r.Title })
	row("**Idle service:** connections, mean", func(r Result) string { return number(r.Service.Connections) })
	row("connections between the runs", func(r Result) string { return count(r.Service.Between) })
	counters("a day", func(r Result) Counts { return r.Service.Total }, perDay)
	row("**Orders:** connections, mean", func(r Result) string { return number(r.Orders.Connections) })
	row(fmt.Sprintf("connections %.0f s after the burst", size.Rest.Seconds()), func(r Result) string { return count(r.Orders.After) })
	counters("a hold", func(r Result) Counts { return r.Orders.Total }, perHold)

	return table.String() + "\n" +
		fmt.Sprintf("The idle service was counted for %.0f s, with a period of %.0f s. The burst had %s holds.\n",
			counted.Seconds(), size.Period.Seconds(), count(Callers*size.Holds)) +
		report.Where([]report.Run{run}) +
		"Server versions: " + versions(results) + ".\n"
}

// versions names each kind of server once.
func versions(results []Result) string {
	var all []string
	for _, r := range results {
		if text := r.Server.Product + " " + r.Server.Version; !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	return strings.Join(all, ", ")
}

// Package report writes a dash for zero. Here zero is a result, and a dash stands for a counter that a server lacks.
func orZero(text string) string {
	if text == report.None {
		return "0"
	}
	return text
}

func number(v float64) string   { return orZero(report.Number(v, 2)) }
func count(n int) string        { return orZero(report.Count(n)) }
func byteSize(v float64) string { return orZero(report.Bytes(v)) }

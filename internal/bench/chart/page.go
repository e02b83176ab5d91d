//go:build linux

// Package chart writes the results of package compare into docs/benchmarks.md and docs/benchmarks.svg, and the headline into README.md.
package chart

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/internal/bench/compare"
	"github.com/distlock/distlock-go/internal/bench/report"
)

// A panel is the result of one backend.
type panel struct {
	compare.Backend
	compare.Result
}

// Update stores the result of one backend in the repository at root, and writes the page and the chart
// from all stored results.
func Update(root, backend string, result compare.Result) error {
	path := filepath.Join(root, "internal/bench/chart/results.json")
	if err := report.Store(path, backend, result); err != nil {
		return err
	}
	results, err := report.Load[compare.Result](path)
	if err != nil {
		return err
	}
	var panels []panel
	for _, b := range compare.Backends() {
		if r, ok := results[b.Name]; ok {
			panels = append(panels, panel{b, r})
		}
	}
	if err := report.UpdatePage(filepath.Join(root, "docs/benchmarks.md"), sections(panels)); err != nil {
		return err
	}
	if err := report.UpdatePage(filepath.Join(root, "README.md"), map[string]string{"headline": headline(panels)}); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(root, "docs/benchmarks.svg"), []byte(draw(panels)), 0o644)
}

const (
	ahead  = "ahead"
	level  = "level"
	behind = "behind"
)

// verdict judges a ratio as it is printed. A difference of up to 5 % is within the noise of a run.
func verdict(ratio float64) string {
	switch percent := math.Round(100 * ratio); {
	case percent < 95:
		return ahead
	case percent > 105:
		return behind
	}
	return level
}

func title(work string) string {
	for _, w := range compare.Works() {
		if w.Name == work {
			return w.Title
		}
	}
	return work
}

// sections returns the generated parts of the page. The leading kinds of work have a table each, in a section
// with their name, and all others share one table.
func sections(panels []panel) map[string]string {
	all := map[string]string{"summary": summary(panels), "run": run(panels)}
	leading := []string{"network-providers", "network-hot", "network-new", "fleet"}
	others := report.Table{{"work"}}
	for _, p := range panels {
		others[0] = append(others[0], p.Title)
	}
	for _, w := range compare.Works() {
		if slices.Contains(leading, w.Name) {
			all[w.Name] = table(panels, w.Name).String()
			continue
		}
		cells := []string{w.Title}
		for _, p := range panels {
			row := p.row(w.Name)
			cell := report.Duration(row.Time(compare.Ours))
			if _, ratio := row.BestPeer(); ratio > 0 {
				cell += " (" + formatRatio(ratio) + ")"
			}
			cells = append(cells, cell)
		}
		others.Add(cells...)
	}
	all["others"] = others.String()
	return all
}

// table has a line for each backend on which the work was measured.
func table(panels []panel, work string) *report.Table {
	hasLimit := slices.ContainsFunc(panels, func(p panel) bool { return p.row(work).OverLimit() > 0 })
	t := &report.Table{}
	add := func(backend, ours, limit, library, theirs, ratio string) {
		if hasLimit {
			t.Add(backend, ours, limit, library, theirs, ratio)
		} else {
			t.Add(backend, ours, library, theirs, ratio)
		}
	}
	add("backend", compare.Ours, "limit", "fastest other library", "its time", "ratio")
	for _, p := range panels {
		row := p.row(work)
		if row.Time(compare.Ours) == 0 {
			continue
		}
		library, ratioText := report.None, report.None
		best, ratio := row.BestPeer()
		if ratio > 0 {
			library, ratioText = "`"+best.Library+"`", formatRatio(ratio)
		}
		add(p.label(row), report.Duration(row.Time(compare.Ours)), report.Duration(row.Time(compare.Limit)), library, report.Duration(best.Time), ratioText)
	}
	return t
}

// headline returns the README's table: the first table of the page, for the backends that have another library.
func headline(panels []panel) string {
	t := report.Table{{"backend", compare.Ours, "fastest other library", "its time"}}
	for _, p := range panels {
		row := p.row("network-providers")
		if best, ratio := row.BestPeer(); ratio > 0 {
			t.Add(p.label(row), report.Duration(row.Time(compare.Ours)), "`"+best.Library+"`", report.Duration(best.Time))
		}
	}
	return t.String()
}

// formatRatio makes a ratio bold if distlock is behind.
func formatRatio(ratio float64) string {
	if verdict(ratio) == behind {
		return fmt.Sprintf("**%.2f**", ratio)
	}
	return fmt.Sprintf("%.2f", ratio)
}

// summary counts the verdicts.
func summary(panels []panel) string {
	count := make(map[string]int)
	for _, p := range panels {
		for _, row := range p.Rows {
			if _, ratio := row.BestPeer(); ratio > 0 {
				count[verdict(ratio)]++
			}
		}
	}
	return fmt.Sprintf("Compared with the fastest other library, distlock is faster in %d measurements, within 5 %% in %d, and slower in %d.\n",
		count[ahead], count[level], count[behind])
}

// run says where the backends were measured, and on which servers.
func run(panels []panel) string {
	var runs []report.Run
	var servers strings.Builder
	for _, p := range panels {
		runs = append(runs, p.Run)
		if p.Server != "" {
			fmt.Fprintf(&servers, "* **%s.** %s, version %s.\n", p.Title, p.Bench.Servers, p.Server)
		}
	}
	return report.Where(runs) + "\n" + servers.String()
}

// row returns the figures of one kind of work. The row is empty if the work was not measured.
func (p panel) row(work string) compare.Row {
	for _, row := range p.Rows {
		if row.Work == work {
			return row
		}
	}
	return compare.Row{}
}

// label returns the title of the backend for the line of a row, with a warning if the row's medians are not steady.
func (p panel) label(row compare.Row) string {
	if row.Unsteady {
		return p.Title + " (not steady)"
	}
	return p.Title
}

// peers returns the names of the other libraries that were measured.
func (p panel) peers() (names []string) {
	for _, row := range p.Rows {
		for _, f := range row.Figures {
			if f.IsPeer() && !slices.Contains(names, f.Library) {
				names = append(names, f.Library)
			}
		}
	}
	return names
}

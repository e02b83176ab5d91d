package scale

import (
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/distlock/distlock-go/internal/bench/report"
)

// Update stores the result of one backend in the repository at root, and writes the tables of the page from
// all stored results.
func Update(root, backend string, result Result) error {
	path := filepath.Join(root, "internal/bench/scale/reports/current.json")
	if err := report.Store(path, backend, result); err != nil {
		return err
	}
	results, err := report.Load[Result](path)
	if err != nil {
		return err
	}
	sections := make(map[string]string)
	var runs []report.Run
	var versions []string
	for _, b := range Backends() {
		if r, ok := results[b.Name]; ok {
			runs = append(runs, r.Run)
			if r.Server != "" {
				versions = append(versions, b.Title+" "+r.Server)
			}
		}
	}
	sections["run"] = report.Where(runs) + "Server versions: " + strings.Join(versions, ", ") + ".\n"
	for name, t := range tables(results) {
		sections[name] = t.String()
	}
	return report.UpdatePage(filepath.Join(root, "docs/scale.md"), sections)
}

// Format returns the rows of one backend, as the page has them.
func Format(backend string, result Result) string {
	all := tables(map[string]Result{backend: result})
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if t := all[name]; len(*t) > 1 {
			b.WriteString(name + ":\n" + t.String() + "\n")
		}
	}
	return b.String()
}

// tables returns each table by the name of its section.
func tables(results map[string]Result) map[string]*report.Table {
	t := map[string]*report.Table{
		"processes":  {{"backend", "processes", "connections, idle", "connections, busy", "server memory", "server CPU"}},
		"holds":      {{"backend", "holds", "heap", "server CPU", "waiters", "heap", "server CPU"}},
		"throughput": {{"backend", "many processes", "server CPU", "one process", "server CPU"}},
		"crowds":     {{"backend", "processes", "holds per second", "lost holds"}},
	}
	for _, b := range Backends() {
		r := results[b.Name]
		if h := r.Holders; h != nil && h.Connections > 0 {
			busy := report.None
			if l := r.Spread; l != nil {
				busy = report.Number(float64(l.Connections.Max())/float64(l.Processes), 2)
			}
			t["processes"].Add(b.Title, report.Count(h.Processes), report.Number(h.Connections, 2), busy, report.Bytes(h.ServerMemory), report.Duration(h.ServerCPU))
		}
		if r.Holds != nil || r.Waiters != nil {
			t["holds"].Add(slices.Concat([]string{b.Title}, r.Holds.cells(), r.Waiters.cells())...)
		}
		if r.Spread != nil || r.Batched != nil {
			t["throughput"].Add(slices.Concat([]string{b.Title}, r.Spread.cells(), r.Batched.cells())...)
		}
		if len(r.Crowds) > 0 {
			t["crowds"].Add(slices.Concat([]string{b.Title}, crowdCells(r.Crowds))...)
		}
	}
	return t
}

func (c *Cost) cells() []string {
	if c == nil {
		return []string{report.None, report.None, report.None}
	}
	count := report.Count(c.Count)
	if c.Lost > 0 {
		count += ", **" + report.Count(c.Lost) + " lost**"
	}
	return []string{count, report.Bytes(c.Heap), report.Duration(c.ServerCPU)}
}

func (l *Load) cells() []string {
	if l == nil {
		return []string{report.None, report.None}
	}
	return []string{report.Number(float64(l.Pairs)/l.Elapsed.Seconds(), 3) + "/s", report.Duration(l.cpuPerPair())}
}

// crowdCells returns cells that have one figure for each crowd.
func crowdCells(crowds []Crowd) []string {
	var processes, rates, lost []string
	for _, c := range crowds {
		processes = append(processes, report.Count(c.Processes))
		rates = append(rates, report.Number(float64(c.Holds)/c.Elapsed.Seconds(), 2))
		lost = append(lost, strconv.Itoa(c.Lost))
	}
	return []string{strings.Join(processes, ", "), strings.Join(rates, ", "), strings.Join(lost, ", ")}
}

//go:build linux

package chart

import (
	"encoding/xml"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/bench/compare"
)

// row has the times, in microseconds, of distlock and of up to two other libraries.
func row(work string, times ...int) compare.Row {
	r := compare.Row{Work: work}
	for i, t := range times {
		r.Figures = append(r.Figures, compare.Figure{Library: []string{compare.Ours, "a", "<b>"}[i], Time: time.Duration(t) * time.Microsecond})
	}
	return r
}

// read returns the text of a file.
func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	return string(text)
}

// copyPages returns a directory with a copy of the pages that Update writes.
func copyPages(t *testing.T) (root string) {
	t.Helper()
	root = t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(root, "docs"), 0o700))
	for _, page := range []string{"README.md", "docs/benchmarks.md"} {
		require.NoError(t, os.WriteFile(filepath.Join(root, page), []byte(read(t, "../../..", page)), 0o600))
	}
	return root
}

// The README has the times of the page's first table, and both say if a time is not steady, as does the chart.
func TestTheREADMERepeatsTheHeadline(t *testing.T) {
	root := copyPages(t)
	unsteady := row("network-providers", 8000, 7000)
	unsteady.Unsteady = true
	require.NoError(t, Update(root, "redis", compare.Result{Rows: []compare.Row{row("network-providers", 4000, 6000, 5000)}}))
	require.NoError(t, Update(root, "table", compare.Result{Rows: []compare.Row{unsteady}}))

	assert.Contains(t, read(t, root, "README.md"), "| Redis | 4 ms | `<b>` | 5 ms |\n| SQL table (not steady) | 8 ms | `a` | 7 ms |\n")
	assert.Contains(t, read(t, root, "docs/benchmarks.md"), "| SQL table (not steady) | 8 ms | `a` | 7 ms |")
	assert.Equal(t, 1, strings.Count(read(t, root, "docs/benchmarks.svg"), "(not steady)"))
}

func TestUpdate(t *testing.T) {
	root := copyPages(t)
	redis := []compare.Row{row("lone", 150, 200, 100), row("fleet", 50, 100, 200), row("hot", 105, 100, 200)}
	require.NoError(t, Update(root, "redis", compare.Result{Commit: "0123abcd", Rows: redis}))
	require.NoError(t, Update(root, "kubernetes", compare.Result{Rows: []compare.Row{row("lone", 1000), row("hot", 2500)}}))
	busy := row("network-hot", 5500)
	busy.Figures = append(busy.Figures, compare.Figure{Library: compare.Limit, Time: 5 * time.Millisecond})
	require.NoError(t, Update(root, "mongodb", compare.Result{Rows: []compare.Row{busy, row("lone", 1100)}}))

	page := read(t, root, "docs/benchmarks.md")
	assert.Contains(t, page, "Measured at commit 0123abcd on ")
	assert.Contains(t, page, "faster in 1 measurements, within 5 % in 1, and slower in 1.\n")
	assert.Contains(t, page, "| MongoDB | 5.5 ms | 5 ms | – | – | – |\n")
	assert.Contains(t, page, "| Redis | 50 µs | `a` | 100 µs | 0.50 |\n")
	assert.Contains(t, page, "| work | Redis | Kubernetes | MongoDB |\n")
	assert.Contains(t, page, "| one goroutine | 150 µs (**1.50**) | 1 ms | 1.1 ms |\n")
	assert.Contains(t, page, "one name | 105 µs (1.05) | 2.5 ms | – |\n")

	var svg struct {
		Bars []struct {
			Class string `xml:"class,attr"`
		} `xml:"rect"`
		Texts []string `xml:"text"`
	}
	require.NoError(t, xml.Unmarshal([]byte(read(t, root, "docs/benchmarks.svg")), &svg))
	var classes []string
	for _, bar := range svg.Bars {
		classes = append(classes, bar.Class)
	}
	assert.Equal(t, []string{"axis", behind, ahead, level}, classes)
	assert.Subset(t, svg.Texts, []string{"against a, <b>", "1.50", "150 µs", "no comparable library", "2.5 ms", "network: 8 goroutines, one name (1.10 × limit)"})
}

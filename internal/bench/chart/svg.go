//go:build linux

package chart

import (
	"fmt"
	"html"
	"math"
	"strings"

	"github.com/distlock/distlock-go/internal/bench/compare"
	"github.com/distlock/distlock-go/internal/bench/report"
)

// The layout, in pixels: two columns of panels. A bar grows from the axis, by doubling for each factor of two.
const (
	columnWidth = 560
	axis        = 480
	doubling    = 22
	longestBar  = 3 * doubling
	headHeight  = 42
	rowHeight   = 19
	gap         = 18
)

// style follows the reader's choice of light or dark.
const style = `
  text { font: 12px -apple-system, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
  .title { font-weight: 600; font-size: 13px }
  .note { fill: #59636e }
  .axis, .level { fill: #8c959f }
  .ahead { fill: #0969da }
  .behind { fill: #bc4c00 }
  @media (prefers-color-scheme: dark) {
    text { fill: #f0f6fc }
    .note { fill: #9198a1 }
    .ahead { fill: #4493f8 }
    .behind { fill: #db6d28 }
  }
`

type canvas struct{ strings.Builder }

func (c *canvas) text(class string, x, y int, anchor, s string) {
	fmt.Fprintf(c, "<text class=%q x=\"%d\" y=\"%d\" text-anchor=%q>%s</text>\n", class, x, y, anchor, html.EscapeString(s))
}

func (c *canvas) rect(class string, x, y, width, height int) {
	fmt.Fprintf(c, "<rect class=%q x=\"%d\" y=\"%d\" width=\"%d\" height=\"%d\"/>\n", class, x, y, width, height)
}

// draw returns the chart as SVG.
func draw(panels []panel) string {
	var c canvas
	c.text("note", 8, 16, "start", "distlock's time, and its ratio to the fastest other library's. A bar to the left: distlock is faster. A bar to the right: distlock is slower.")
	c.text("note", 8, 32, "start", "Network: 2 ms for a round trip, and 2 ms for a hold; the limit is a hold and the fewest round trips. benchmarks.md describes the other rows.")
	y, height := 46, 0
	for i, p := range panels {
		if i%2 == 0 {
			y, height = y+height, 0
		}
		height = max(height, headHeight+rowHeight*len(p.Rows)+gap)
		c.panel(p, i%2*columnWidth, y)
	}
	const svg = `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%[2]d" viewBox="0 0 %[1]d %[2]d" role="img" aria-label="distlock beside other libraries">`
	return fmt.Sprintf(svg+"\n<style>%[3]s</style>\n%[4]s</svg>\n", 2*columnWidth, y+height, style, c.String())
}

func (c *canvas) panel(p panel, x, y int) {
	note := "no comparable library"
	if peers := p.peers(); len(peers) > 0 {
		note = "against " + strings.Join(peers, ", ")
		c.rect("axis", x+axis, y+headHeight-2, 1, rowHeight*len(p.Rows))
	}
	c.text("title", x+8, y+16, "start", p.Title)
	c.text("note", x+8, y+33, "start", note)
	for i, row := range p.Rows {
		top := y + headHeight + i*rowHeight
		work := title(row.Work)
		if row.Unsteady {
			work += " (not steady)"
		} else if ratio := row.OverLimit(); ratio > 0 {
			work += fmt.Sprintf(" (%.2f × limit)", ratio)
		}
		c.text("work", x+8, top+12, "start", work)
		c.text("time", x+axis-longestBar-6, top+12, "end", report.Duration(row.Time(compare.Ours)))
		_, ratio := row.BestPeer()
		if ratio == 0 {
			continue
		}
		length, label := min(longestBar, int(math.Round(doubling*math.Abs(math.Log2(ratio))))), fmt.Sprintf("%.2f", ratio)
		if ratio < 1 {
			c.rect(verdict(ratio), x+axis-length, top+1, length, 13)
			c.text("ratio", x+axis+6, top+12, "start", label)
		} else {
			c.rect(verdict(ratio), x+axis+1, top+1, length, 13)
			c.text("ratio", x+axis-5, top+12, "end", label)
		}
	}
}

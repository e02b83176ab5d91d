//go:build linux

package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/report"
)

// A Result has the rows of one backend.
type Result struct {
	report.Run
	Rows []Row
}

// Run starts the servers of a backend, measures each kind of work, and prints a line for each. After an
// error it goes on with the next kind of work, and returns the rows that it has.
func (m Method) Run(ctx context.Context, b Backend, works []Work, out io.Writer) (Result, error) {
	result := Result{Run: report.NewRun()}
	d, err := b.Start(ctx, backends.Config{Members: b.Bench.Members})
	if err != nil {
		return result, err
	}
	if b.evicts {
		admin := newGoRedis(d.Addrs[0])
		err = errors.Join(admin.ConfigSet(ctx, "maxmemory", "1gb").Err(), admin.ConfigSet(ctx, "maxmemory-policy", "volatile-lru").Err(), admin.Close())
		if err != nil {
			return result, errors.Join(err, d.Close())
		}
	}
	result.Server = d.Version(ctx)
	var errs []error
	var lone time.Duration
	for _, w := range works {
		if w.RoundTrip > 0 && len(d.Addrs) == 0 {
			continue
		}
		w.settle = b.settle
		row, err := m.Measure(ctx, d, w, b.Libraries)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s/%s: %w", b.Name, w.Name, err))
			continue
		}
		if w.Name == Lone {
			lone = row.Time(Ours)
		}
		result.Rows = append(result.Rows, row)
		fmt.Fprintf(out, "%-30s%s\n", b.Name+"/"+w.Name, row.summary(lone))
		for _, f := range row.Figures {
			if f.ClientCPU > 0 && f.Library != Limit {
				fmt.Fprintf(out, "    %-21s CPU per pair: client %.1f µs, servers %.1f µs; %.0f allocations\n",
					f.Library, f.ClientCPU.Seconds()*1e6, f.ServerCPU.Seconds()*1e6, f.Allocations)
			}
		}
	}
	return result, errors.Join(append(errs, d.Close())...)
}

// summary returns the row as one line. lone is distlock's time without concurrency, if it is known.
func (r Row) summary(lone time.Duration) string {
	var parts []string
	if best, ratio := r.BestPeer(); ratio > 0 {
		parts = append(parts, fmt.Sprintf("ratio %.2f to %s", ratio, best.Library))
	}
	if r.Unsteady {
		parts = append(parts, "NOT STEADY")
	}
	if ratio := r.OverLimit(); ratio > 0 {
		parts = append(parts, fmt.Sprintf("%.2f times the limit", ratio))
	}
	for _, f := range r.Figures {
		parts = append(parts, fmt.Sprintf("%s %.1f µs", f.Library, f.Time.Seconds()*1e6))
	}
	if lone > 0 && r.Work != Lone {
		parts = append(parts, fmt.Sprintf("%.2f lone pairs", float64(r.Time(Ours))/float64(lone)))
	}
	return strings.Join(parts, " | ")
}

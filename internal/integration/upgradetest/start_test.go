//go:build unix

package upgradetest

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// BenchmarkToolStart divides the time of "distlock run x -- true" by that of the last release that had
// none of the large drivers. The two take turns, and the result is a ratio of medians.
func BenchmarkToolStart(b *testing.B) {
	tools := []string{buildReleased(b, releasedValues, toolFolder), filepath.Join(b.TempDir(), "distlock")}
	run(b, ".", "go", "build", "-trimpath", "-ldflags=-s -w", "-o", tools[1], "github.com/distlock/distlock-go/distlock/"+toolFolder)
	url := "file://" + b.TempDir()
	var elapsed, cpu [2][]time.Duration
	for b.Loop() {
		for i, tool := range tools {
			cmd, start := exec.CommandContext(b.Context(), tool, "--backend", url, "run", "x", "--", "true"), time.Now()
			require.NoError(b, cmd.Run())
			elapsed[i] = append(elapsed[i], time.Since(start))
			cpu[i] = append(cpu[i], cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
		}
	}
	median := func(all []time.Duration) float64 {
		return slices.Sorted(slices.Values(all))[len(all)/2].Seconds() * 1000
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(elapsed[1]), "ms")
	b.ReportMetric(median(elapsed[1])/median(elapsed[0]), "time-ratio")
	b.ReportMetric(median(cpu[1])/median(cpu[0]), "cpu-ratio")
}

//go:build unix

package upgradetest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/tools/release"
)

// BenchmarkCrowds compares crowds of released processes, of today's and of both, on real servers. The processes share
// 20 permits for 30 s, beside four holders that are 20 ms away. Runs vary, so repeat the whole benchmark:
//
//	go test -tags alldrivers -run '^$' -bench Crowds -benchtime 1x -timeout 1h ./internal/integration/upgradetest
func BenchmarkCrowds(b *testing.B) {
	programs := buildBoth(b, release.FirstWithCrowds, "worker", "alldrivers")
	mixes := map[string][]version{"old": {before}, "new": {now}, "mixed": {before, now}}
	for _, backend := range backends.All() {
		if backend.Bench == nil || !backend.Bench.Crowds || !hasBackend(b, release.FirstWithCrowds, backend) {
			continue
		}
		for _, processes := range []int{30, 100} {
			for _, mix := range []string{"old", "new", "mixed"} {
				b.Run(fmt.Sprint(backend.Name, "/", processes, "/", mix), func(b *testing.B) {
					servers := backend.New(b, backends.Config{Members: backend.Bench.Members, Durable: true, Connections: 1000})
					steps := runCrowd(b, servers, programs, slices.Repeat(mixes[mix], processes)[:processes])
					b.ReportMetric(0, "ns/op")
					b.ReportMetric(steps["enter"], "holds")
					b.ReportMetric(steps["lost"], "lost")
					b.ReportMetric(steps["unreleased"], "failed-releases")
				})
			}
		}
	}
}

// runCrowd runs one process for each member, and returns how often each step has occurred. The distant holders
// have the versions of the first members.
func runCrowd(b *testing.B, servers *backends.Deployment, programs map[version]string, members []version) map[string]float64 {
	b.Helper()
	distant, err := servers.Distant(20 * time.Millisecond)
	require.NoError(b, err)
	g := newWorkerGroup(b, programs, distant.URL)
	for _, v := range members[:4] {
		g.awaitStep(g.start(v, "keep"), "enter")
	}
	g.url = servers.URL
	var crowd []*process
	for _, v := range members {
		p := g.start(v, "crowd")
		g.awaitStep(p, "ready")
		crowd = append(crowd, p)
	}
	counts := map[string]float64{"enter": -4} // without the distant holders
	for _, p := range crowd {
		require.NoError(b, p.orders.Close())
	}
	time.Sleep(30 * time.Second)
	for _, s := range g.steps() {
		counts[s.what]++
	}
	require.Zero(b, counts["refused"], "acquires have failed")
	return counts
}

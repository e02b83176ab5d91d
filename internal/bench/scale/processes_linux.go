package scale

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distlock/distlock-go/internal/backends"
)

// Holders is what a process costs the busiest server while it holds one lock and does nothing else.
type Holders struct {
	Processes    int
	Connections  float64
	ServerCPU    time.Duration // in a second
	ServerMemory float64       // bytes
}

// A Load is the outcome of processes that acquire and release random names as fast as they can.
type Load struct {
	Processes, Names  int
	Pairs             int
	Elapsed           time.Duration
	P50, P99, Longest time.Duration // of an acquire
	CPU               backends.PerServer[time.Duration]
	Connections       backends.PerServer[int] // the most at one time
	Scripts           backends.PerServer[int] // of a Redis Cluster
}

func (l *Load) perSecond(n float64) float64 { return n / l.Elapsed.Seconds() }

// cpuPerPair is that of the busiest server.
func (l *Load) cpuPerPair() time.Duration { return l.CPU.Max() / time.Duration(l.Pairs) }

// processes measures many processes that hold a lock each, then that are busy, and then one that batches.
func (m *measurement) processes(ctx context.Context) error {
	baseline := m.baseline(ctx)
	memory, connections := m.servers.Memory(), m.clientConnections()
	var c workerSet
	defer c.stop()
	if err := c.grow(ctx, m.url, m.Processes); err != nil {
		return err
	}
	r := m.result
	var errs [4]error // A step that fails leaves the others to be measured.
	if m.backend.isCluster() {
		r.Spread, errs[0] = m.load(ctx, &c, 1, m.Names, m.Busy, connections)
		return errs[0]
	}

	if _, errs[0] = c.do(task{Hold: true}); errs[0] == nil {
		m.settle(ctx)
		n := float64(m.Processes)
		r.Holders = &Holders{
			Processes:    m.Processes,
			ServerCPU:    m.watchCPU(ctx, m.backend.renewal).Minus(baseline).Max() / time.Duration(m.Processes),
			Connections:  float64(m.clientConnections().Minus(connections).Max()) / n,
			ServerMemory: float64(m.servers.Memory().Minus(memory).Max()) / n,
		}
	}
	r.Spread, errs[1] = m.load(ctx, &c, 1, m.Names, m.Busy, connections)
	r.Crowded, errs[2] = m.load(ctx, &c, 1, m.FewNames, m.Busy, connections)

	one := c[:1] // The others are idle.
	r.Batched, errs[3] = m.load(ctx, &one, inFlight, m.Names, m.Busy/2, connections)
	return errors.Join(errs[:]...)
}

// load lets the workers work for d. others are the connections that do not belong to the workers.
func (m *measurement) load(ctx context.Context, c *workerSet, goroutines, names int, d time.Duration, others backends.PerServer[int]) (*Load, error) {
	if _, err := c.do(task{}); err != nil {
		return nil, err
	}
	scripts, err := m.scripts(ctx)
	if err != nil {
		return nil, err
	}
	cpu := m.servers.CPU()
	start := time.Now().Add(d / 40) // All workers have their task by then.

	most := make(chan backends.PerServer[int], 1)
	go func() {
		var peak backends.PerServer[int]
		for quarter := range 4 {
			sleep(ctx, time.Until(start.Add(d*time.Duration(quarter+1)/4)))
			if now := m.clientConnections().Minus(others); now.Sum() >= peak.Sum() {
				peak = now
			}
		}
		most <- peak
	}()
	r, err := c.do(task{Goroutines: goroutines, Names: names, Start: start, End: start.Add(d)})
	l := &Load{
		Processes: len(*c), Names: names, Pairs: r.Waits.count(), Elapsed: r.Done.Sub(start),
		P50: r.Waits.quantile(0.5), P99: r.Waits.quantile(0.99), Longest: r.Waits.quantile(1),
		CPU: m.servers.CPU().Minus(cpu), Connections: <-most,
	}
	if err == nil {
		l.Scripts, err = m.scripts(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("%d processes on %d names: %w", len(*c), names, err)
	}
	l.Scripts = l.Scripts.Minus(scripts)
	return l, nil
}

// scripts returns how many scripts each master of a Redis Cluster has run, or nil for other backends.
func (m *measurement) scripts(ctx context.Context) (all backends.PerServer[int], err error) {
	if !m.backend.isCluster() {
		return nil, nil
	}
	for _, addr := range m.servers.Addrs {
		client := goredis.NewClient(&goredis.Options{Addr: addr, ReadTimeout: time.Minute})
		info, err := client.Info(ctx, "commandstats").Result()
		if err := errors.Join(err, client.Close()); err != nil {
			return nil, err
		}
		sum := 0
		for line := range strings.Lines(info) {
			if command, stats, _ := strings.Cut(line, ":"); strings.HasPrefix(command, "cmdstat_eval") {
				var calls int
				_, _ = fmt.Sscanf(stats, "calls=%d", &calls)
				sum += calls
			}
		}
		all = append(all, sum)
	}
	return all, nil
}

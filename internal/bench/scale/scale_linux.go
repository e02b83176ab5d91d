package scale

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/report"
)

// A Backend is a deployment to measure.
type Backend struct {
	backends.Backend
	config     backends.Config
	parameters string        // added to the URL
	renewal    time.Duration // how often a hold is renewed or checked by default
	fewer      int           // divides the numbers of holds and waiters
}

// Backends returns the backends that are measured, in the order of the tables.
func Backends() (all []Backend) {
	for _, described := range backends.All() {
		if described.Bench == nil {
			continue
		}
		b := Backend{Backend: described, renewal: described.Lease / 3, fewer: max(described.Bench.Fewer, 1)}
		b.config = backends.Config{Members: b.Bench.Members, Durable: true, Connections: 1000}
		if b.Name == "postgres" {
			b.parameters, b.renewal = "max_holds=20000", 5*time.Second
		}
		all = append(all, b)
	}
	return all
}

// A Size says how much to measure.
type Size struct {
	Processes           int
	Names               int           // among which the processes choose
	FewHolds, ManyHolds int           // of one process; it has as many waiters as FewHolds
	Busy                time.Duration // how long the processes acquire and release
	Idle                time.Duration // the longest time for which idle servers are watched
	Crowds              []int         // the numbers of processes on one name
	Crowded             time.Duration // how long a crowd works; only after a lease can a hold be lost
}

// Full is the size for docs/scale.md.
func Full() Size {
	return Size{
		Processes: 100, Names: 10_000, FewHolds: 1000, ManyHolds: 10_000, Busy: 4 * time.Second, Idle: time.Minute,
		Crowds: []int{30, 100, 200}, Crowded: 30 * time.Second,
	}
}

// Tiny is a size that only shows whether the measurement works.
func Tiny() Size {
	return Size{
		Processes: 3, Names: 50, FewHolds: 20, ManyHolds: 60, Busy: 100 * time.Millisecond, Idle: 50 * time.Millisecond,
		Crowds: []int{3}, Crowded: time.Second,
	}
}

// A Result has the figures of one backend. A part that failed, or was not measured, is missing.
type Result struct {
	report.Run
	Holds   *Cost
	Waiters *Cost
	Holders *Holders
	Batched *Load   // of one process with many goroutines
	Spread  *Load   // of all processes, with one goroutine each
	Crowds  []Crowd `json:",omitempty"`
}

// IsEmpty reports whether nothing was measured.
func (r Result) IsEmpty() bool { return r.Holds == nil && r.Spread == nil && r.Holders == nil }

// partTimeout ends a part of a measurement that hangs.
const partTimeout = 90 * time.Second

// Measure measures one backend. It returns the figures that it has, also with an error.
func Measure(ctx context.Context, b Backend, size Size) (Result, error) {
	r := Result{Run: report.NewRun()}
	// Each part has new servers, because a server does not give back the memory that it has used.
	part := func(name string, measure func(*measurement, context.Context) error) error {
		d, err := b.Start(ctx, b.config)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer time.AfterFunc(partTimeout, func() { cancel(fmt.Errorf("no end after %v", partTimeout)) }).Stop()
		r.Server = d.Version(ctx)
		m := &measurement{Size: size, backend: b, servers: d, url: backends.With(d.URL, b.parameters), result: &r}
		if err = measure(m, ctx); err != nil {
			err = fmt.Errorf("%s, %s: %w", b.Name, name, errors.Join(err, context.Cause(ctx)))
		}
		return errors.Join(err, d.Close())
	}
	err := part("processes", (*measurement).processes)
	err = errors.Join(err, part("holds", (*measurement).holds))
	if b.Bench.Crowds {
		for _, n := range size.Crowds {
			err = errors.Join(err, part(fmt.Sprint("crowd of ", n), func(m *measurement, ctx context.Context) error { return m.crowd(ctx, n) }))
		}
	}
	return r, err
}

// A measurement is one part of the work on a backend.
type measurement struct {
	Size
	backend Backend
	servers *backends.Deployment
	url     string
	result  *Result
}

// A cpuRate is the CPU time that each server uses in a second.
type cpuRate = backends.PerServer[time.Duration]

// watchCPU returns the servers' use of CPU time during d.
func (m *measurement) watchCPU(ctx context.Context, d time.Duration) cpuRate {
	before, start := m.servers.CPU(), time.Now()
	sleep(ctx, min(d, m.Idle))
	used := m.servers.CPU().Minus(before)
	for i := range used {
		used[i] = time.Duration(float64(used[i]) / time.Since(start).Seconds())
	}
	return used
}

// baseline returns what the servers use without any lock, once they have finished starting.
func (m *measurement) baseline(ctx context.Context) cpuRate {
	if len(m.servers.Servers) == 0 {
		return nil
	}
	m.settle(ctx)
	return m.watchCPU(ctx, time.Second)
}

// settle lets work in the background finish, such as the setup of a subscription.
func (m *measurement) settle(ctx context.Context) { sleep(ctx, min(500*time.Millisecond, m.Idle)) }

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

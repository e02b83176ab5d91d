package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/backends"
	"github.com/distlock/distlock-go/internal/bench/report"
)

const (
	// callers is the number of goroutines that use a long-lived provider.
	callers = 32

	// trialStep is the time between two counts of a trial. A count may read all that is stored.
	trialStep = 5 * time.Second
)

// A measurement is the run on one backend.
type measurement struct {
	settings
	out     io.Writer
	servers *backends.Deployment
	store   store
	url     string
	made    atomic.Int64 // names so far
}

func measure(ctx context.Context, out io.Writer, t target, s settings) (err error) {
	d, err := backends.Named(t.backend).Start(ctx, backends.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	if t.url != nil {
		d.URL = t.url(d)
	}
	m := &measurement{settings: s, out: out, servers: d, store: t.store(d), url: backends.With(d.URL, s.parameters)}
	m.printf("== %s %s", t.name, d.Version(ctx))
	if err := m.fill(ctx); err != nil {
		return err
	}
	if old, ok := m.store.(backdater); ok && s.trial > 0 {
		return m.trials(ctx, old)
	}
	return nil
}

func (m *measurement) printf(format string, args ...any) {
	_, _ = fmt.Fprintf(m.out, format+"\n", args...)
}

// lockNames locks and releases n new names, or fewer if the deadline comes first.
func (m *measurement) lockNames(ctx context.Context, p core.Provider, goroutines, n int, deadline time.Time) error {
	var begun atomic.Int64
	all, ctx := errgroup.WithContext(ctx)
	for range goroutines {
		all.Go(func() error {
			for begun.Add(1) <= int64(n) && time.Now().Before(deadline) {
				h, err := p.NewLock(fmt.Sprintf("order:%09d", m.made.Add(1))).Acquire(ctx)
				if err != nil {
					return err
				}
				if err := h.Release(ctx); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return all.Wait()
}

// fill makes the names, and prints what stays while the provider is still open.
func (m *measurement) fill(ctx context.Context) error {
	p, err := backends.Open(ctx, m.url, nil)
	if err != nil {
		return err
	}
	defer p.Close()
	before, err := m.store.usage(ctx)
	if err != nil {
		return err
	}
	memory := m.servers.Memory()
	m.printf("process before: %s", processUsage())
	start := time.Now()
	if err := m.lockNames(ctx, p, callers, m.names, start.Add(m.limit)); err != nil {
		return fmt.Errorf("after %d names: %w", m.made.Load(), err)
	}
	m.printf("%s names in %v", report.Count(int(m.made.Load())), time.Since(start).Round(time.Second))
	m.printf("process after: %s", processUsage())
	grown := m.servers.Memory().Minus(memory).Sum()
	after, err := m.store.usage(ctx)
	if err != nil {
		return err
	}
	m.printf("stored: %d items in %s; the servers' memory has grown by %s",
		after.items-before.items, report.Bytes(float64(max(after.bytes-before.bytes, 0))), report.Bytes(float64(grown)))
	return nil
}

// processUsage describes what this process keeps.
func processUsage() string {
	runtime.GC()
	runtime.GC() // The first one only empties the pools.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	files, _ := os.ReadDir("/proc/self/fd")
	return fmt.Sprintf("%s of heap, %d goroutines, %d descriptors", report.Bytes(float64(stats.HeapAlloc)), runtime.NumGoroutine(), len(files))
}

func (m *measurement) trials(ctx context.Context, old backdater) error {
	for _, names := range []int{1, 100} {
		work := func(deadline time.Time) error { return m.shortLived(ctx, names, deadline) }
		if err := m.runTrial(ctx, old, fmt.Sprintf("a provider for each %d", names), work); err != nil {
			return err
		}
	}
	p, err := backends.Open(ctx, m.url, nil)
	if err != nil {
		return err
	}
	var sweep errgroup.Group
	sweep.SetLimit(1)
	err = m.runTrial(ctx, old, "one provider", func(deadline time.Time) error {
		// A provider of core/record would begin this sweep by itself, but only hours from now.
		if s, ok := p.(sweeper); ok {
			sweep.TryGo(func() error {
				_, err := s.Sweep(ctx)
				return err
			})
		}
		return m.lockNames(ctx, p, callers, math.MaxInt, deadline)
	})
	err = errors.Join(err, p.Close())
	if failure := sweep.Wait(); !errors.Is(failure, core.ErrClosed) {
		return errors.Join(err, failure)
	}
	return err
}

type sweeper interface {
	Sweep(context.Context) (int, error)
}

// shortLived opens one provider after the other until the deadline. Providers share no state, so each acts as a new process does.
func (m *measurement) shortLived(ctx context.Context, names int, deadline time.Time) error {
	for time.Now().Before(deadline) {
		p, err := backends.Open(ctx, m.url, nil)
		if err != nil {
			return err
		}
		if err := errors.Join(m.lockNames(ctx, p, min(names, callers), names, deadline), p.Close()); err != nil {
			return err
		}
	}
	return nil
}

// runTrial backdates what is stored, and calls work until the time is over or enough is removed. The
// rest is left for the next trial. Each name adds one item, so the items that are missing were removed.
func (m *measurement) runTrial(ctx context.Context, old backdater, title string, work func(deadline time.Time) error) error {
	before, err := m.store.usage(ctx)
	if err != nil {
		return err
	}
	if err := old.backdate(ctx); err != nil {
		return err
	}
	first := m.made.Load()
	start := time.Now()
	var made, removed int64
	for time.Since(start) < m.trial && removed < before.items*m.percent/100 {
		if err := work(time.Now().Add(min(trialStep, m.trial))); err != nil {
			return err
		}
		now, err := m.store.usage(ctx)
		if err != nil {
			return err
		}
		made = m.made.Load() - first
		removed = before.items + made - now.items
	}
	m.printf("%s: %d items were old; %d made and %d removed in %v", title, before.items, made, removed, time.Since(start).Round(time.Second))
	return nil
}

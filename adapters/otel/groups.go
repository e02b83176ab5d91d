package otellock

import (
	"context"
	"errors"
	"sync"

	"go.opentelemetry.io/otel/metric"

	"github.com/distlock/distlock-go/core"
)

// groupGauges exports the last counts of each partition group for as long as its Run lasts.
type groupGauges struct {
	mu     sync.Mutex
	counts map[groupKey]core.PartitionCounts
}

type groupKey struct{ backend, name string }

func newGroupGauges(meter metric.Meter) (*groupGauges, error) {
	g := &groupGauges{counts: make(map[groupKey]core.PartitionCounts)}
	unit := metric.WithUnit("{partition}")
	listed, err1 := meter.Int64ObservableGauge("distlock.partitions.listed", unit, metric.WithDescription("Partitions in the list of this member."))
	running, err2 := meter.Int64ObservableGauge("distlock.partitions.running", unit, metric.WithDescription("Partitions that run on this member, and are not failing."))
	failing, err3 := meter.Int64ObservableGauge("distlock.partitions.failing", unit, metric.WithDescription("Partitions of this member that keep failing, or do not stop."))
	_, err4 := meter.RegisterCallback(func(_ context.Context, to metric.Observer) error {
		g.mu.Lock()
		defer g.mu.Unlock()
		for group, counts := range g.counts {
			attrs := metric.WithAttributes(backendKey.String(group.backend), nameKey.String(group.name))
			to.ObserveInt64(listed, int64(counts.Listed), attrs)
			to.ObserveInt64(running, int64(counts.Running), attrs)
			to.ObserveInt64(failing, int64(counts.Failing), attrs)
		}
		return nil
	}, listed, running, failing)
	return g, errors.Join(err1, err2, err3, err4)
}

// update takes an event of a group.
func (g *groupGauges) update(e core.Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if group := (groupKey{e.Backend, e.Name}); e.Type == core.EventGroupLeft {
		delete(g.counts, group)
	} else {
		g.counts[group] = e.Partitions
	}
}

// Package otellock reports distlock's events to OpenTelemetry, as metrics and spans.
//
// Pass an [Observer] in the options of a provider, and then let it [Observer.Watch] the
// provider for the gauges, and [Observer.WatchJobs] for those of jobs. docs/monitoring.md
// in distlock's repository lists the instruments, their attributes, and alerts on them.
//
// Lock names appear in spans only, because in a metric each name would be a time series.
// The exceptions are the names that are passed to Watch, and those of jobs and partition groups.
package otellock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/distlock/distlock-go/core"
)

// scope is the name of the instrumentation scope.
const scope = "github.com/distlock/distlock-go/adapters/otel"

const (
	backendKey attribute.Key = "distlock.backend"
	kindKey    attribute.Key = "distlock.kind"
	nameKey    attribute.Key = "distlock.name"
	tokenKey   attribute.Key = "distlock.token"
	outcomeKey attribute.Key = "distlock.outcome"
	eventKey   attribute.Key = "distlock.event"
	stateKey   attribute.Key = "distlock.state"
)

// Options say where the telemetry goes. Nil means the defaults.
type Options struct {
	// TracerProvider receives the spans. Default: OpenTelemetry's global provider.
	TracerProvider trace.TracerProvider

	// MeterProvider receives the metrics. Default: OpenTelemetry's global provider.
	MeterProvider metric.MeterProvider
}

// An Observer is a [core.Observer] that records metrics and spans. Several providers may
// share one. It tells partition groups apart by backend and name only, so give it one member of each group.
type Observer struct {
	tracer trace.Tracer
	meter  metric.Meter

	acquireDuration metric.Float64Histogram
	holdDuration    metric.Float64Histogram
	renewalLateness metric.Float64Histogram
	held            metric.Int64UpDownCounter
	otherEvents     metric.Int64Counter
	groups          *groupGauges

	// lastLoss is for alerts. A count of losses first appears at 1, also after a restart, so it shows no increase.
	lastLoss metric.Float64Gauge
}

// NewObserver creates the instruments. It fails only if the meter provider rejects one.
func NewObserver(opts *Options) (*Observer, error) {
	opts = cmp.Or(opts, new(Options))
	tracers, meters := cmp.Or(opts.TracerProvider, otel.GetTracerProvider()), cmp.Or(opts.MeterProvider, otel.GetMeterProvider())
	o := &Observer{tracer: tracers.Tracer(scope), meter: meters.Meter(scope)}
	var errs [7]error
	o.acquireDuration, errs[0] = o.histogram("distlock.acquire.duration", "Time from the call of an acquire to its outcome.")
	o.holdDuration, errs[1] = o.histogram("distlock.hold.duration", "Time from the grant to the end of the hold.")
	o.renewalLateness, errs[2] = o.histogram("distlock.renewal.lateness", "Time from when a renewal was due to when it was sent.")
	o.held, errs[3] = o.meter.Int64UpDownCounter("distlock.held", metric.WithUnit("{hold}"), metric.WithDescription("Current holds of this process."))
	o.otherEvents, errs[4] = o.meter.Int64Counter("distlock.events", metric.WithUnit("{event}"), metric.WithDescription("All other events, by type."))
	o.lastLoss, errs[5] = o.meter.Float64Gauge("distlock.hold.last_loss.timestamp", metric.WithUnit("s"), metric.WithDescription("Unix time of the last loss of a hold, other than by Close."))
	o.groups, errs[6] = newGroupGauges(o.meter)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, fmt.Errorf("otellock: creating the instruments: %w", err)
	}
	return o, nil
}

// histogram creates a histogram of seconds, with buckets from half a millisecond to an hour.
func (o *Observer) histogram(name, description string) (metric.Float64Histogram, error) {
	return o.meter.Float64Histogram(name, metric.WithUnit("s"), metric.WithDescription(description),
		metric.WithExplicitBucketBoundaries(.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600))
}

// Observe implements [core.Observer].
func (o *Observer) Observe(ctx context.Context, e core.Event) {
	attrs := func(more ...attribute.KeyValue) metric.MeasurementOption {
		return metric.WithAttributes(append(more, backendKey.String(e.Backend), kindKey.String(string(e.Kind)))...)
	}
	switch e.Type {
	case core.EventAcquired:
		o.acquireDuration.Record(ctx, e.Duration.Seconds(), attrs(outcomeKey.String("acquired")))
		o.held.Add(ctx, 1, attrs())
		o.recordSpan(ctx, "distlock.acquire", e)
	case core.EventNotAcquired:
		o.acquireDuration.Record(ctx, e.Duration.Seconds(), attrs(outcomeKey.String(failureOutcome(e.Err))))
		o.recordSpan(ctx, "distlock.acquire", e)
	case core.EventReleased, core.EventLost, core.EventAbandoned:
		o.holdDuration.Record(ctx, e.Duration.Seconds(), attrs(outcomeKey.String(string(e.Type))))
		o.held.Add(ctx, -1, attrs())
		if e.Type == core.EventLost && !errors.Is(e.Err, core.ErrClosed) {
			o.lastLoss.Record(ctx, unixSeconds(time.Now()), attrs())
		}
		o.recordSpan(ctx, "distlock.hold", e)
	case core.EventRenewed:
		o.renewalLateness.Record(ctx, e.Duration.Seconds(), attrs())
	case core.EventGroupChanged, core.EventGroupLeft:
		o.groups.update(e)
	default:
		o.otherEvents.Add(ctx, 1, attrs(eventKey.String(string(e.Type))))
	}
}

// failureOutcome returns the outcome attribute of an acquire that failed.
func failureOutcome(err error) string {
	switch {
	case errors.Is(err, core.ErrNotAcquired):
		return "held_elsewhere"
	case errors.Is(err, core.ErrUnavailable):
		return "unavailable"
	}
	return "failed"
}

// recordSpan records an acquire or a hold that has just ended, as a child of the span in ctx.
func (o *Observer) recordSpan(ctx context.Context, name string, e core.Event) {
	end := time.Now()
	_, span := o.tracer.Start(ctx, name, trace.WithTimestamp(end.Add(-e.Duration)),
		trace.WithAttributes(backendKey.String(e.Backend), nameKey.String(e.Name), tokenKey.Int64(int64(e.Token))))
	if e.Err != nil && !errors.Is(e.Err, core.ErrNotAcquired) { // Contention is not an error.
		span.RecordError(e.Err)
		span.SetStatus(codes.Error, string(e.Type))
	}
	span.End(trace.WithTimestamp(end))
}

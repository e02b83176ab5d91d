package otellock_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/sdk/metric"

	otellock "github.com/distlock/distlock-go/adapters/otel"
	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

func TestAGroupHasGaugesWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader := metric.NewManualReader()
		observer, err := otellock.NewObserver(&otellock.Options{MeterProvider: metric.NewMeterProvider(metric.WithReader(reader))})
		if err != nil {
			t.Fatal(err)
		}
		p, err := memory.New(&memory.Options{Observer: observer})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		ctx, cancel := context.WithCancel(t.Context())
		go core.NewPartitionGroup(p, "outbox", []string{"a", "b", "bad"}).Run(ctx, func(ctx context.Context, partition string) error {
			if partition == "bad" {
				return errors.New("bad row")
			}
			<-ctx.Done()
			return nil
		})
		time.Sleep(time.Minute)
		const want = `distlock.partitions.failing{backend=memory,name=outbox} 1
distlock.partitions.listed{backend=memory,name=outbox} 3
distlock.partitions.running{backend=memory,name=outbox} 2
`
		if got := collect(t, reader); !strings.Contains(got, want) || strings.Contains(got, "outbox/") {
			t.Errorf("the metrics are:\n%s\nwant no name of a partition, and:\n%s", got, want)
		}
		cancel()
		time.Sleep(time.Minute)
		if got := collect(t, reader); strings.Contains(got, "outbox") {
			t.Errorf("after Run, the metrics are:\n%s", got)
		}
	})
}

//go:build linux

package compare

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/internal/backends"
)

// fake is a fair lock whose acquire takes the given time after the lock has become free.
func fake(name string, takes time.Duration) Library {
	held := make(chan struct{}, 1)
	return Library{name, func(context.Context, backends.Endpoint, time.Duration) (client, error) {
		return client{func(context.Context, string) (func() error, error) {
			held <- struct{}{}
			time.Sleep(takes)
			return func() error { <-held; return nil }, nil
		}, func() error { return nil }}, nil
	}}
}

func TestEachWorkMeasuresItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const takes = 3 * time.Millisecond
		for _, w := range Works() {
			hold := w.Hold
			if w.measure == nil { // A hand-over leaves the hold out.
				hold = 0
			}
			want := takes + hold
			if w.Name == "fairness" {
				want += 15 * (takes + time.Millisecond)
			}
			libraries := []Library{fake(Ours, takes), fake("slow", 3*takes), fake("fast", 2*takes)}
			row, err := Method{Rounds: 1, Round: 100 * time.Millisecond}.Measure(t.Context(), new(backends.Deployment), withoutProxy(w), libraries)
			require.NoError(t, err)
			assert.Equal(t, want, row.Time(Ours), w.Name)
			best, ratio := row.BestPeer()
			assert.Equal(t, "fast", best.Library)
			assert.InDelta(t, float64(takes+hold)/float64(2*takes+hold), ratio, 0.1, w.Name)
		}
	})
}

// Timers never fire early, so the limit has a lower bound on any machine.
func TestABusyNameAcrossANetworkHasALimit(t *testing.T) {
	limit, stop, err := startLimit(5*time.Millisecond, 1)
	require.NoError(t, err)
	defer stop()
	w := withoutProxy(Works()[0])
	row, err := Method{Rounds: 1, Round: 30 * time.Millisecond}.Measure(t.Context(), new(backends.Deployment), w, []Library{fake(Ours, 0), limit})
	require.NoError(t, err)
	assert.Greater(t, row.Time(Limit), w.Hold)
	assert.Positive(t, row.OverLimit())
	_, ratio := row.BestPeer()
	assert.Zero(t, ratio, "the limit is no peer")
}

func withoutProxy(w Work) Work {
	w.RoundTrip = 0
	return w
}

func TestALibraryThatDoesNotExcludeLosesOnlyThatRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		broken := Library{Ours, func(context.Context, backends.Endpoint, time.Duration) (client, error) {
			nothing := func() error { return nil }
			return client{func(context.Context, string) (func() error, error) {
				time.Sleep(time.Millisecond)
				return nothing, nil
			}, nothing}, nil
		}}
		works, err := backends.Select(Works(), func(w Work) string { return w.Name }, "fairness,lone")
		require.NoError(t, err)
		result, err := Method{Rounds: 1, Round: 10 * time.Millisecond}.Run(t.Context(), Backend{Backend: backends.Named("file"), Libraries: []Library{broken}}, works, io.Discard)
		assert.ErrorIs(t, err, errTwoHolders)
		require.Len(t, result.Rows, 1)
		assert.Equal(t, Lone, result.Rows[0].Work)
	})
}

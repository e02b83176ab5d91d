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
	w := withoutProxy(workNamed(t, "network-providers"))
	row, err := Method{Rounds: 1, Round: 30 * time.Millisecond}.Measure(t.Context(), new(backends.Deployment), w, []Library{fake(Ours, 0), limit})
	require.NoError(t, err)
	assert.Greater(t, row.Time(Limit), w.Hold)
	assert.Positive(t, row.OverLimit())
	_, ratio := row.BestPeer()
	assert.Zero(t, ratio, "the limit is no peer")
}

// A headline gets further rounds until its median is steady, and is marked if the last round is not enough. A round
// measures 1 ms, or twice that if it stands for a time with other load on the machine.
func TestAHeadlineIsRepeatedUntilItIsSteady(t *testing.T) {
	const (
		usualRounds = 11
		maxRounds   = 50
	)
	for name, c := range map[string]struct {
		isSlow       func(round int) bool
		noPeer       bool
		wantRounds   int
		wantUnsteady bool
	}{
		"a quiet machine": {isSlow: func(int) bool { return false }, wantRounds: usualRounds},
		// Of 21 sorted times, the middle one and the √21 ≈ 5 after it are the last before the 5 slow ones.
		"load at first":     {isSlow: func(round int) bool { return round <= 5 }, wantRounds: 21},
		"load that goes on": {isSlow: func(round int) bool { return round%2 == 0 }, wantRounds: maxRounds, wantUnsteady: true},
		"no other library":  {isSlow: func(round int) bool { return round%2 == 0 }, noPeer: true, wantRounds: usualRounds},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				libraries := []Library{fake(Ours, 0)}
				if !c.noPeer {
					libraries = append(libraries, fake("peer", 0))
				}
				calls := 0
				rounds := 0 // Round 0 only warms up.
				w := Work{Name: "headline", Headline: true, measure: func(*round, context.Context) time.Duration {
					rounds = calls / len(libraries)
					calls++
					if c.isSlow(rounds) {
						return 2 * time.Millisecond
					}
					return time.Millisecond
				}}
				row, err := Method{Rounds: usualRounds, MaxRounds: maxRounds}.Measure(t.Context(), new(backends.Deployment), w, libraries)
				require.NoError(t, err)
				assert.Equal(t, c.wantRounds, rounds)
				assert.Equal(t, c.wantUnsteady, row.Unsteady)
			})
		})
	}
}

func workNamed(t *testing.T, name string) Work {
	t.Helper()
	works, err := backends.Select(Works(), func(w Work) string { return w.Name }, name)
	require.NoError(t, err)
	return works[0]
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

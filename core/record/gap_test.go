package record_test

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/record"
)

// Processes that never rest leave a gap for a holder at any distance.
func TestAGapIsLongEnoughForItsHolder(t *testing.T) {
	for _, roundTrip := range []time.Duration{3 * ms, 20 * ms, 100 * ms} {
		onSites(t, roundTrip.String(), func(t *testing.T, s *site) {
			if o := (workload{permits: 20, processes: 2, work: 2 * ms, long: roundTrip, lasts: 16 * time.Second}).run(t, s); o.lost > 0 {
				t.Error(o)
			}
		}, "kubernetes")
	}
}

// The process of an earlier release stores no round trip, and so gets whole pauses.
func TestOnlyAKnownDistanceShortensAPause(t *testing.T) {
	for name, known := range map[string]bool{"known": true, "unknown": false} {
		onSites(t, name, func(t *testing.T, s *site) {
			dying := s.newRoute(2 * ms)
			dead := acquire(t, crowd{permits: 10}.semaphore(t, dying.store()))
			dying.dead.Store(true)
			want := 0
			if !known {
				want = 3
				r, _ := s.records.Read(t.Context(), "sa")
				if _, done, err := s.records.Swap(t.Context(), "sa", r, record.Record{Version: r.Version, Value: r.Value}); !done {
					t.Fatal(err)
				}
			}
			if pauses := busyProcess(t, &s.records)(20*time.Second, time.Minute, 0); pauses != want || dead.Err() == nil {
				t.Errorf("%d long pauses, want %d; the dead holder reports %v", pauses, want, dead.Err())
			}
		}, "mongodb")
	}
}

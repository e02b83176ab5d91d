package record_test

import (
	"fmt"
	"testing"
	"time"
)

// ordinary returns the workload of a small service near its store, whose object is always free for a request.
func ordinary(processes int, style string, dead bool) workload {
	w := workload{permits: 20, processes: processes, work: 20 * ms, try: style == "try", dead: dead, lasts: 17 * time.Second}
	w.every = map[int]time.Duration{1: 70 * ms, 3: 150 * ms, 20: 700 * ms}[processes]
	if style == "deadline" {
		w.timeout = 200 * ms
	}
	if processes == 1 { // Each request must be over before the next one.
		w.work = 5 * ms
		w.permits = 1
		if dead {
			w.permits++
		}
	}
	return w
}

// The rules for crowds and for distant processes cost a few near processes little. A dead holder costs its three
// pauses, except on a table; see TestHoldersThatBecomeDistantKeepTheirHolds.
func TestSimulatedOrdinaryWorkloads(t *testing.T) {
	for _, processes := range []int{1, 3, 20} {
		for _, style := range []string{"try", "deadline"} {
			for state, dead := range map[string]bool{"healthy": false, "dead": true} {
				onEachBackend(t, fmt.Sprint(processes, "-", style, "-", state), func(t *testing.T, s *site) {
					w := ordinary(processes, style, dead)
					o := w.run(t, s)
					t.Log(o)
					refused, p99 := ordinaryLimits(w, s)
					if o.lost+o.failedReleases > 0 || o.refused > refused || percentile(o.waits, 99) > p99 {
						t.Errorf("want no loss, at most %d refusals, and a 99th percentile of at most %v", refused, p99)
					}
				})
			}
		}
	}
}

// ordinaryLimits returns the most refusals and the highest 99th percentile that a workload may have.
func ordinaryLimits(w workload, s *site) (refused int, p99 time.Duration) {
	switch pauses := w.dead && !s.locks; {
	case pauses && w.timeout > 0:
		return 50, w.timeout
	case pauses && w.processes == 1: // A try is refused while the previous one pauses.
		return 60, 1100 * ms
	case pauses:
		return 40, 2500 * ms
	case w.processes == 1:
		return 0, 30 * ms
	case s.locks:
		return 0, 100 * ms
	case w.processes == 3:
		return 0, 200 * ms
	case w.timeout > 0: // Twenty processes lose so many swaps to each other that a rare request misses its deadline.
		return 8, 190 * ms
	}
	return 0, 280 * ms
}

// Waits without a deadline leave the rare quiet windows, and pause for no longer than that.
func TestOrdinaryWaits(t *testing.T) {
	onEachBackend(t, "healthy", func(t *testing.T, s *site) {
		if o := ordinary(3, "wait", false).run(t, s); o.lost+o.refused+o.failedReleases > 0 || percentile(o.waits, 99) > 500*ms {
			t.Error(o)
		}
	})
}

// The past says nothing about how long a pause a holder needs, which is why a dead holder gets whole pauses.
func TestHoldersThatBecomeDistantKeepTheirHolds(t *testing.T) {
	for _, processes := range []int{1, 3} {
		onSites(t, fmt.Sprint(processes), func(t *testing.T, s *site) {
			w := ordinary(processes, "try", false)
			w.permits = 20
			w.long = 2 * ms
			w.congested = true
			if o := w.run(t, s); o.lost > 0 {
				t.Error(o)
			}
		}, "kubernetes", "mongodb")
	}
}

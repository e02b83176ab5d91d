package core_test

import (
	"context"
	"errors"
	"testing"
	"time"
)

// One partition fails eight times in a row, as on a bad row of a table. It runs again after a pause that doubles, and
// from its third failure on, each time on another replica. The healthy partitions are not restarted meanwhile.
func TestSimulatedAFailedPartitionRunsElsewhereAfterAGrowingPause(t *testing.T) {
	const replicas, partitions, failures = 3, 12, 8
	const movesFromFailure = 3
	const firstPause, maxPause = time.Second, time.Minute // as documented at PartitionGroup.Run
	const slack = 6 * time.Second                         // for another replica to notice the free partition and take it
	simulateServiceOnEachBackend(t, func(t *testing.T, s *service) {
		var times []time.Time // of each failed call
		var places []*replica // of each failed call
		s.startReplicas(replicas, partitionNames(partitions), func(ctx context.Context, partition string) error {
			s.mu.Lock()
			fails := partition == "p0" && len(times) < failures
			if fails {
				times = append(times, time.Now())
				places = append(places, s.running[partition])
			}
			s.mu.Unlock()
			if fails {
				return errors.New("bad row")
			}
			return workUntilStopped(ctx, partition)
		})

		// The pauses of p0 add up to three minutes, so all of its starts until now have failed. The rest are healthy ones.
		time.Sleep(2 * time.Minute)
		s.mu.Lock()
		if healthy := s.starts - len(times); healthy != partitions-1 {
			t.Errorf("the healthy partitions have started %d times, want %d", healthy, partitions-1)
		}
		s.mu.Unlock()

		s.expectEvenSharesAfter(10*time.Minute, partitions) // long after p0 has recovered
		for i := 1; i < len(times); i++ {
			pause := min(firstPause<<(i-1), maxPause)
			if took := times[i].Sub(times[i-1]); took < pause || took > pause+slack {
				t.Errorf("the pause after failure %d is %v, want %v to %v", i, took, pause, pause+slack)
			}
			moved := places[i] != places[i-1]
			if wantMove := i >= movesFromFailure; moved != wantMove {
				t.Errorf("after failure %d the partition has moved: %t, want %t", i, moved, wantMove)
			}
		}
	})
}

// All partitions fail for minutes, because a service that their work needs is down. After the repair they all run again
// within their longest pause, and soon afterwards the replicas have even shares.
func TestPartitionsAreEvenSoonAfterAnOutageOfTheirWork(t *testing.T) {
	const replicas, partitions = 4, 12
	const maxPause = time.Minute      // of a failing partition, as documented at PartitionGroup.Run
	const slack = 15 * time.Second    // for the moves between replicas
	const goodWork = 45 * time.Second // A partition counts as recovered when it has run for so long.
	simulateService(t, withLeases, func(_ *testing.T, s *service) {
		repaired := time.Now().Add(4 * time.Minute)
		s.startReplicas(replicas, partitionNames(partitions), func(ctx context.Context, partition string) error {
			if time.Now().Before(repaired) {
				return errMail
			}
			return workUntilStopped(ctx, partition)
		})
		s.expectRunningAfter(time.Until(repaired)+maxPause+slack, partitions)
		// A partition that recovers later than the others may stay where it is until it counts as recovered.
		s.expectEvenSharesAfter(goodWork, partitions)
	})
}

// The work fails on all three replicas, and then recovers on only two. The broken replica must not keep a third of the
// partitions from running. It may try one now and then, so on average all but one must run.
func TestPartitionsLeaveAReplicaThatStaysBrokenAfterAnOutage(t *testing.T) {
	const healthyReplicas, partitions = 2, 12
	const outage = 70 * time.Second  // long enough for each partition to fail several times
	const recovery = 3 * time.Minute // A failing partition pauses for up to a minute, and may have to move more than once.
	const samples = 200              // of the number of running partitions, one a second
	simulateService(t, withLeases, func(t *testing.T, s *service) {
		repaired := time.Now().Add(outage)
		s.join(partitionNames(partitions), func(context.Context, string) error { return errMail }) // the broken replica
		s.startReplicas(healthyReplicas, partitionNames(partitions), func(ctx context.Context, partition string) error {
			if time.Now().Before(repaired) {
				return errMail
			}
			return workUntilStopped(ctx, partition)
		})
		time.Sleep(time.Until(repaired) + recovery)

		total := 0
		for range samples {
			time.Sleep(time.Second)
			_, running := s.shares()
			total += running
		}
		if total < (partitions-1)*samples {
			t.Errorf("%.1f partitions have run on average, want at least %d", float64(total)/samples, partitions-1)
		}
	})
}

// One replica crashes a few seconds after each start, beside three healthy ones. A replica that joins just after a
// crash gets no share until it has lived for a lease. So once the loop has gone on for a while, it hardly moves
// partitions any more.
func TestACrashLoopStopsNoPartitionsOnceItIsKnown(t *testing.T) {
	const healthyReplicas, partitions = 3, 12
	const lifetime = 3 * time.Second // far below the lease of 15 s
	const warmUpCrashes, measuredCrashes = 40, 10
	const maxStarts = partitions / (healthyReplicas + 1) // In all, one share may move; not one for each crash.
	simulateService(t, withLeases, func(t *testing.T, s *service) {
		s.startReplicas(healthyReplicas, partitionNames(partitions), workUntilStopped)
		crashLoop := func(crashes int) (starts int) {
			for range crashes {
				r := s.join(partitionNames(partitions), workUntilStopped)
				time.Sleep(lifetime)
				r.crash()
			}
			return s.takeStarts()
		}
		crashLoop(warmUpCrashes)
		if starts := crashLoop(measuredCrashes); starts > maxStarts {
			t.Errorf("%d partitions were restarted, want at most %d", starts, maxStarts)
		}
	})
}

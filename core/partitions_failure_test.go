package core_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

func TestSimulatedAFailedPartitionRunsElsewhereAfterAGrowingPause(t *testing.T) {
	forEachService(t, func(t *testing.T, s *service) {
		var times []time.Time
		var places []*replica
		s.start(3, partitionNames(12), func(ctx context.Context, partition string) error {
			s.mu.Lock()
			fails := partition == "p0" && len(times) < 8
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
		time.Sleep(2 * time.Minute)
		s.mu.Lock()
		if healthy := s.starts - len(times); healthy != 11 {
			t.Errorf("the 11 healthy partitions have started %d times", healthy)
		}
		s.mu.Unlock()
		s.expectBalanced(10*time.Minute, 12)
		for i := 1; i < len(times); i++ {
			pause := min(time.Second<<(i-1), time.Minute)
			moved := places[i] != places[i-1]
			if took := times[i].Sub(times[i-1]); took < pause || took > pause+6*time.Second || moved != (i >= 3) {
				t.Errorf("run %d follows after %v, want %v; on the same member: %v", i, took, pause, !moved)
			}
		}
	})
}

func TestPartitionsAreEvenSoonAfterAnOutageOfTheirWork(t *testing.T) {
	inService(t, withLeases, func(_ *testing.T, s *service) {
		repaired := time.Now().Add(4 * time.Minute)
		s.start(4, partitionNames(12), func(ctx context.Context, partition string) error {
			if time.Now().Before(repaired) {
				return errMail
			}
			return workUntilStopped(ctx, partition)
		})
		s.expectCovered(time.Until(repaired)+time.Minute+3*settleTime, 12)
		// A partition that recovers later than the others may stay where it is until it has done good work.
		s.expectBalanced(roster.GoodWork, 12)
	})
}

func TestPartitionsLeaveAReplicaThatStaysBrokenAfterAnOutage(t *testing.T) {
	inService(t, withLeases, func(t *testing.T, s *service) {
		repaired := time.Now().Add(70 * time.Second)
		s.join(partitionNames(12), func(context.Context, string) error { return errMail })
		s.start(2, partitionNames(12), func(ctx context.Context, partition string) error {
			if time.Now().Before(repaired) {
				return errMail
			}
			return workUntilStopped(ctx, partition)
		})
		time.Sleep(time.Until(repaired) + 3*time.Minute)
		total := 0
		for range 200 {
			time.Sleep(time.Second)
			_, running := s.shares()
			total += running
		}
		if total < 11*200 {
			t.Errorf("%d of 12 partitions have run on average", total/200)
		}
	})
}

func TestACrashLoopStopsNoPartitionsOnceItIsKnown(t *testing.T) {
	inService(t, withLeases, func(t *testing.T, s *service) {
		s.start(3, partitionNames(12), workUntilStopped)
		loop := func(crashes int) int {
			for range crashes {
				r := s.join(partitionNames(12), workUntilStopped)
				time.Sleep(3 * time.Second)
				r.crash()
			}
			return s.takeStarts()
		}
		loop(40)
		if starts := loop(10); starts > 3 {
			t.Errorf("%d functions have started", starts)
		}
	})
}

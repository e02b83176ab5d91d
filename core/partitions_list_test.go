package core_test

import (
	"testing"
	"time"
)

// These tests cover lists of partitions that change, or differ between replicas.

// SetPartitions changes the list of a running replica. When all replicas get a longer list, the new partitions start
// within settleTime (5 s) and in even shares. None of the others is restarted.
func TestSimulatedPartitionsFollowTheirList(t *testing.T) {
	const replicas, partitions = 3, 64
	simulateServiceOnEachBackend(t, func(_ *testing.T, s *service) {
		all := s.startReplicas(replicas, nil, workUntilStopped)
		s.setPartitions(partitionNames(partitions), all...)
		s.expectEvenSharesAfter(settleTime, partitions)
		s.expectStartsSinceLastCheck(partitions)

		s.setPartitions(partitionNames(partitions+1), all...)
		s.expectEvenSharesAfter(settleTime, partitions+1)
		s.expectStartsSinceLastCheck(1)
	})
}

// If only one replica gets a longer list, it runs all the new partitions. None of the others is restarted.
func TestSimulatedPartitionsRunIfOneReplicaListsThem(t *testing.T) {
	const replicas, short, long = 3, 65, 200 // The long list begins with the short one.
	const patience = 10 * time.Second        // twice the usual time to settle, because the replica gets no help
	simulateServiceOnEachBackend(t, func(_ *testing.T, s *service) {
		all := s.startReplicas(replicas, partitionNames(short), workUntilStopped)
		s.expectStartsSinceLastCheck(short)

		s.setPartitions(partitionNames(long), all[0])
		s.expectRunningAfter(patience, long)
		s.expectStartsSinceLastCheck(long - short)
	})
}

// The only replica with a longer list crashes, and a successor with that list runs its partitions. The shares become
// even when the others get the list too.
func TestSimulatedPartitionsOfOneReplicasListOutlastItsCrash(t *testing.T) {
	const replicas, short, long = 3, 65, 200 // The long list begins with the short one.
	const patience = 15 * time.Second        // three times the usual time to settle, because the lists differ
	simulateServiceOnEachBackend(t, func(_ *testing.T, s *service) {
		pioneer := s.startReplicas(replicas, partitionNames(short), workUntilStopped)[0]
		s.setPartitions(partitionNames(long), pioneer)
		s.expectRunningAfter(45*time.Second, long) // The group comes to rest.

		pioneer.crash()
		s.join(partitionNames(long), workUntilStopped)
		s.expectRunningAfter(s.lease+patience, long)

		s.setPartitions(partitionNames(long), s.replicas...)
		s.expectEvenSharesAfter(patience, long)
	})
}

// When the list shrinks, a partition runs until the last replica has dropped it.
func TestSimulatedPartitionsStopWhenNoReplicaListsThem(t *testing.T) {
	const replicas, short, long = 3, 10, 200 // The long list begins with the short one.
	const patience = 15 * time.Second        // three times the usual time to settle, because the lists differ
	simulateServiceOnEachBackend(t, func(_ *testing.T, s *service) {
		all := s.startReplicas(replicas, partitionNames(long), workUntilStopped)
		s.setPartitions(partitionNames(short), all[:replicas-1]...)
		s.expectRunningAfter(patience, long)

		s.setPartitions(partitionNames(short), all...)
		s.expectEvenSharesAfter(patience, short)
	})
}

// A replica that was cut off for longer than its lease gets its share back. That also works while another replica has a
// different list of partitions, as during a rollout.
func TestPartitionsReturnToAMemberWhileListsDiffer(t *testing.T) {
	const replicas, partitions = 4, 64
	const minShare = partitions/replicas - 1 // With different lists, the shares need not be exactly even.
	const outage = 40 * time.Second          // long enough for the others to take over
	const patience = 30 * time.Second
	simulateService(t, withLeases, func(t *testing.T, s *service) {
		s.startReplicas(replicas-1, partitionNames(partitions), workUntilStopped)
		s.startReplicas(1, partitionNames(partitions-1), workUntilStopped)
		s.replicas[0].cutOff()
		time.Sleep(outage)
		s.replicas[0].reconnect()
		if shares := s.expectRunningAfter(patience, partitions); shares[0] < minShare {
			t.Errorf("the shares are %v, want at least %d for the first", shares, minShare)
		}
	})
}

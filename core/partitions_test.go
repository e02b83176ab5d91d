package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

// settleTime is how long a healthy group may take to react to one change: its members read the roster once a second,
// and a move takes a few such rounds. Tests allow a multiple where changes follow each other, or requests fail.
const settleTime = 5 * time.Second

// When a replica joins, leaves or crashes, the shares are even again within settleTime (5 s), or a lease later after a
// crash. Only the partitions of that replica move, so the number of function starts equals its share.
func TestSimulatedPartitionsMoveQuicklyAndNoMoreThanNeeded(t *testing.T) {
	for _, size := range []struct{ members, partitions int }{
		{members: 1, partitions: 1},
		{members: 3, partitions: 64},
		{members: 10, partitions: 64},
		{members: 5, partitions: 2},
		{members: 16, partitions: 100},
	} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			simulateServiceOnEachBackend(t, func(_ *testing.T, s *service) {
				n := size.partitions

				// The replicas start together, and each partition starts once.
				for range size.members {
					s.join(partitionNames(n), workUntilStopped)
				}
				s.expectEvenSharesAfter(settleTime, n)
				s.expectStartsSinceLastCheck(n)

				// Two more join, one after the other. The newest replica has the last share.
				for range 2 {
					s.join(partitionNames(n), workUntilStopped)
					s.expectEvenSharesAfter(settleTime, n)
					shares, _ := s.shares()
					s.expectStartsSinceLastCheck(shares[len(shares)-1])
				}

				// The oldest replica leaves.
				shares, _ := s.shares()
				s.replicas[0].leave()
				s.expectEvenSharesAfter(settleTime, n)
				s.expectStartsSinceLastCheck(shares[0])

				// The next oldest crashes.
				shares, _ = s.shares()
				s.replicas[0].crash()
				s.expectEvenSharesAfter(s.lease+settleTime, n)
				s.expectStartsSinceLastCheck(shares[0])
			})
		})
	}
}

// rollOut replaces a quarter of the replicas every two seconds.
func (s *service) rollOut(partitions []string) {
	step := len(s.replicas) / 4
	for range 4 {
		for range step {
			s.join(partitions, workUntilStopped)
		}
		time.Sleep(2 * time.Second)
		for range step {
			s.replicas[0].leave()
		}
	}
}

// During a rollout that replaces all replicas within seconds, no partition is without a replica for longer than
// settleTime (5 s), the time that a group may take to react to one change. Afterwards the shares are even.
func TestSimulatedARolloutStopsNoPartitionForLong(t *testing.T) {
	const replicas, partitions = 8, 64
	simulateServiceOnEachBackend(t, func(t *testing.T, s *service) {
		s.startReplicas(replicas, partitionNames(partitions), workUntilStopped)
		s.rollOut(partitionNames(partitions))
		s.expectEvenSharesAfter(3*settleTime, partitions) // The steps of the rollout overlap, so the last moves need several rounds.
		if s.longestGap > settleTime {
			t.Errorf("a partition has not run for %v, want at most %v", s.longestGap, settleTime)
		}
	})
}

// A large group is rolled out on a server that serves only 500 requests a second. The replicas' own tries must not keep
// the server so busy that the group never comes to rest.
func TestSimulatedPartitionsComeToRestOnAnOverloadedServer(t *testing.T) {
	const replicas, partitions = 24, 400
	const patience = 90 * time.Second // generous: the test is about coming to rest at all
	simulateService(t, withLeases, func(_ *testing.T, s *service) {
		s.requestCost = time.Second / 500
		s.startReplicas(replicas, partitionNames(partitions), workUntilStopped)
		s.rollOut(partitionNames(partitions))
		s.expectEvenSharesAfter(patience, partitions)
	})
}

// Some stores, such as Google Cloud Storage, take only one write a second to each record. A group on such a store still
// evens out its shares after a start, a join, an exit and a crash, only more slowly.
func TestPartitionsUnderALimitOnWrites(t *testing.T) {
	const replicas, partitions = 3, 24
	const slowSettleTime = 6 * settleTime // On such a store, members look for changes every 6 s instead of every second.
	simulateService(t, withWatchedLeases, func(_ *testing.T, s *service) {
		s.writtenAt = make(map[string]time.Time) // This turns on the limit on writes.
		s.lease = 30 * time.Second               // longer than usual, because renewals are limited too
		for range replicas {
			s.join(partitionNames(partitions), workUntilStopped)
		}
		s.expectEvenSharesAfter(slowSettleTime, partitions)

		s.join(partitionNames(partitions), workUntilStopped)
		s.expectEvenSharesAfter(slowSettleTime, partitions)

		s.replicas[0].leave()
		s.expectEvenSharesAfter(slowSettleTime, partitions)

		s.replicas[0].crash()
		s.expectEvenSharesAfter(s.lease+slowSettleTime, partitions)
	})
}

// If several replicas crash at once, as on one host, their partitions run again as soon as after a single crash: after
// a lease and settleTime (5 s).
func TestSimulatedPartitionsOfSeveralCrashedMembersRunAgain(t *testing.T) {
	const replicas, crashed, partitions = 6, 4, 64
	simulateServiceOnEachBackend(t, func(_ *testing.T, s *service) {
		for _, r := range s.startReplicas(replicas, partitionNames(partitions), workUntilStopped)[:crashed] {
			r.crash()
		}
		s.expectRunningAfter(s.lease+settleTime, partitions)
		s.expectEvenSharesAfter(time.Minute, partitions) // Even shares are less urgent.
	})
}

// If all replicas crash, a new one finds that out alone, and runs all partitions after a lease and settleTime (5 s).
func TestSimulatedPartitionsRunAgainAfterAllMembersHaveCrashed(t *testing.T) {
	const replicas, partitions = 2, 64
	simulateServiceOnEachBackend(t, func(_ *testing.T, s *service) {
		for _, r := range s.startReplicas(replicas, partitionNames(partitions), workUntilStopped) {
			r.crash()
		}
		s.join(partitionNames(partitions), workUntilStopped)
		s.expectRunningAfter(s.lease+settleTime, partitions)
	})
}

// A function may need longer than a lease to clean up after it is told to stop. It keeps its lock meanwhile, so it can
// write a last checkpoint. The slow hand-over moves no more partitions than a fast one.
func TestSimulatedPartitionsWaitForSlowFunctions(t *testing.T) {
	const replicas, partitions = 3, 64
	const shareOfNewcomer = partitions / (replicas + 1)
	const cleanUp = 40 * time.Second
	simulateServiceOnEachBackend(t, func(t *testing.T, s *service) {
		slow := func(ctx context.Context, partition string) error {
			<-ctx.Done()
			time.Sleep(cleanUp)
			if err := core.WriteValue(context.WithoutCancel(ctx), core.Leading(ctx), partition); err != nil {
				t.Errorf("the last checkpoint fails: %v", err)
			}
			return nil
		}
		s.startReplicas(replicas, partitionNames(partitions), slow)
		s.expectStartsSinceLastCheck(partitions)

		newcomer := s.join(partitionNames(partitions), slow)
		s.expectEvenSharesAfter(cleanUp+settleTime, partitions)
		s.expectStartsSinceLastCheck(shareOfNewcomer)

		newcomer.leave()
		s.expectEvenSharesAfter(cleanUp+settleTime, partitions)
		s.expectStartsSinceLastCheck(shareOfNewcomer)
		expectError(t, <-newcomer.result, context.Canceled)
	})
}

// The roster, the stored list of a group's members, is only needed for even shares. While no replica can use it,
// nothing is restarted, and the partitions of a crashed replica are still taken over.
func TestSimulatedPartitionsRunWithoutTheRoster(t *testing.T) {
	const replicas, partitions = 3, 64
	const searchTime = 25 * time.Second // generous: nobody hears of a crash, so only repeated tries of all partitions find it
	// isInternal selects all locks but those of the partitions, which are named "outbox/p0" and so on.
	isInternal := func(name string) bool { return !strings.Contains(name, "outbox/") }
	simulateServiceOnEachBackend(t, func(t *testing.T, s *service) {
		s.startReplicas(replicas, partitionNames(partitions), workUntilStopped)
		s.expectStartsSinceLastCheck(partitions)

		// The roster fails for twice the lease of 15 s, and nothing is restarted.
		for _, r := range s.replicas {
			r.failFor(isInternal)
		}
		time.Sleep(30*time.Second + rand.N(5*time.Second)) // The crash below comes at any point of the replicas' rounds.
		if n := s.takeStarts(); n != 0 {
			t.Errorf("%d functions have started without the roster, want 0", n)
		}

		// A replica crashes, and its successor cannot use the roster either.
		s.replicas[0].crash()
		s.join(partitionNames(partitions), workUntilStopped).failFor(isInternal)
		s.expectRunningAfter(s.lease+searchTime, partitions)

		// With the roster, the shares become even again.
		for _, r := range s.replicas {
			r.reconnect()
		}
		s.expectEvenSharesAfter(time.Minute, partitions)
	})
}

// After an outage of the backend that is far longer than a lease, all partitions run again without a restart of the
// replicas.
func TestSimulatedPartitionsOutlastAnOutage(t *testing.T) {
	const replicas, partitions = 3, 64
	const outage = 3 * time.Minute
	simulateServiceOnEachBackend(t, func(_ *testing.T, s *service) {
		s.startReplicas(replicas, partitionNames(partitions), workUntilStopped)
		for _, r := range s.replicas {
			r.cutOff()
		}
		time.Sleep(outage)
		for _, r := range s.replicas {
			r.reconnect()
		}
		s.expectRunningAfter(s.lease+settleTime, partitions)
		s.expectEvenSharesAfter(time.Minute, partitions) // Even shares are less urgent.
	})
}

// At rest, a replica sends only a few requests a second, however many partitions and replicas the group has.
func TestSimulatedPartitionsCostNoRequestsAtRest(t *testing.T) {
	const (
		seconds     = 30              // for which requests are counted
		rosterReads = seconds         // The list of members is read once a second.
		peerChecks  = 2 * seconds / 2 // Two other members are checked every two seconds.
		randomTries = seconds / 5     // A random partition is tried every five seconds.
		slack       = 4               // for jitter, and rounds at the edges of the period
		maxRequests = rosterReads + peerChecks + randomTries + slack
	)
	for _, size := range []struct{ members, partitions int }{
		{members: 3, partitions: 6},
		{members: 3, partitions: 10_000},
		{members: 50, partitions: 1000},
	} {
		simulateService(t, withSessions, func(t *testing.T, s *service) {
			s.startReplicas(size.members, partitionNames(size.partitions), workUntilStopped)
			s.expectEvenSharesAfter(3*settleTime, size.partitions) // ample time to come to rest
			for _, r := range s.replicas {
				r.requests.Store(0)
			}
			time.Sleep(seconds * time.Second)
			for _, r := range s.replicas {
				if n := r.requests.Load(); n > maxRequests {
					t.Errorf("%+v: a member has sent %d requests in %d s, want at most %d", size, n, seconds, maxRequests)
				}
			}
		})
	}
}

// A replica is told to stop, but its functions hang and keep their locks. The others do not poll those partitions all
// the time, and still take them over once that replica is killed.
func TestSimulatedPartitionsOfAStoppingMemberAreNotPolledUntilItIsKilled(t *testing.T) {
	const healthyReplicas, partitions = 3, 64
	const seconds = 30               // for which requests are counted
	const maxRequests = 10 * seconds // Polling its share of 64/4 partitions once a second would exceed this.
	simulateServiceOnEachBackend(t, func(t *testing.T, s *service) {
		killed := make(chan struct{})
		s.startReplicas(healthyReplicas, partitionNames(partitions), workUntilStopped)
		s.startReplicas(1, partitionNames(partitions), func(context.Context, string) error {
			<-killed
			return nil
		})

		stopping := s.replicas[healthyReplicas] // the last one
		stopping.leave()
		s.replicas[0].requests.Store(0)
		time.Sleep(seconds * time.Second)
		if n := s.replicas[0].requests.Load(); n > maxRequests {
			t.Errorf("a member has sent %d requests in %d s, want at most %d", n, seconds, maxRequests)
		}

		stopping.crash()
		close(killed)
		s.expectEvenSharesAfter(s.lease+settleTime, partitions)
	})
}

// A process outside the group, such as an operator's script, holds the lock of one partition. Nothing tells the group
// when that lock is released, but the group finds the free partition in the end.
func TestAPartitionThatAStrangerHeldIsFound(t *testing.T) {
	const replicas, partitions = 3, 12
	const patience = 10 * time.Minute // The replicas search ever more rarely, with pauses of up to five minutes.
	simulateService(t, withSessions, func(t *testing.T, s *service) {
		h, err := open(t, &memory.Options{Server: s.server}).NewLock("outbox/p3").Acquire(t.Context())
		expectError(t, err, nil)
		s.startReplicas(replicas, partitionNames(partitions), workUntilStopped)
		s.expectRunningAfter(time.Minute, partitions-1)
		expectError(t, h.Release(t.Context()), nil)
		s.expectEvenSharesAfter(patience, partitions)
	})
}

// On a backend with watched leases, a dead holder's lease ends only after somebody has watched it for its whole length.
// Here the only replica crashes, and its successors have empty lists, so nobody watches. When one of them gets the
// list, it must keep trying until the leases have ended.
func TestSimulatedAPartitionWhoseDeadHolderNobodyHasWatchedRunsAgain(t *testing.T) {
	const successors, partitions = 3, 64
	simulateService(t, withWatchedLeases, func(t *testing.T, s *service) {
		first := s.startReplicas(1, partitionNames(partitions), workUntilStopped)[0]
		first.crash()
		successor := s.startReplicas(successors, nil, workUntilStopped)[0]
		time.Sleep(time.Minute) // far longer than the lease of 15 s
		expectError(t, successor.SetPartitions(partitionNames(partitions)), nil)
		s.expectRunningAfter(s.lease+2*settleTime, partitions) // 5 s to settle after the new list, and again after the leases
	})
}

// Holder tells a process that is no member which replica runs a partition, and that nobody holds an unknown one.
func TestAnybodyCanAskWhoHoldsAPartition(t *testing.T) {
	const replicas, partitions = 3, 6
	simulateService(t, withLeases, func(t *testing.T, s *service) {
		s.startReplicas(replicas, partitionNames(partitions), workUntilStopped)
		s.expectRunningAfter(0, partitions)
		outsider := core.NewPartitionGroup(open(t, &memory.Options{Server: s.server}), "outbox", nil)
		for _, partition := range partitionNames(partitions + 1) { // The last one is in no list.
			holder, held, err := outsider.Holder(t.Context(), partition)
			wantPID := slices.Index(s.replicas, s.running[partition]) + 1 // Replicas have the PIDs 1, 2, 3; 0 is nobody.
			if err != nil || held != (wantPID > 0) || holder.Owner.PID != wantPID {
				t.Errorf("%s: Holder returns %v, %v, %v; want the PID %d", partition, holder.Owner, held, err, wantPID)
			}
		}
	})
}

// A PartitionGroup refuses invalid names, too many partitions and a nil function before it sends any request. It
// accepts what is just within the limits.
func TestPartitionGroupRefusesBadInput(t *testing.T) {
	const (
		maxPartitions = 20_000                  // as documented at PartitionGroup
		maxLockName   = 64 << 10                // in bytes
		maxName       = maxLockName - len("g/") // The lock of a partition is named after the group and the partition.
	)
	p := open(t, &memory.Options{Fault: func(context.Context, memory.Message) error {
		t.Error("a request was sent")
		return nil
	}})

	// Invalid lists.
	for _, names := range [][]string{{"a", ""}, {"a", "b", "a"}, {"\xff"}, {strings.Repeat("a", maxName+1)}, partitionNames(maxPartitions + 1)} {
		expectError(t, core.NewPartitionGroup(p, "g", names).Run(t.Context(), workUntilStopped), core.ErrInvalid)
		expectError(t, core.NewPartitionGroup(p, "g", nil).SetPartitions(names), core.ErrInvalid)
	}

	// Lists at the limits.
	group := core.NewPartitionGroup(p, "g", nil)
	expectError(t, group.SetPartitions(partitionNames(maxPartitions)), nil)
	expectError(t, group.SetPartitions([]string{strings.Repeat("a", maxName)}), nil)

	// Invalid names of groups, a nil function, and an empty name of a partition.
	expectError(t, core.NewPartitionGroup(p, "", nil).Run(t.Context(), workUntilStopped), core.ErrInvalid)
	expectError(t, core.NewPartitionGroup(p, strings.Repeat("a", maxLockName), nil).SetPartitions(nil), core.ErrInvalid)
	expectError(t, group.Run(t.Context(), nil), core.ErrInvalid)
	_, err := core.NewPartitionGroup(p, "", nil).Members(t.Context())
	expectError(t, err, core.ErrInvalid)
	_, _, err = group.Holder(t.Context(), "")
	expectError(t, err, core.ErrInvalid)
}

// A mistake, such as a missing permission, ends Run at start-up, where it points to a wrong setting. Run can be called
// again once the permission is granted.
func TestAMistakeEndsAPartitionGroupOnlyAtFirst(t *testing.T) {
	for action, op := range map[string]memory.Op{"acquire": memory.OpClaim, "read": memory.OpReadWord, "write": memory.OpWriteWord} {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			group := core.NewPartitionGroup(u, "g", partitionNames(2))
			u.fail(fs.ErrPermission, op)
			if err := group.Run(t.Context(), workUntilStopped); !core.IsMistake(err) {
				t.Errorf("without the right to %s, Run returns %v, want a mistake", action, err)
			}

			u.repair()
			result := inBackground(func() error { return group.Run(t.Context(), workUntilStopped) })
			u.expectAfter(time.Minute) // Nothing is logged.
			expectError(t, u.Close(), nil)
			expectError(t, <-result, core.ErrClosed)
		})
	}
}

// Once a member has joined, a withdrawn permission is only logged, and so is the recovery. Run goes on until the
// provider is closed.
func TestAMistakeAfterJoiningAPartitionGroupIsOnlyLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		group := core.NewPartitionGroup(u, "g", partitionNames(2))
		result := inBackground(func() error { return group.Run(t.Context(), workUntilStopped) })
		u.expectAfter(time.Minute) // The member joins, and logs nothing.

		u.fail(fs.ErrPermission)
		u.expectAfter(time.Minute, "a partition group cannot update its members")
		u.repair()
		u.expectAfter(time.Minute, "the partition group can update its members again")
		expectError(t, u.Close(), nil)
		expectError(t, <-result, core.ErrClosed)
	})
}

// A PartitionGroup refuses a second Run while the first goes on.
func TestAPartitionGroupRefusesASecondRun(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)
		expectError(t, m.Run(t.Context(), workUntilStopped), core.ErrInvalid)
	})
}

// A member that cannot read the group's list of members never joins, but still runs partitions. That proves that its
// settings work, so a permission that is refused later does not end Run.
func TestAMistakeDoesNotEndAMemberThatRunsWithoutTheRoster(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		u.fail(core.ErrUnavailable, memory.OpReadWord) // The list of members is a stored value.
		started := make(chan struct{})
		start := sync.OnceFunc(func() { close(started) })
		result := inBackground(func() error {
			return core.NewPartitionGroup(u, "g", partitionNames(1)).Run(t.Context(), func(ctx context.Context, partition string) error {
				start()
				return workUntilStopped(ctx, partition)
			})
		})
		select {
		case <-started:
		case <-time.After(time.Minute):
			t.Fatal("no partition runs")
		}

		// All requests are refused for a minute. Only closing the provider ends Run.
		u.fail(fs.ErrPermission)
		time.Sleep(time.Minute)
		u.repair()
		expectError(t, u.Close(), nil)
		expectError(t, <-result, core.ErrClosed)
	})
}

// Without an observer, the group logs a function that returns too early, and a lost lock. The partition then runs again.
func TestFailedAndLostPartitionsAreLoggedAndRunAgain(t *testing.T) {
	for name, test := range map[string]struct {
		firstCall func(ctx context.Context, t *testing.T, u *unobserved) error
		wantLine  string
	}{
		"an early return": {
			firstCall: func(context.Context, *testing.T, *unobserved) error { return nil },
			wantLine:  "the function has returned nil before its context had ended",
		},
		"a lost lock": {
			firstCall: func(ctx context.Context, t *testing.T, u *unobserved) error {
				u.Break(t.Context(), core.KindLock, "g/a")
				<-ctx.Done()
				expectError(t, context.Cause(ctx), core.ErrLost)
				return errors.New("no checkpoint") // The loss explains this error, so it is not logged.
			},
			wantLine: "a partition was lost",
		},
	} {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			var calls atomic.Int64
			go core.NewPartitionGroup(u, "g", []string{"a"}).Run(t.Context(), func(ctx context.Context, partition string) error {
				if core.HandleOf(ctx, u.NewLock("g/a")) != core.Leading(ctx) { // Both give each call the hold of its partition.
					t.Errorf("%s: HandleOf and Leading differ", name)
				}
				if calls.Add(1) == 1 {
					return test.firstCall(ctx, t, u)
				}
				return workUntilStopped(ctx, partition)
			})
			u.expectAfter(time.Minute, test.wantLine)
			if n := calls.Load(); n != 2 {
				t.Errorf("%s: the function was called %d times, want 2", name, n)
			}
		})
	}
}

// A function fails while its member stops. Run returns the error of its context, so the function's error is logged.
func TestAnErrorOfAStoppingPartitionIsLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		ctx, stop := context.WithCancel(t.Context())
		result := inBackground(func() error {
			return core.NewPartitionGroup(u, "g", []string{"a"}).Run(ctx, func(ctx context.Context, _ string) error {
				<-ctx.Done()
				return errors.New("no checkpoint")
			})
		})
		u.expectAfter(time.Minute) // The partition starts, and nothing is logged.
		stop()
		u.expectAfter(time.Minute, "no checkpoint")
		expectError(t, <-result, context.Canceled)
	})
}

// Members of a healthy group often try a lock that another member holds. The observer must get no event with an error
// for that, or users would see false alarms. Three members start together, and leave a minute apart.
func TestAHealthyPartitionGroupSendsNoEventOfAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := open(t, &memory.Options{Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			if e.Err != nil {
				t.Errorf("the observer gets %+v", e)
			}
		})})
		var members sync.WaitGroup
		for i := range 3 { // They share the provider.
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+i)*time.Minute)
			members.Go(func() {
				defer cancel()
				expectError(t, core.NewPartitionGroup(p, "g", partitionNames(9)).Run(ctx, workUntilStopped), context.DeadlineExceeded)
			})
		}
		members.Wait()
	})
}

package core_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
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

const settleTime = 5 * time.Second

func TestSimulatedPartitionsMoveQuicklyAndNoMoreThanNeeded(t *testing.T) {
	for _, size := range []struct{ members, partitions int }{{1, 1}, {3, 64}, {10, 64}, {5, 2}, {16, 100}} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			forEachService(t, func(_ *testing.T, s *service) {
				n := size.partitions
				for range size.members {
					s.join(partitionNames(n), workUntilStopped)
				}
				s.expectBalanced(settleTime, n)
				s.expectStarts(n)

				for range 2 {
					s.join(partitionNames(n), workUntilStopped)
					s.expectBalanced(settleTime, n)
					shares, _ := s.shares()
					s.expectStarts(shares[len(shares)-1])
				}

				shares, _ := s.shares()
				s.replicas[0].leave()
				s.expectBalanced(settleTime, n)
				s.expectStarts(shares[0])

				shares, _ = s.shares()
				s.replicas[0].crash()
				s.expectBalanced(s.lease+settleTime, n)
				s.expectStarts(shares[0])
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

func TestSimulatedARolloutStopsNoPartitionForLong(t *testing.T) {
	forEachService(t, func(t *testing.T, s *service) {
		s.start(8, partitionNames(64), workUntilStopped)
		s.rollOut(partitionNames(64))
		s.expectBalanced(3*settleTime, 64)
		if s.longestGap > settleTime {
			t.Errorf("a partition has not run for %v", s.longestGap)
		}
	})
}

func TestSimulatedPartitionsComeToRestOnAnOverloadedServer(t *testing.T) {
	inService(t, withLeases, func(_ *testing.T, s *service) {
		s.requestCost = 2 * time.Millisecond
		s.start(24, partitionNames(400), workUntilStopped)
		s.rollOut(partitionNames(400))
		s.expectBalanced(90*time.Second, 400)
	})
}

func TestPartitionsUnderALimitOnWrites(t *testing.T) {
	inService(t, withWatchedLeases, func(_ *testing.T, s *service) {
		s.writtenAt = make(map[string]time.Time)
		s.lease = 30 * time.Second
		for range 3 {
			s.join(partitionNames(24), workUntilStopped)
		}
		s.expectBalanced(6*settleTime, 24)
		s.join(partitionNames(24), workUntilStopped)
		s.expectBalanced(6*settleTime, 24)
		s.replicas[0].leave()
		s.expectBalanced(6*settleTime, 24)
		s.replicas[0].crash()
		s.expectBalanced(s.lease+6*settleTime, 24)
	})
}

func TestSimulatedPartitionsOfSeveralCrashedMembersRunAgain(t *testing.T) {
	forEachService(t, func(_ *testing.T, s *service) {
		s.start(6, partitionNames(64), workUntilStopped)
		for range 4 {
			s.replicas[0].crash()
		}
		s.expectCovered(s.lease+settleTime, 64)
		s.expectBalanced(time.Minute, 64)

		s.replicas[0].crash()
		s.replicas[0].crash()
		s.join(partitionNames(64), workUntilStopped)
		s.expectCovered(s.lease+settleTime, 64)
	})
}

func TestSimulatedPartitionsWaitForSlowFunctions(t *testing.T) {
	const cleanUp = 40 * time.Second
	forEachService(t, func(t *testing.T, s *service) {
		slow := func(ctx context.Context, partition string) error {
			<-ctx.Done()
			time.Sleep(cleanUp)
			if err := core.WriteValue(context.WithoutCancel(ctx), core.Leading(ctx), partition); err != nil {
				t.Errorf("the last checkpoint fails: %v", err)
			}
			return nil
		}
		s.start(3, partitionNames(64), slow)
		s.expectStarts(64)
		last := s.join(partitionNames(64), slow)
		s.expectBalanced(cleanUp+settleTime, 64)
		s.expectStarts(16)
		last.leave()
		s.expectBalanced(cleanUp+settleTime, 64)
		s.expectStarts(16)
		expectError(t, <-last.result, context.Canceled)
	})
}

func TestSimulatedPartitionsFollowTheirList(t *testing.T) {
	forEachService(t, func(t *testing.T, s *service) {
		set := func(names []string, replicas ...*replica) {
			for _, r := range replicas {
				expectError(t, r.SetPartitions(names), nil)
			}
		}
		s.start(3, nil, workUntilStopped)
		set(partitionNames(64), s.replicas...)
		s.expectBalanced(settleTime, 64)
		s.expectStarts(64)
		set(partitionNames(65), s.replicas...)
		s.expectBalanced(settleTime, 65)
		s.expectStarts(1)

		// Each partition runs while any member has it in its list, and the group comes to rest.
		set(partitionNames(200), s.replicas[0])
		s.expectCovered(2*settleTime, 200)
		s.expectStarts(135)
		s.replicas[0].crash()
		s.join(partitionNames(200), workUntilStopped)
		s.expectCovered(s.lease+3*settleTime, 200)
		set(partitionNames(200), s.replicas...)
		s.expectBalanced(3*settleTime, 200)
		set(partitionNames(10), s.replicas[:2]...)
		s.expectCovered(3*settleTime, 200)
		set(partitionNames(10), s.replicas...)
		s.expectBalanced(3*settleTime, 10)
	})
}

func TestSimulatedPartitionsRunWithoutTheRoster(t *testing.T) {
	isInternal := func(name string) bool { return !strings.Contains(name, "outbox/") }
	forEachService(t, func(_ *testing.T, s *service) {
		s.start(3, partitionNames(64), workUntilStopped)
		s.expectStarts(64)
		for _, r := range s.replicas {
			r.failFor(isInternal)
		}
		s.expectStarts(0)
		s.replicas[0].crash()
		s.join(partitionNames(64), workUntilStopped).failFor(isInternal)
		s.expectCovered(s.lease+5*settleTime, 64)
		for _, r := range s.replicas {
			r.fails.Store(nil)
		}
		s.expectBalanced(time.Minute, 64)
	})
}

func TestSimulatedPartitionsOutlastAnOutage(t *testing.T) {
	forEachService(t, func(_ *testing.T, s *service) {
		s.start(3, partitionNames(64), workUntilStopped)
		for _, r := range s.replicas {
			r.cutOff()
		}
		time.Sleep(3 * time.Minute)
		for _, r := range s.replicas {
			r.fails.Store(nil)
		}
		s.expectCovered(s.lease+settleTime, 64)
		s.expectBalanced(time.Minute, 64)
	})
}

func TestSimulatedPartitionsCostNoRequestsAtRest(t *testing.T) {
	for _, size := range []struct{ members, partitions int }{{3, 6}, {3, 10_000}, {50, 1000}} {
		inService(t, withSessions, func(t *testing.T, s *service) {
			s.start(size.members, partitionNames(size.partitions), workUntilStopped)
			s.expectBalanced(15*time.Second, size.partitions)
			for _, r := range s.replicas {
				r.requests.Store(0)
			}
			time.Sleep(30 * time.Second)
			for _, r := range s.replicas {
				if n := r.requests.Load(); n > 70 {
					t.Errorf("%+v: a member has sent %d requests in 30 s", size, n)
				}
			}
		})
	}
}

func TestPartitionsReturnToAMemberWhileListsDiffer(t *testing.T) {
	inService(t, withLeases, func(t *testing.T, s *service) {
		s.start(3, partitionNames(64), workUntilStopped)
		s.start(1, partitionNames(63), workUntilStopped)
		s.replicas[0].cutOff()
		time.Sleep(40 * time.Second)
		s.replicas[0].fails.Store(nil)
		if shares := s.expectCovered(30*time.Second, 64); shares[0] < 15 {
			t.Errorf("the shares are %v", shares)
		}
	})
}

func TestSimulatedPartitionsOfAStoppingMemberAreNotPolledUntilItIsKilled(t *testing.T) {
	forEachService(t, func(t *testing.T, s *service) {
		killed := make(chan struct{})
		s.start(3, partitionNames(64), workUntilStopped)
		s.start(1, partitionNames(64), func(context.Context, string) error {
			<-killed
			return nil
		})
		stopping := s.replicas[3]
		stopping.leave()
		s.replicas[0].requests.Store(0)
		time.Sleep(30 * time.Second)
		if n := s.replicas[0].requests.Load(); n > 300 {
			t.Errorf("a member has sent %d requests in 30 s", n)
		}
		stopping.crash()
		close(killed)
		s.expectBalanced(s.lease+settleTime, 64)
	})
}

func TestAPartitionThatAStrangerHeldIsFound(t *testing.T) {
	inService(t, withSessions, func(t *testing.T, s *service) {
		h, err := open(t, &memory.Options{Server: s.server}).NewLock("outbox/p3").Acquire(t.Context())
		expectError(t, err, nil)
		s.start(3, partitionNames(12), workUntilStopped)
		s.expectCovered(time.Minute, 11)
		expectError(t, h.Release(t.Context()), nil)
		s.expectBalanced(10*time.Minute, 12)
	})
}

func TestSimulatedAPartitionWhoseDeadHolderNobodyHasWatchedRunsAgain(t *testing.T) {
	inService(t, withWatchedLeases, func(t *testing.T, s *service) {
		s.start(1, partitionNames(64), workUntilStopped)
		s.replicas[0].crash()
		s.start(3, nil, workUntilStopped)
		time.Sleep(time.Minute)
		expectError(t, s.replicas[0].SetPartitions(partitionNames(64)), nil)
		s.expectCovered(s.lease+2*settleTime, 64)
	})
}

func TestAnybodyCanAskWhoHoldsAPartition(t *testing.T) {
	inService(t, withLeases, func(t *testing.T, s *service) {
		s.start(3, partitionNames(6), workUntilStopped)
		s.expectCovered(0, 6)
		outsider := core.NewPartitionGroup(open(t, &memory.Options{Server: s.server}), "outbox", nil)
		for _, partition := range partitionNames(7) {
			holder, held, err := outsider.Holder(t.Context(), partition)
			if want := slices.Index(s.replicas, s.running[partition]) + 1; err != nil || held != (want > 0) || holder.Owner.PID != want {
				t.Errorf("%s: Holder returns %v, %v, %v; want replica %d", partition, holder.Owner, held, err, want)
			}
		}
	})
}

func TestPartitionGroupRefusesBadInput(t *testing.T) {
	p := open(t, &memory.Options{Fault: func(context.Context, memory.Message) error {
		t.Error("a request was sent")
		return nil
	}})
	for _, names := range [][]string{{"a", ""}, {"a", "b", "a"}, {"\xff"}, {strings.Repeat("a", 64<<10-1)}, partitionNames(20_001)} {
		expectError(t, core.NewPartitionGroup(p, "g", names).Run(t.Context(), workUntilStopped), core.ErrInvalid)
		expectError(t, core.NewPartitionGroup(p, "g", nil).SetPartitions(names), core.ErrInvalid)
	}
	expectError(t, core.NewPartitionGroup(p, "", nil).Run(t.Context(), workUntilStopped), core.ErrInvalid)
	group := core.NewPartitionGroup(p, "g", nil)
	expectError(t, group.SetPartitions(partitionNames(20_000)), nil)
	expectError(t, group.SetPartitions([]string{strings.Repeat("a", 64<<10-2)}), nil)
	expectError(t, core.NewPartitionGroup(p, strings.Repeat("a", 64<<10), nil).SetPartitions(nil), core.ErrInvalid)
	expectError(t, group.Run(t.Context(), nil), core.ErrInvalid)
	_, err := core.NewPartitionGroup(p, "", nil).Members(t.Context())
	expectError(t, err, core.ErrInvalid)
	_, _, err = group.Holder(t.Context(), "")
	expectError(t, err, core.ErrInvalid)
}

func TestAMistakeEndsAPartitionGroupOnlyAtFirst(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		group := core.NewPartitionGroup(u, "g", partitionNames(2))
		for _, op := range []memory.Op{memory.OpClaim, memory.OpReadWord, memory.OpWriteWord} {
			u.fail(fs.ErrPermission, op)
			if err := group.Run(t.Context(), workUntilStopped); !core.IsMistake(err) {
				t.Errorf("without the right to %s, Run returns %v", op, err)
			}
		}
		u.fail(nil)
		result := inBackground(func() error { return group.Run(t.Context(), workUntilStopped) })
		u.expectAfter(time.Minute)
		expectError(t, group.Run(t.Context(), workUntilStopped), core.ErrInvalid)
		u.fail(fs.ErrPermission)
		u.expectAfter(time.Minute, "cannot update its members")
		u.fail(nil)
		u.expectAfter(time.Minute, "can update its members again")
		expectError(t, u.Close(), nil)
		expectError(t, <-result, core.ErrClosed)
	})
}

func TestAMistakeDoesNotEndAMemberThatRunsWithoutTheRoster(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		u.fail(core.ErrUnavailable, memory.OpReadWord)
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
		u.fail(fs.ErrPermission)
		time.Sleep(time.Minute)
		u.fail(nil)
		expectError(t, u.Close(), nil)
		expectError(t, <-result, core.ErrClosed)
	})
}

func TestFailedAndLostPartitionsAreLoggedAndRunAgain(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		ctx, cancel := context.WithCancel(t.Context())
		var calls atomic.Int64
		result := inBackground(func() error {
			return core.NewPartitionGroup(u, "g", []string{"a"}).Run(ctx, func(ctx context.Context, _ string) error {
				if core.HandleOf(ctx, u.NewLock("g/a")) != core.Leading(ctx) {
					t.Error("HandleOf and Leading differ")
				}
				call := calls.Add(1)
				if call == 1 {
					return nil
				}
				<-ctx.Done()
				if call == 2 {
					expectError(t, context.Cause(ctx), core.ErrLost)
				}
				return errors.New("no checkpoint")
			})
		})
		u.expectAfter(time.Minute, "has returned nil")
		lose(t, u.Provider, "g/a")
		u.expectAfter(time.Minute, "a partition was lost")
		cancel()
		u.expectAfter(time.Minute, "no checkpoint")
		expectError(t, <-result, context.Canceled)
	})
}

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

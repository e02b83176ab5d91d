package core_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/roster"
	"github.com/distlock/distlock-go/core/memory"
)

// These tests follow the requests and events of single members. Package balance has the tests of their decisions.

func TestAPartitionGroupReportsItsCountsAndLeavesNothing(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.join(2, workUntilStopped)
		g.expect(1, "group_changed lock g: {2 0 0}")
		g.expect(1, "group_changed lock g: {2 2 0}")
		g.expect(0, "read failures")
		g.expectMembers("active 2")
		g.pass(10 * time.Second)
		g.expect(10, "read group")
		g.expect(0, "group_changed")
		g.expect(0, "write")
		g.after(m.leave, time.Millisecond)
		g.expect(1, "group_left lock g")
		g.expect(1, "release member")
		g.expect(0, "degraded")
		g.expectMembers()
		expectError(t, <-m.result, context.Canceled)
	})
}

func TestLogObserverShowsTheCountsOfAGroup(t *testing.T) {
	var log strings.Builder
	observer := core.LogObserver(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})))
	observer.Observe(t.Context(), core.Event{Type: core.EventGroupChanged, Partitions: core.PartitionCounts{Listed: 3, Running: 2}})
	if !strings.Contains(log.String(), "listed=3 running=2 failing=0") {
		t.Errorf("the line is %q", &log)
	}
}

func TestARemovedPartitionIsStoppedAndOfferedAtOnce(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.join(3, func(ctx context.Context, partition string) error {
			<-ctx.Done()
			return map[string]error{"p0": nil, "p1": ctx.Err(), "p2": context.Cause(ctx)}[partition]
		})
		g.after(func() { expectError(t, m.SetPartitions(nil), nil) }, 100*time.Millisecond)
		g.expect(3, "release g/")
		if r := g.roster(); r.Current.Last == 0 {
			t.Error("nothing was offered")
		}
		g.expect(0, "degraded")
	})
}

func TestAPartitionThatDoesNotStopIsReported(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		m := g.join(1, func(context.Context, string) error {
			time.Sleep(2 * time.Minute)
			return nil
		})
		g.after(m.leave, 70*time.Second)
		g.expect(1, "degraded lock g/p0: a partition is still running")
		g.expect(1, "{1 0 1}")
		g.expectMembers("standby 1")
	})
}

func TestALostPartitionIsOfferedWhileItsFunctionHangs(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.join(1, func(context.Context, string) error {
			time.Sleep(10 * time.Second)
			return nil
		})
		g.after(func() { lose(t, g.provider, "g/p0") }, 100*time.Millisecond)
		g.expect(1, "write group")
	})
}

func TestAPanicInAPartitionEndsTheProcess(t *testing.T) {
	const inChild = "DISTLOCK_TEST_PANICKING_MEMBER"
	if os.Getenv(inChild) != "" {
		spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
			g.join(1, func(context.Context, string) error { panic("bad row") })
		})
		return
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	child := exec.CommandContext(t.Context(), self, "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
	child.Env = append(os.Environ(), inChild+"=1")
	output, err := child.CombinedOutput()
	if err == nil || !strings.Contains(string(output), "panic: bad row") {
		t.Errorf("the process ends with %v, want the panic; it has printed:\n%s", err, output)
	}
}

func TestAPanicInAPartitionIsRecordedBeforeTheProcessEnds(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.on("released lock g/p0", func(context.Context) error {
			g.fail("", errNetwork)
			runtime.Goexit() // This ends the panic, in place of the process.
			return nil
		})
		m := g.join(1, func(context.Context, string) error { panic("bad row") })
		g.expect(1, "degraded lock g/p0: a partition has failed, and runs again after a pause: panic: bad row")
		m.leave()
		<-m.result

		g.fail("", nil)
		called := make(chan struct{}, 1)
		g.join(1, func(ctx context.Context, partition string) error {
			called <- struct{}{}
			return workUntilStopped(ctx, partition)
		})
		began := time.Now()
		if <-called; time.Since(began) < 40*time.Second {
			t.Errorf("the function is called after %v", time.Since(began))
		}
	})
}

func TestOnlyTheFirstPanicOfAWorkingPartitionIsRecorded(t *testing.T) {
	for leaveAfter, recorded := range map[time.Duration]int{time.Millisecond: 0, 2 * time.Second: 1} {
		spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
			g.on("released lock g/", func(context.Context) error {
				runtime.Goexit() // This ends the panic, in place of the process.
				return nil
			})
			m := g.join(3, func(ctx context.Context, _ string) error {
				select {
				case <-ctx.Done():
				case <-time.After(2 * time.Second):
				}
				panic("a defective replica")
			})
			time.AfterFunc(leaveAfter, m.leave)
			g.pass(3 * time.Second)
			g.expect(recorded, "write failures")
		})
	}
}

func TestAPartitionGroupRecordsAPanicEvenIfItLeavesMeanwhile(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.on("degraded", func(context.Context) error {
			time.Sleep(2 * time.Second)
			g.on("released lock g/", func(context.Context) error {
				runtime.Goexit()
				return nil
			})
			return nil
		})
		m := g.join(1, func(context.Context, string) error { panic("bad row") })
		g.after(m.leave, 2*time.Second)
		if g.roster().FailingAt == 0 {
			t.Error("the roster does not show the panic")
		}
	})
}

func TestAFailedPartitionEndsItsContextAndPausesUnderItsLock(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		contexts := make(chan context.Context, 10)
		g.join(1, func(ctx context.Context, _ string) error {
			time.Sleep(500 * time.Millisecond)
			contexts <- ctx
			return errMail
		})
		expectError(t, (<-contexts).Err(), context.Canceled)
		g.expect(0, "release g/p0")
		g.pass(time.Second)
		g.expect(1, "acquired lock g/p0")
	})
}

func TestAMemberReportsThatItLeavesItsPartitionsToOthers(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.join(2, workUntilStopped)
		g.join(2, func(context.Context, string) error { return errMail })
		g.pass(15 * time.Second)
		g.expect(1, "degraded lock g: this member leaves its share")
		g.expectMembers("active 2", "standby 0")
		g.pass(10 * time.Second)
		g.expect(1, "recovered lock g")
	})
}

func TestTriesOfPartitionsThatHangAreReported(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.on("try g/", func(ctx context.Context) error { return workUntilStopped(ctx, "") })
		g.join(1, workUntilStopped)
		g.pass(30 * time.Second)
		g.expect(1, "a partition group cannot acquire partitions: ")
		g.expect(1, "no reply within 5s")
		g.after(func() { g.fail("", nil) }, 10*time.Second)
		g.expect(1, "recovered lock g")
	})
}

func TestAMemberThatLeavesDuringATryOfAPartitionIsUnlisted(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.on("try g/", func(ctx context.Context) error {
			time.Sleep(2 * time.Second)
			return ctx.Err()
		})
		m := g.join(1, func(context.Context, string) error {
			t.Error("the function is called")
			return nil
		})
		g.after(m.leave, 2*time.Second)
		g.expectMembers()
	})
}

func TestAMemberStaysListedIfAPartitionMayStillBeHeld(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		m := g.join(1, workUntilStopped)
		g.fail("release g/", errNetwork)
		g.after(m.leave, 20*time.Second)
		g.expectMembers("gone 1")
	})
}

func TestAMemberWithoutOpenFilesGivesUpPartitions(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.fail("try g/p4", syscall.EMFILE)
		g.join(5, workUntilStopped)
		g.expect(1, "degraded lock g: a partition group cannot acquire partitions")
		g.expect(1, "released lock g/")
	})
}

func TestAnInvalidPartitionEndsRun(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.fail("try g/", &core.BackendError{Class: core.Misconfigured, Err: core.ErrInvalid})
		m := g.join(1, workUntilStopped)
		m.leave()
		expectError(t, <-m.result, core.ErrInvalid)
	})
}

func TestADamagedRosterEndsAPartitionGroupOnlyAtFirst(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.join(1, workUntilStopped)
		g.setRoster("g2 ")
		late := g.join(1, workUntilStopped)
		late.leave()
		expectError(t, <-late.result, core.ErrInvalid)
		_, err := m.Members(t.Context())
		expectError(t, err, core.ErrInvalid)
		m.leave()
		expectError(t, <-m.result, context.Canceled)
	})
}

func TestOnlyAClosedProviderEndsAPartitionGroupThatHasJoined(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.join(1, workUntilStopped)
		for _, cause := range []error{core.ErrInvalid, errors.ErrUnsupported, errMail} {
			g.fail("read group", &core.BackendError{Class: core.Misconfigured, Err: cause})
			g.pass(10 * time.Second)
		}
		g.after(func() { g.provider.Close() }, 2*time.Second)
		m.leave()
		expectError(t, <-m.result, core.ErrClosed)
	})
}

func TestAPartitionGroupWaitsForABackendThatIsDownAtFirst(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.fail("read group", errNetwork)
		g.join(1, workUntilStopped)
		g.pass(10 * time.Second)
		g.after(func() { g.fail("", nil) }, 10*time.Second)
		g.expectMembers("active 1")
	})
}

func TestAPartitionGroupOutlastsABusyRoster(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.join(2, workUntilStopped)
		h := g.holdRoster()
		g.after(func() { expectError(t, m.SetPartitions(partitionNames(1)), nil) }, 10*time.Second)
		g.expect(1, "cannot update its members")
		g.after(func() { h.Release(t.Context()) }, 2*time.Second)
		if r := g.roster(); !r.Current.Partitions.Has(roster.HashOf("p1")) {
			t.Error("the offer was lost")
		}
		h = g.holdRoster()
		g.after(m.leave, 2*time.Second)
		g.after(func() { h.Release(t.Context()) }, time.Second)
		g.expectMembers()
	})
}

func TestANewMemberOfAPartitionGroupFindsTheDeadAtOnce(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		var r roster.Roster
		r.Activate(100, 0, true)
		r.Activate(101, 0, true)
		g.setRoster(roster.Encode(r))
		g.expectMembers("gone 0", "gone 0")
		g.slowDown("read group", 100*time.Millisecond)
		// The two deaths wake the member for one round or for two, so the start is up to 50 ms before or after 2 s.
		// If they were only found by the next regular watch, at 2 s, two more reads would follow.
		g.join(3, g.mustStartWithin(2150*time.Millisecond))
		g.expect(3, "acquired lock g/")
		g.expect(1, "release member:100")
		g.expect(1, "read member:100")
		g.pass(10 * time.Second)
		g.expectMembers("active 3")
	})
}

func TestAMemberOfAPartitionGroupReplacesItsLostID(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.join(2, workUntilStopped)
		r := g.roster()
		name := memberLockName(slices.Collect(r.Active.All())[0])
		lose(t, g.provider, name)
		g.hold(name)
		g.pass(2 * time.Second)
		g.expectMembers("active 2", "gone 2")
	})
}

func TestAPartitionBeyondTheShareIsFirstGivenBack(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.addPeers(0, 100)
		g.slowDown("release g/", 300*time.Millisecond)
		g.join(2, workUntilStopped)
		g.pass(2 * time.Second)
		g.expect(1, "released lock g/")
		g.pass(2 * time.Second)
		g.expect(1, "{2 2 0}")
	})
}

func TestAMemberOfAPartitionGroupWatchesTwoSessions(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.addPeers(0, 100, 101, 102)
		g.join(0, workUntilStopped)
		g.pass(2 * time.Second)
		g.expect(2, "try member")
	})
}

func TestSlowWritesOfTheRosterHardlyDelayPartitions(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.slowDown("write group", 100*time.Millisecond)
		m := g.join(2, g.mustStartWithin(2*time.Second))
		g.slowDown("write group", 2*time.Second)
		g.setRoster("") // The member must add itself again.
		g.addPeers(3, 100)
		g.pass(time.Second)
		g.expect(1, "release g/")
		m.leave()
	})
}

func TestAPartitionGroupLeavesNoRequestBehind(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.slowDown("read group", 4*time.Second)
		g.after(g.join(0, workUntilStopped).leave, time.Second)
		g.expect(0, "group_left")
	})
}

func TestHeartbeatsTellWhichMembersOfAPartitionGroupLive(t *testing.T) {
	inService(t, withWatchedLeases, func(t *testing.T, s *service) {
		s.start(2, nil, workUntilStopped)
		survivor := s.replicas[0]
		survivor.requests.Store(0)
		if time.Sleep(10 * time.Second); survivor.requests.Load() > 50 {
			t.Errorf("a member has sent %d requests in 10 s", survivor.requests.Load())
		}
		for range 20 {
			time.Sleep(200 * time.Millisecond)
			if members, _ := survivor.Members(t.Context()); strings.Count(fmt.Sprint(members), "active") != 2 {
				t.Fatalf("before the crash, the members are %v", members)
			}
		}
		s.replicas[1].crash()
		time.Sleep(settleTime)
		members, err := survivor.Members(t.Context())
		if text := fmt.Sprint(members); err != nil || !strings.Contains(text, "active") || !strings.Contains(text, "gone") {
			t.Errorf("the members are %s, %v", text, err)
		}
	})
}

func TestAMemberWithItsShareWatchesTheExpiredLeasesOfPartitions(t *testing.T) {
	inService(t, withWatchedLeases, func(t *testing.T, s *service) {
		s.start(1, partitionNames(6), workUntilStopped)
		s.replicas[0].crash()
		s.start(2, nil, workUntilStopped)
		time.Sleep(30 * time.Second)
		expectError(t, s.replicas[0].SetPartitions(partitionNames(14)), nil)
		s.expectCovered(s.lease+2*settleTime, 14)
	})
}

func TestProblemsAtTheReleaseOfAPartitionAreLogged(t *testing.T) {
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		p := open(t, &memory.Options{Server: u.server, Lease: time.Hour, Fault: func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpRelease && m.Name == "g/p1" {
				return errNetwork
			}
			return nil
		}})
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		go core.NewPartitionGroup(p, "g", partitionNames(2)).Run(ctx, func(ctx context.Context, partition string) error {
			<-ctx.Done()
			if partition == "p0" {
				time.Sleep(10 * time.Second)
				u.Break(t.Context(), core.KindLock, "g/p0")
			}
			return nil
		})
		u.expectAfter(20*time.Second, "a release was not confirmed", "a partition was lost")
	})
}

// onlyWaiters is a provider on which the lock of each name has no holder, and the semaphore has one.
type onlyWaiters struct{ *memory.Provider }

func (onlyWaiters) Inspect(context.Context, string) ([]core.Status, error) {
	return []core.Status{{Kind: core.KindSemaphore, Holders: []core.Holder{{}}}, {Kind: core.KindLock, Waiters: []core.Waiter{{}}}}, nil
}

func TestOnlyTheHolderOfItsLockHoldsAPartition(t *testing.T) {
	if _, held, err := core.NewPartitionGroup(onlyWaiters{}, "g", nil).Holder(t.Context(), "a"); held || err != nil {
		t.Errorf("Holder returns %v, %v", held, err)
	}
}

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

// A member reports its counts of partitions when they change. At rest it only reads the roster, the stored list of
// members. When it leaves, it reports that and removes itself from the roster.
func TestAPartitionGroupReportsItsCountsAndLeavesNothing(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		// The counts are reported before and after the partitions start. A healthy group reads no counts of failures.
		m := g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)
		g.expectRecorded(1, "event group_changed for group g: listed=2 running=0 failing=0")
		g.expectRecorded(1, "event group_changed for group g: listed=2 running=2 failing=0")
		g.expectRecorded(0, "request to read the failures of a partition")
		g.expectMembers("active, holds 2")

		// At rest, the roster is read once a second.
		const seconds = 10
		g.recordFor(seconds * time.Second)
		g.expectRecorded(seconds, "request to read the roster")
		g.expectRecorded(0, "event group_changed")
		g.expectRecorded(0, "write") // of anything

		// The member leaves, and releases the lock that shows it to be alive.
		g.recordAfter(m.leave, time.Millisecond)
		g.expectRecorded(1, "event group_left for group g")
		g.expectRecorded(1, "request to release the lock of member")
		g.expectRecorded(0, "event degraded")
		g.expectMembers() // none
		expectError(t, <-m.result, context.Canceled)
	})
}

// LogObserver writes the counts of partitions of an EventGroupChanged as attributes.
func TestLogObserverShowsTheCountsOfAGroup(t *testing.T) {
	var log strings.Builder
	observer := core.LogObserver(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})))
	observer.Observe(t.Context(), core.Event{Type: core.EventGroupChanged, Partitions: core.PartitionCounts{Listed: 3, Running: 2}})
	if want := "listed=3 running=2 failing=0"; !strings.Contains(log.String(), want) {
		t.Errorf("the line is %q, want %q in it", &log, want)
	}
}

// When its list becomes empty, a member stops and releases its partitions at once. It offers them to the others in the
// roster, the group's stored state. A function that is stopped may return nil, its context's error or the cause, and
// none of those counts as a failure.
func TestARemovedPartitionIsStoppedAndOfferedAtOnce(t *testing.T) {
	const partitions = 3
	const atOnce = 100 * time.Millisecond // far less than the second between a member's regular rounds
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(partitions), func(ctx context.Context, partition string) error {
			<-ctx.Done()
			return map[string]error{"p0": nil, "p1": ctx.Err(), "p2": context.Cause(ctx)}[partition]
		})
		g.recordAfter(func() { expectError(t, m.SetPartitions(nil), nil) }, atOnce)
		g.expectRecorded(partitions, "request to release partition")
		if r := g.roster(); r.Current.Last == 0 { // Offers are numbered from 1.
			t.Error("nothing was offered")
		}
		g.expectRecorded(0, "event degraded") // the event of a failure
	})
}

// A function that ignores its context is reported a minute after it was told to stop, and counts as failing. Its
// member, which wants to leave, stays listed as a standby that still holds the partition.
func TestAPartitionThatDoesNotStopIsReported(t *testing.T) {
	const reportAfter = time.Minute // as documented at PartitionCounts.Failing
	const slack = 10 * time.Second  // The member looks only every few seconds.
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(1), func(context.Context, string) error {
			time.Sleep(2 * reportAfter)
			return nil
		})
		g.recordAfter(m.leave, reportAfter+slack)
		g.expectRecorded(1, "event degraded for group g, partition p0: a partition is still running")
		g.expectRecorded(1, "listed=1 running=0 failing=1")
		g.expectMembers("standby, holds 1")
	})
}

// If the lock of a partition is lost, the member tells the others at once, by one write of the roster, the group's
// stored state. It does not wait for its function, which may hang.
func TestALostPartitionIsOfferedWhileItsFunctionHangs(t *testing.T) {
	const atOnce = 100 * time.Millisecond
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.joinAndRecordStartUp(partitionNames(1), func(context.Context, string) error {
			time.Sleep(10 * time.Second) // The function ignores its context.
			return nil
		})
		g.recordAfter(func() { lose(t, g.provider, "g/p0") }, atOnce)
		g.expectRecorded(1, "request to write the roster")
	})
}

// A panic in the function of a partition ends the process, as in any goroutine. The test runs itself as a child process
// to see that.
func TestAPanicInAPartitionEndsTheProcess(t *testing.T) {
	const inChild = "DISTLOCK_TEST_PANICKING_MEMBER"
	if os.Getenv(inChild) != "" {
		spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
			g.joinAndRecordStartUp(partitionNames(1), func(context.Context, string) error { panic("bad row") })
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

// Before a panic ends the process, the member reports it and stores the longest pause for the partition. So the next
// member does not call the function at once, and crash too.
func TestAPanicInAPartitionIsRecordedBeforeTheProcessEnds(t *testing.T) {
	const maxPause = time.Minute   // as documented at PartitionGroup.Run
	const slack = 20 * time.Second // the part of the pause that may pass while one member ends and the next joins
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		// The panic releases the lock on its way up. The process "dies" there: no later request gets through.
		g.on("event released for group g, partition p0", func(context.Context) error {
			g.failRequests("", errNetwork) // all of them
			runtime.Goexit()               // This ends the panic, in place of the process.
			return nil
		})
		m := g.joinAndRecordStartUp(partitionNames(1), func(context.Context, string) error { panic("bad row") })
		g.expectRecorded(1, "event degraded for group g, partition p0: a partition has failed, and runs again after a pause: panic: bad row")
		m.leave()
		<-m.result

		// The next member waits for the rest of the pause.
		g.repair()
		called := make(chan struct{}, 1)
		g.joinAndRecordStartUp(partitionNames(1), func(ctx context.Context, partition string) error {
			called <- struct{}{}
			return workUntilStopped(ctx, partition)
		})
		began := time.Now()
		<-called
		if took := time.Since(began); took < maxPause-slack {
			t.Errorf("the function is called after %v, want at least %v", took, maxPause-slack)
		}
	})
}

// A defective replica panics in all of its three partitions. Only the first panic is stored as a failure, so that the
// replica does not pause them all. If the functions panic because they are told to stop, none is stored.
func TestOnlyTheFirstPanicOfAWorkingPartitionIsRecorded(t *testing.T) {
	const worksFor = 2 * time.Second // The functions have worked for one second when the start-up ends.
	for _, test := range []struct {
		leaveAfter time.Duration // from the end of the start-up
		wantStored int           // failures
	}{
		{leaveAfter: time.Millisecond, wantStored: 0}, // The functions panic while they stop.
		{leaveAfter: worksFor, wantStored: 1},         // They have panicked by then.
	} {
		spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
			g.surviveThePanics()
			m := g.joinAndRecordStartUp(partitionNames(3), func(ctx context.Context, _ string) error {
				select {
				case <-ctx.Done():
				case <-time.After(worksFor):
				}
				panic("a defective replica")
			})
			time.AfterFunc(test.leaveAfter, m.leave)
			g.recordFor(worksFor + time.Second)
			g.expectRecorded(test.wantStored, "request to write the failures of a partition")
		})
	}
}

// A member is told to leave while a slow observer is still being told of a panic. The member must nevertheless note the
// failure in the roster, the group's stored state, so that the others pause the partition.
func TestAPartitionGroupRecordsAPanicEvenIfItLeavesMeanwhile(t *testing.T) {
	const observerTakes = 2 * time.Second // The start-up ends one second after the panic.
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.on("event degraded", func(context.Context) error { // the observer, when it is told of the panic
			time.Sleep(observerTakes)
			g.surviveThePanics()
			return nil
		})
		m := g.joinAndRecordStartUp(partitionNames(1), func(context.Context, string) error { panic("bad row") })
		g.recordAfter(m.leave, observerTakes)
		if g.roster().FailingAt == 0 { // the time of the last lasting failure, such as a panic
			t.Error("the roster does not show the panic")
		}
	})
}

// When a function fails, its context is cancelled, which stops the goroutines that it has started. The member keeps the
// lock during the first pause, so that the partition does not move, and then acquires it anew.
func TestAFailedPartitionEndsItsContextAndPausesUnderItsLock(t *testing.T) {
	const firstPause = time.Second            // as documented at PartitionGroup.Run
	const failsAfter = 500 * time.Millisecond // The start-up ends a second after the call, so during the pause.
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		contexts := make(chan context.Context, 10)
		g.joinAndRecordStartUp(partitionNames(1), func(ctx context.Context, _ string) error {
			time.Sleep(failsAfter)
			contexts <- ctx
			return errMail
		})
		expectError(t, (<-contexts).Err(), context.Canceled)
		g.expectRecorded(0, "request to release partition p0")
		g.recordFor(firstPause)
		g.expectRecorded(1, "event acquired for group g, partition p0")
	})
}

// A member on which every partition fails gives up its share for a while, so that a healthy member runs all partitions.
// It reports when that begins, and when it takes its share again.
func TestAMemberReportsThatItLeavesItsPartitionsToOthers(t *testing.T) {
	const partitions = 2
	const untilGivingUp = 10 * time.Second // at most: the member gets a partition, and fails three times
	const givesUpFor = 15 * time.Second    // the first time; see firstAside in package balance
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.joinAndRecordStartUp(partitionNames(partitions), workUntilStopped)
		g.joinAndRecordStartUp(partitionNames(partitions), func(context.Context, string) error { return errMail })

		// The second member gives up between 0 and untilGivingUp, and takes its share again givesUpFor later.
		// So at givesUpFor it is certain to be without a share, and untilGivingUp later it has taken it again.
		g.recordFor(givesUpFor)
		g.expectRecorded(1, "event degraded for group g: this member leaves its share")
		g.expectMembers("active, holds 2", "standby, holds 0")

		g.recordFor(untilGivingUp)
		g.expectRecorded(1, "event recovered for group g")
	})
}

// If the backend never replies to the tries for a partition's lock, the member reports that once, with the timeout as
// the reason. It also reports the recovery.
func TestTriesOfPartitionsThatHangAreReported(t *testing.T) {
	const tryTimeout = 5 * time.Second // a member's limit for one request
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.on("request to acquire partition", func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		})
		g.joinAndRecordStartUp(partitionNames(1), workUntilStopped)
		g.recordFor(6 * tryTimeout) // Several tries time out, but a problem is reported only once a minute.
		g.expectRecorded(1, "a partition group cannot acquire partitions: ")
		g.expectRecorded(1, "no reply within "+tryTimeout.String())

		g.recordAfter(g.repair, 2*tryTimeout)
		g.expectRecorded(1, "event recovered for group g")
	})
}

// A member is told to leave while a slow try for a partition's lock is under way. It waits for the reply, and does not
// start the partition. It then knows that it holds nothing, so it leaves no entry in the list of members.
func TestAMemberThatLeavesDuringATryOfAPartitionIsUnlisted(t *testing.T) {
	const tryTakes = 2 * time.Second // The start-up ends one second after the try has begun.
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.on("request to acquire partition", func(ctx context.Context) error {
			time.Sleep(tryTakes)
			return ctx.Err()
		})
		m := g.joinAndRecordStartUp(partitionNames(1), func(context.Context, string) error {
			t.Error("the function is called")
			return nil
		})
		g.recordAfter(m.leave, tryTakes)
		g.expectMembers() // none
	})
}

// If the release of a partition fails while a member leaves, the lock may still be held. The member stays listed as
// gone, like one that has crashed, so that the others keep looking after that partition.
func TestAMemberStaysListedIfAPartitionMayStillBeHeld(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(1), workUntilStopped)
		g.failRequests("request to release partition", errNetwork)
		g.recordAfter(m.leave, 20*time.Second) // ample time for the release to fail, and for Run to return
		g.expectMembers("gone, holds 1")
	})
}

// A member gets four partitions, and runs out of file descriptors at the fifth, as it can with lock files. It reports
// that, and releases a quarter of what it holds, so that it can still make the group's own requests. It then takes no
// partition for a minute, far longer than this test, so both happen only once.
func TestAMemberWithoutOpenFilesGivesUpPartitions(t *testing.T) {
	const held = 4
	partitions := partitionNames(held + 1)
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.failRequests("request to acquire partition "+partitions[held], syscall.EMFILE)
		g.joinAndRecordStartUp(partitions, workUntilStopped)
		g.expectRecorded(1, "event degraded for group g: a partition group cannot acquire partitions")
		g.expectRecorded(held/4, "event released for group g, partition")
	})
}

// If the backend does not allow the name of a partition's lock, no retry can help, so Run returns ErrInvalid.
func TestAnInvalidPartitionEndsRun(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.failRequests("request to acquire partition", &core.BackendError{Class: core.Misconfigured, Err: core.ErrInvalid})
		m := g.joinAndRecordStartUp(partitionNames(1), workUntilStopped)
		m.leave() // If Run were still running, it would now return Canceled.
		expectError(t, <-m.result, core.ErrInvalid)
	})
}

// If the roster, the stored list of members, cannot be decoded, a new member fails with ErrInvalid, and so does
// Members. A member that has already joined keeps running.
func TestADamagedRosterEndsAPartitionGroupOnlyAtFirst(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(1), workUntilStopped)
		g.setRoster("g2 ") // no valid encoding

		// Run returns Canceled after leave only if it was still running.
		late := g.joinAndRecordStartUp(partitionNames(1), workUntilStopped)
		late.leave()
		expectError(t, <-late.result, core.ErrInvalid)
		_, err := m.Members(t.Context())
		expectError(t, err, core.ErrInvalid)
		m.leave()
		expectError(t, <-m.result, context.Canceled)
	})
}

// Once a member has joined, no error in reading the group's stored state ends Run, not even one that looks permanent.
// Closing the provider does end it.
func TestOnlyAClosedProviderEndsAPartitionGroupThatHasJoined(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(1), workUntilStopped)
		for _, cause := range []error{core.ErrInvalid, errors.ErrUnsupported, errMail} {
			g.failRequests("request to read the roster", &core.BackendError{Class: core.Misconfigured, Err: cause})
			g.recordFor(10 * time.Second) // The member reads once a second.
		}
		g.recordAfter(func() { g.provider.Close() }, 2*time.Second)
		m.leave() // If Run were still running, it would now return Canceled.
		expectError(t, <-m.result, core.ErrClosed)
	})
}

// An outage at start-up does not end Run. The member joins, and runs its partition, once it can read the group's stored
// state.
func TestAPartitionGroupWaitsForABackendThatIsDownAtFirst(t *testing.T) {
	const outage, patience = 10 * time.Second, 10 * time.Second
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.failRequests("request to read the roster", errNetwork)
		g.joinAndRecordStartUp(partitionNames(1), workUntilStopped)
		g.recordFor(outage)
		g.recordAfter(g.repair, patience)
		g.expectMembers("active, holds 1")
	})
}

// The roster, the group's stored state, is written under a lock, which a paused process may keep. A member reports that
// it cannot write, and makes up for its writes once the lock is free.
func TestAPartitionGroupOutlastsABusyRoster(t *testing.T) {
	const reportAfter = 5 * time.Second // of failed writes
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)

		// The member drops p1 from its list. Its offer of p1 to the others has to wait for the roster.
		h := g.holdRoster()
		g.recordAfter(func() { expectError(t, m.SetPartitions(partitionNames(1)), nil) }, 2*reportAfter)
		g.expectRecorded(1, "cannot update its members")
		g.recordAfter(func() { h.Release(t.Context()) }, 2*time.Second)
		if r := g.roster(); !r.Current.Partitions.Has(roster.HashOf("p1")) {
			t.Error("the offer was lost")
		}

		// A member that leaves waits up to three seconds for the roster, and then removes its entry.
		h = g.holdRoster()
		g.recordAfter(m.leave, 2*time.Second)
		g.recordAfter(func() { h.Release(t.Context()) }, time.Second)
		g.expectMembers() // none
	})
}

// The roster, the stored list of members, still has two members that died long ago. A new member finds them dead as
// soon as it has joined, so they do not delay its start. It takes all partitions, and later removes the dead from the
// roster.
func TestANewMemberOfAPartitionGroupFindsTheDeadAtOnce(t *testing.T) {
	const partitions = 3
	const deadID, otherDeadID = 100, 101
	const readTakes = 100 * time.Millisecond
	// The member waits 1.5 s for others to join, and its slow reads bring that to 2 s, give or take 50 ms. If it found
	// the dead only at its next regular check, at 2 s, two more reads would follow.
	const startLimit = 2*time.Second + readTakes*3/2
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		var r roster.Roster
		const anyList, isNewList = 0, true
		r.Activate(deadID, anyList, isNewList)
		r.Activate(otherDeadID, anyList, isNewList)
		g.setRoster(roster.Encode(r))
		g.expectMembers("gone, holds 0", "gone, holds 0")

		g.delayRequests("request to read the roster", readTakes)
		g.joinAndRecordStartUp(partitionNames(partitions), g.mustStartWithin(startLimit))
		g.expectRecorded(partitions, "event acquired for group g, partition")
		// It checks a dead member once: it gets and releases that member's lock, and reads its value, which says what the member held.
		g.expectRecorded(1, fmt.Sprint("request to release the lock of member ", deadID))
		g.expectRecorded(1, fmt.Sprint("request to read the lock of member ", deadID))

		g.recordFor(10 * time.Second) // The dead stay listed for a few seconds, until their holds must have ended.
		g.expectMembers("active, holds 3")
	})
}

// A member holds a lock for its ID, which shows that it lives. If it loses that lock and somebody else takes it, the
// member joins again under a new ID, and keeps its partitions.
func TestAMemberOfAPartitionGroupReplacesItsLostID(t *testing.T) {
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)
		r := g.roster()
		onlyID := slices.Collect(r.Active.All())[0]
		name := memberLockName(onlyID)
		lose(t, g.provider, name)
		g.hold(name)
		g.recordFor(2 * time.Second) // The member checks its ID once a second.

		// The new ID is active. The old one is still listed, with the partitions that it had when it was last heard of.
		g.expectMembers("active, holds 2", "gone, holds 2")
	})
}

// Two members share two partitions, but the other member never takes its own. This member finds that partition free,
// and first releases it again, to give the other a chance. When it finds the partition free a second time, it runs
// both.
func TestAPartitionBeyondTheShareIsFirstGivenBack(t *testing.T) {
	const recheck = 2 * time.Second // between a member's two looks at a free partition
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.addIdlePeers(1)
		g.delayRequests("request to release partition", 300*time.Millisecond) // The time until the second look counts from the end of this.
		g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)

		// The first look.
		g.recordFor(recheck)
		g.expectRecorded(1, "event released for group g, partition")

		// The second look.
		g.recordFor(recheck)
		g.expectRecorded(1, "listed=2 running=2 failing=0")
	})
}

// A member checks that others live by trying their locks. Without leases it checks two of them in each round, and not
// all. One would be too few, because a paused process keeps its lock and checks nobody.
func TestAMemberOfAPartitionGroupWatchesTwoSessions(t *testing.T) {
	const round = 2 * time.Second // between a member's checks
	const peers, wantChecked = 3, 2
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) { // Its backend has no leases.
		g.addIdlePeers(peers)
		g.joinAndRecordStartUp(nil, workUntilStopped) // It needs no partitions for that.
		g.recordFor(round)
		g.expectRecorded(wantChecked, "request to acquire the lock of member")
	})
}

// A member acts on what it has read in the roster, the stored list of members, without waiting for its own slow writes.
func TestSlowWritesOfTheRosterHardlyDelayPartitions(t *testing.T) {
	const partitions = 2
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		// A new member waits 1.5 s for others to join. Slow writes must not add more than half a second.
		g.delayRequests("request to write the roster", 100*time.Millisecond)
		m := g.joinAndRecordStartUp(partitionNames(partitions), g.mustStartWithin(2*time.Second))

		// A peer asks for a partition. The member reads that within a second, and releases one, during its own slow write.
		g.delayRequests("request to write the roster", 2*time.Second)
		g.setRoster("") // The member must add itself again, which causes that write.
		// The roster has the sum of what members have asked for. The member has seen its own request, so this is one more.
		const askedInAll = partitions + 1
		const peerID = 100
		g.addPeers(askedInAll, peerID)
		g.recordFor(time.Second)
		g.expectRecorded(1, "request to release partition")
		m.leave()
	})
}

// A member that is told to leave waits for its requests that are under way, even if they ignore their context. Until
// then it does not report that it has left.
func TestAPartitionGroupLeavesNoRequestBehind(t *testing.T) {
	const period = time.Second
	const readTakes = startUpTime + period*3/2 // The first read ends in the second period after the start-up.
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.delayRequests("request to read the roster", readTakes)
		m := g.joinAndRecordStartUp(nil, workUntilStopped)
		g.recordAfter(m.leave, period)
		g.expectRecorded(0, "event group_left")
		g.recordFor(period)
		g.expectRecorded(1, "event group_left")
	})
}

// On a backend whose leases end only after somebody has watched them, members send heartbeats. Those cost few requests
// and raise no false alarm. They show a crash within settleTime, long before the lease ends.
func TestHeartbeatsTellWhichMembersOfAPartitionGroupLive(t *testing.T) {
	const seconds = 10 // for which requests are counted
	// Each second a member reads the list of members, writes a heartbeat and reads its peer's. Renewals add a few.
	const maxRequests = 5 * seconds
	simulateService(t, withWatchedLeases, func(t *testing.T, s *service) {
		s.startReplicas(2, nil, workUntilStopped)
		survivor := s.replicas[0]

		survivor.requests.Store(0)
		time.Sleep(seconds * time.Second)
		if n := survivor.requests.Load(); n > maxRequests {
			t.Errorf("a member has sent %d requests in %d s, want at most %d", n, seconds, maxRequests)
		}

		// Both members are active at each moment of several heartbeats.
		for range 20 {
			time.Sleep(200 * time.Millisecond)
			if members, _ := survivor.Members(t.Context()); strings.Count(fmt.Sprint(members), "active") != 2 {
				t.Fatalf("before the crash, the members are %v, want both active", members)
			}
		}

		s.replicas[1].crash()
		time.Sleep(settleTime)
		members, err := survivor.Members(t.Context())
		if text := fmt.Sprint(members); err != nil || !strings.Contains(text, "active") || !strings.Contains(text, "gone") {
			t.Errorf("the members are %s, %v; want one active and one gone", text, err)
		}
	})
}

// With watched leases, a dead holder's lease ends only after somebody has watched it for its whole length. One of two
// members gets a list in which it can fill its share with free partitions. It must still watch those of a dead member,
// because nobody else has them in a list.
func TestAMemberWithItsShareWatchesTheExpiredLeasesOfPartitions(t *testing.T) {
	const heldByDead = 6
	const partitions = 14 // The share is 7, and 8 are free.
	simulateService(t, withWatchedLeases, func(t *testing.T, s *service) {
		s.startReplicas(1, partitionNames(heldByDead), workUntilStopped)
		s.replicas[0].crash()
		s.startReplicas(2, nil, workUntilStopped)
		time.Sleep(30 * time.Second) // The leases look expired by now, but nobody has watched them.
		expectError(t, s.replicas[0].SetPartitions(partitionNames(partitions)), nil)
		s.expectRunningAfter(s.lease+2*settleTime, partitions) // The group settles after the new list, and after the leases.
	})
}

// A member stops, and has no observer. The release of p1 fails, and the lock of p0 is broken while its function cleans
// up, which only the release detects. No caller sees those errors, so both are logged.
func TestProblemsAtTheReleaseOfAPartitionAreLogged(t *testing.T) {
	const stopAfter, cleanUp = 5 * time.Second, 10 * time.Second
	const slack = 5 * time.Second
	testUnobserved(t, func(t *testing.T, u *unobserved) {
		p := open(t, &memory.Options{Server: u.server, Lease: time.Hour, Fault: func(_ context.Context, m memory.Message) error {
			if m.Op == memory.OpRelease && m.Name == "g/p1" {
				return errNetwork
			}
			return nil
		}})
		ctx, cancel := context.WithTimeout(t.Context(), stopAfter)
		defer cancel()
		go core.NewPartitionGroup(p, "g", partitionNames(2)).Run(ctx, func(ctx context.Context, partition string) error {
			<-ctx.Done()
			if partition == "p0" {
				time.Sleep(cleanUp)
				u.Break(t.Context(), core.KindLock, "g/p0")
			}
			return nil
		})
		u.expectAfter(stopAfter+cleanUp+slack, "a release was not confirmed", "a partition was lost")
	})
}

// onlyWaiters is a provider on which the lock of each name has no holder, and the semaphore has one.
type onlyWaiters struct{ *memory.Provider }

func (onlyWaiters) Inspect(context.Context, string) ([]core.Status, error) {
	return []core.Status{{Kind: core.KindSemaphore, Holders: []core.Holder{{}}}, {Kind: core.KindLock, Waiters: []core.Waiter{{}}}}, nil
}

// Holder counts neither a waiter for the partition's lock nor the holder of a semaphore with the same name. The fake
// provider reports exactly those two.
func TestOnlyTheHolderOfItsLockHoldsAPartition(t *testing.T) {
	if _, held, err := core.NewPartitionGroup(onlyWaiters{}, "g", nil).Holder(t.Context(), "a"); held || err != nil {
		t.Errorf("Holder returns %v, %v; want false, nil", held, err)
	}
}

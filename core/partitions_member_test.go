package core_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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

// At rest, a member reads the roster, the stored list of members, once a second. It writes and reports nothing.
func TestAMemberAtRestOnlyReadsTheRoster(t *testing.T) {
	const seconds = 10
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)
		g.recordFor(seconds * time.Second)
		g.expectRecorded(seconds, "request to read the roster")
		g.expectRecorded(0, "event group_changed")
		g.expectRecorded(0, "write") // of anything
	})
}

// The observer learns of the start and of the exit of a member.
func TestAPartitionGroupReportsItsCountsAndLeavesNothing(t *testing.T) {
	// A member reports its counts of partitions when they change: here before and after its two partitions start. In a
	// healthy group it spends no request on reading their stored failures.
	t.Run("start", func(t *testing.T) {
		spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
			g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)
			g.expectRecorded(1, "event group_changed for group g: listed=2 running=0 failing=0")
			g.expectRecorded(1, "event group_changed for group g: listed=2 running=2 failing=0")
			g.expectRecorded(0, "request to read the failures of a partition")
			g.expectMembers("active, holds 2")
		})
	})

	// A member that leaves reports that, releases the lock that shows it to be alive, and is no longer listed.
	t.Run("exit", func(t *testing.T) {
		spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
			m := g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)
			g.recordAfter(m.leave, time.Millisecond)
			g.expectRecorded(1, "event group_left for group g")
			g.expectRecorded(1, "request to release the lock of member")
			g.expectRecorded(0, "event degraded")
			g.expectMembers() // none
			expectError(t, <-m.result, context.Canceled)
		})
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

// When a function fails, its context is cancelled, which stops the goroutines that it has started. The member keeps the
// lock during the first pause, so that the partition does not move, and then acquires it anew.
func TestAFailedPartitionEndsItsContextAndPausesUnderItsLock(t *testing.T) {
	const firstPause = time.Second // as documented at PartitionGroup.Run
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		failedCalls := make(chan context.Context, 10) // with room for the later calls
		g.join(partitionNames(1), func(ctx context.Context, _ string) error {
			failedCalls <- ctx
			return errMail
		})
		first := <-failedCalls

		// Halfway through the pause. The record goes back to the join.
		time.Sleep(firstPause / 2)
		expectError(t, first.Err(), context.Canceled)
		g.expectRecorded(0, "request to release partition p0")

		// Beyond the end of the pause.
		g.recordFor(firstPause)
		g.expectRecorded(1, "event acquired for group g, partition p0")
	})
}

// A member on which every partition fails gives up its share for a while, so that a healthy member runs all partitions.
// It reports when that begins, and when it takes its share again.
func TestAMemberReportsThatItLeavesItsPartitionsToOthers(t *testing.T) {
	const partitions = 2
	const givesUpFor = 15 * time.Second    // the product's period for the first time
	const givesUpWithin = 10 * time.Second // enough to get a partition, and fail three times
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.joinAndRecordStartUp(partitionNames(partitions), workUntilStopped)
		g.join(partitionNames(partitions), func(context.Context, string) error { return errMail })

		g.recordFor(givesUpWithin)
		g.expectRecorded(1, "event degraded for group g: this member leaves its share of partitions to the others")

		// However early it has given up, it is still without a share givesUpFor after its join.
		g.recordFor(givesUpFor - givesUpWithin)
		g.expectMembers("active, holds 2", "standby, holds 0")
		g.expectRecorded(0, "this member leaves its share") // no second report

		// However late it has given up, its period ends in this time.
		g.recordFor(givesUpWithin)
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
	const tryTakes = 2 * time.Second
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		tryBegun := make(chan struct{}, 1)
		g.on("request to acquire partition", func(ctx context.Context) error {
			tryBegun <- struct{}{}
			time.Sleep(tryTakes)
			return ctx.Err()
		})
		m := g.join(partitionNames(1), func(context.Context, string) error {
			t.Error("the function is called")
			return nil
		})
		<-tryBegun
		time.Sleep(tryTakes / 2)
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
	const reportAfter = 5 * time.Second // A member reports writes that have failed for so long.
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)

		// The member drops p1 from its list. Its offer of p1 to the others has to wait for the roster.
		h := g.holdRoster()
		g.recordAfter(func() { expectError(t, m.SetPartitions(partitionNames(1)), nil) }, 2*reportAfter)
		g.expectRecorded(1, "a partition group cannot update its members")

		g.recordAfter(func() { h.Release(t.Context()) }, 2*time.Second) // The member tries once a second.
		if offered := g.roster().Current.Partitions; !offered.Has(roster.HashOf("p1")) {
			t.Error("the offer was lost")
		}
	})
}

// A member leaves while another process holds the lock of the roster, the stored list of members. The member waits for
// that lock, and then removes its entry.
func TestALeavingMemberWaitsForABusyRoster(t *testing.T) {
	const maxWait = 3 * time.Second // of a leaving member for the roster
	const busyFor = 2 * time.Second
	spyOnGroup(t, func(t *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(1), workUntilStopped)
		h := g.holdRoster()
		time.AfterFunc(busyFor, func() { h.Release(t.Context()) })
		g.recordAfter(m.leave, maxWait)
		g.expectMembers() // none
	})
}

// The roster, the stored list of members, still has two members that died long ago. A new member finds them dead as
// soon as it has joined, so they do not delay its start.
func TestANewMemberOfAPartitionGroupFindsTheDeadAtOnce(t *testing.T) {
	const (
		partitions  = 3
		readTakes   = 100 * time.Millisecond
		normalStart = 2 * time.Second           // A new member waits 1.5 s for others, and its slow reads add 0.5 s.
		lateStart   = normalStart + 2*readTakes // if only its next regular check found the dead
		startLimit  = lateStart - readTakes/2
	)
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.listDeadMembers(100, 101)
		g.delayRequests("request to read the roster", readTakes)
		g.joinAndRecordStartUp(partitionNames(partitions), g.mustStartWithin(startLimit))
		g.expectRecorded(partitions, "event acquired for group g, partition")
	})
}

// A new member checks a dead member only once, and later removes the dead from the roster, the stored list of members.
func TestANewMemberOfAPartitionGroupRemovesTheDead(t *testing.T) {
	const deadID, otherDeadID = 100, 101
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.listDeadMembers(deadID, otherDeadID)
		g.expectMembers("gone, holds 0", "gone, holds 0")

		// A member checks the others when it starts, and again when it has joined. If joining took no time, the scheduler
		// would decide whether the first of these checks already knows the dead.
		g.delayRequests("request to read the roster", time.Millisecond)

		// A check takes and releases the dead member's lock, and reads from its value what that member held.
		g.joinAndRecordStartUp(partitionNames(3), workUntilStopped)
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
		// A slow release must postpone the second look, and not cancel it.
		g.delayRequests("request to release partition", 300*time.Millisecond)
		g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)

		// At the first look, it gives the partition back.
		g.recordFor(recheck)
		g.expectRecorded(1, "event released for group g, partition")

		// At the second look, it keeps the partition, and reports that it runs both.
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

// Slow writes of the roster, the stored list of members, hardly delay the start of a new member's partitions.
func TestSlowWritesOfTheRosterHardlyDelayPartitions(t *testing.T) {
	const waitForOthers = 1500 * time.Millisecond // the wait of each new member before it takes partitions
	const writeTakes = 100 * time.Millisecond
	const maxDelay = 5 * writeTakes
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		g.delayRequests("request to write the roster", writeTakes)
		g.joinAndRecordStartUp(partitionNames(2), g.mustStartWithin(waitForOthers+maxDelay))
		g.expectMembers("active, holds 2")
	})
}

// A peer asks for a partition in the roster, the group's stored state. The member releases one as soon as it has read
// that, although its own slow write of the roster is still under way.
func TestAMemberHandsOverAPartitionDuringASlowWriteOfTheRoster(t *testing.T) {
	const peerID = 100
	const readInterval = time.Second // of the roster
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		m := g.joinAndRecordStartUp(partitionNames(2), workUntilStopped)
		g.delayRequests("request to write the roster", 2*readInterval) // The write outlasts the time that is recorded below.

		// The new roster has only the peer, so at its next read the member begins a write to add itself again.
		// The roster counts all requests for partitions, and a member releases as many as that count has grown by.
		countThatTheMemberKnows := g.roster().Wanted
		g.setRoster("")
		g.addPeers(countThatTheMemberKnows+1, peerID)

		g.recordFor(readInterval)
		g.expectRecorded(1, "request to write the roster")
		g.expectRecorded(1, "request to release partition")
		m.leave()
	})
}

// A member that is told to leave waits for its requests that are under way, even if they ignore their context. Until
// then it does not report that it has left.
func TestAPartitionGroupLeavesNoRequestBehind(t *testing.T) {
	spyOnGroup(t, func(_ *testing.T, g *spiedGroup) {
		reply := make(chan struct{})
		g.on("request to read the roster", func(context.Context) error { // the stored list of members
			<-reply
			return nil
		})
		m := g.joinAndRecordStartUp(nil, workUntilStopped)

		g.recordAfter(m.leave, time.Second)
		g.expectRecorded(0, "event group_left")

		g.recordAfter(func() { close(reply) }, 500*time.Millisecond)
		g.expectRecorded(1, "event group_left")
	})
}

// On a backend whose leases end only after somebody has watched them, members send heartbeats. Those raise no false
// alarm, and show a crash long before the lease of 15 s ends.
func TestHeartbeatsTellWhichMembersOfAPartitionGroupLive(t *testing.T) {
	const noticedWithin = 5 * time.Second
	simulateService(t, withWatchedLeases, func(t *testing.T, s *service) {
		replicas := s.startReplicas(2, nil, workUntilStopped)
		survivor, victim := replicas[0], replicas[1]

		// Both members are active at each moment of several heartbeats, which come once a second.
		for range 20 {
			time.Sleep(200 * time.Millisecond)
			if members, _ := survivor.Members(t.Context()); strings.Count(fmt.Sprint(members), "active") != 2 {
				t.Fatalf("before the crash, the members are %v, want both active", members)
			}
		}

		victim.crash()
		time.Sleep(noticedWithin)
		members, err := survivor.Members(t.Context())
		if text := fmt.Sprint(members); err != nil || !strings.Contains(text, "active") || !strings.Contains(text, "gone") {
			t.Errorf("the members are %s, %v; want one active and one gone", text, err)
		}
	})
}

// On a backend whose leases end only after somebody has watched them, members send heartbeats. Those cost few requests.
func TestHeartbeatsOfAPartitionGroupCostFewRequests(t *testing.T) {
	const seconds = 10 // for which requests are counted
	// Each second a member reads the list of members, writes a heartbeat and reads its peer's. Renewals add a few.
	const maxRequests = 5 * seconds
	simulateService(t, withWatchedLeases, func(t *testing.T, s *service) {
		member := s.startReplicas(2, nil, workUntilStopped)[0]
		member.requests.Store(0)
		time.Sleep(seconds * time.Second)
		if n := member.requests.Load(); n > maxRequests {
			t.Errorf("a member has sent %d requests in %d s, want at most %d", n, seconds, maxRequests)
		}
	})
}

// With watched leases, a dead holder's lease ends only after somebody has watched it for its whole length. One of two
// members gets a list in which it can fill its share with free partitions. It must still watch those of a dead member,
// because nobody else has them in a list.
func TestAMemberWithItsShareWatchesTheExpiredLeasesOfPartitions(t *testing.T) {
	const heldByDead = 6
	const partitions = 14 // The 8 that are free exceed a share of 14/2.
	simulateService(t, withWatchedLeases, func(t *testing.T, s *service) {
		first := s.startReplicas(1, partitionNames(heldByDead), workUntilStopped)[0]
		first.crash()
		successor := s.startReplicas(2, nil, workUntilStopped)[0]
		time.Sleep(30 * time.Second) // The leases of 15 s look expired by now, but nobody has watched them.
		expectError(t, successor.SetPartitions(partitionNames(partitions)), nil)
		s.expectRunningAfter(s.lease+2*settleTime, partitions) // 5 s to settle after the new list, and again after the leases
	})
}

// No caller sees the errors of the releases of a member that stops. So without an observer, they are logged.
func TestProblemsAtTheReleaseOfAPartitionAreLogged(t *testing.T) {
	const stopAfter = 5 * time.Second // The partition runs by then.
	const slack = 5 * time.Second

	t.Run("the release fails", func(t *testing.T) {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			p := open(t, &memory.Options{Server: u.server, Lease: time.Hour, Fault: func(_ context.Context, m memory.Message) error {
				if m.Op == memory.OpRelease && m.Name == "g/a" {
					return errNetwork
				}
				return nil
			}})
			ctx, cancel := context.WithTimeout(t.Context(), stopAfter)
			defer cancel()
			go core.NewPartitionGroup(p, "g", []string{"a"}).Run(ctx, workUntilStopped)
			const patience = 10 * time.Second // ample time for the release to give up
			u.expectAfter(stopAfter+patience+slack, "a release was not confirmed, and goes on in the background")
		})
	})

	t.Run("the release finds the lock broken", func(t *testing.T) {
		testUnobserved(t, func(t *testing.T, u *unobserved) {
			p := open(t, &memory.Options{Server: u.server, Lease: time.Hour}) // No renewal comes in time to notice.
			ctx, cancel := context.WithTimeout(t.Context(), stopAfter)
			defer cancel()
			go core.NewPartitionGroup(p, "g", []string{"a"}).Run(ctx, func(ctx context.Context, _ string) error {
				<-ctx.Done()
				u.Break(t.Context(), core.KindLock, "g/a") // as an operator might, while the function cleans up
				return nil
			})
			u.expectAfter(stopAfter+slack, "a partition was lost")
		})
	})
}

// A fixedInspection is a provider whose Inspect gives the same answer for each name.
type fixedInspection struct {
	*memory.Provider
	answer []core.Status
}

func (p fixedInspection) Inspect(context.Context, string) ([]core.Status, error) {
	return p.answer, nil
}

// Holder counts neither a waiter for the partition's lock nor the holder of a semaphore with the same name.
func TestOnlyTheHolderOfItsLockHoldsAPartition(t *testing.T) {
	p := fixedInspection{answer: []core.Status{
		{Kind: core.KindSemaphore, Holders: []core.Holder{{}}},
		{Kind: core.KindLock, Waiters: []core.Waiter{{}}},
	}}
	if _, held, err := core.NewPartitionGroup(p, "g", nil).Holder(t.Context(), "a"); held || err != nil {
		t.Errorf("Holder returns %v, %v; want false, nil", held, err)
	}
}

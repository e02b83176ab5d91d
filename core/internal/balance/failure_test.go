package balance

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

func (w *world) failures(count uint32) roster.Failures {
	return roster.Failures{Count: count, Last: w.now.Unix()}
}

// fail ends a run with that failure in a row, and returns its pause.
func (w *world) fail(name string, count uint32) time.Duration {
	run := w.run(name)
	defer w.Ended(w.now, run, true)
	return w.Failed(w.now, run, w.failures(count))
}

func TestTheFirstFailuresMoveNothing(t *testing.T) {
	w := atRest(t, "ab", 1)
	w.free = "a"
	equal(t, w.Failed(w.now, w.run("a"), w.failures(2)), 2*s)
	w.expect(2*s, "")
	equal(t, w.plan.Counts, Counts{Listed: 2})
	w.Ended(w.now, w.run("a"), true)
	w.expect(s, "0 try A")
	equal(t, w.run("a").Begin(w.now, w.failures(2)), 0)
}

func TestAFailedPartitionThatWasToldToMoveIsOffered(t *testing.T) {
	w := atRest(t, "ab", 1)
	stop(w.now, w.run("a"))
	w.fail("a", 1)
	w.expect(s, "0 offer a")
}

// The end of Run's context cuts the pause short, so the run can end before Leave is called.
func TestALeavingMemberOffersAFailedPartition(t *testing.T) {
	w := atRest(t, "ab", 1)
	w.fail("a", 1)
	w.Leave(w.now)
	w.expect(s, "0 offer a")
}

func TestAPartitionThatKeepsFailingIsLeftToTheOthersFirst(t *testing.T) {
	w := atRest(t, "ab", 0)
	w.free = "a"
	equal(t, w.fail("a", 3), 0)
	w.expect(10*s, "0 offer a, 2.1 ask 1, 5.6 try A")
}

func TestAPartitionIsFailingUntilItHasDoneGoodWork(t *testing.T) {
	w := atRest(t, "ab", 0)
	equal(t, w.run("a").Begin(w.now, w.failures(4)), 8*s)
	w.pass(53 * s)
	equal(t, w.plan.Counts, Counts{Listed: 2, Running: 1, Failing: 1})
	w.pass(s)
	equal(t, w.plan.Counts, Counts{Listed: 2, Running: 2})
}

func TestAFailingPartitionDisplacesOnlyFailingOnes(t *testing.T) {
	w := atRest(t, "ab", 0)
	w.run("a").startedAt = w.now
	w.run("a").Begin(w.now, w.failures(3))
	w.join(1)
	w.roster.Wanted++
	w.expect(s, "")
	w.run("b").Begin(w.now, w.failures(3))
	w.roster.Wanted++
	w.expect(4*s, "") // Both pause.
	w.roster.Wanted++
	w.expect(s, "0 move b")
}

func TestAMemberStandsAsideOnlyIfNothingWorks(t *testing.T) {
	w := atRest(t, "abcdefgh", 1)
	w.run("c").Begin(w.now, w.failures(7))
	w.run("d").stuck = true
	w.fail("a", 3)
	w.pass(s)
	equal(t, w.plan.StandsAside, nil)
	w.fail("b", 3)
	w.pass(10 * s)
	equal(t, w.plan.StandsAside, errNothingWorks)
	equal(t, w.share, 0)
	w.fail("d", 3) // That does not prolong the time.
	w.pass(6 * s)
	equal(t, w.plan.StandsAside, nil)
	equal(t, w.share, 4)
}

func TestAMemberThatHasStoodAsidePassesOnAfterTheFirstFailure(t *testing.T) {
	w := atRest(t, "ab", 1)
	w.asideFor = firstAside
	equal(t, w.fail("a", 1), s)
	equal(t, w.asideFor, 2*firstAside)
	w.expect(s, "0 offer a")
}

func TestYoungerCallsDoNotSpeakForAMember(t *testing.T) {
	for before, after := range map[time.Duration]time.Duration{0: firstAside, firstAside: 2 * firstAside} {
		w := atRest(t, "abcdef", 1)
		w.asideFor = before
		w.run("c").callAt = w.now
		w.fail("a", 3)
		equal(t, w.asideFor, before)
		w.fail("b", 3)
		equal(t, w.asideFor, after)
	}
}

func TestAMemberKeepsAskingWhilePartitionsFail(t *testing.T) {
	w := newWorld(t, "ab", 1)
	w.roster.FailingAt = uint32(w.now.Unix())
	w.pass(time.Minute)
	w.expect(20*s, "1.6 ask 1, 9.6 ask 1, 17.6 ask 1")
}

func TestAPartitionIsFailingFromItsThirdFailure(t *testing.T) {
	w := atRest(t, "a", 0)
	w.Failed(w.now, w.run("a"), w.failures(3))
	w.pass(s)
	equal(t, w.plan.Counts, Counts{Listed: 1, Failing: 1})
}

func TestAMemberWithoutAShareKeepsAFailingPartitionUntilItWorks(t *testing.T) {
	w := atRest(t, "a", 0)
	w.run("a").Begin(w.now, w.failures(3))
	w.pass(5 * s)
	w.member.group = 1 // The other member is the first in the order.
	w.join(1)
	w.roster.Wanted++
	w.expect(time.Minute, "")
	w.roster.Wanted++
	w.expect(s, "0 move a")
}

func TestAtLeastHalfOfTheMembersStayActive(t *testing.T) {
	w := atRest(t, "ab", 1)
	w.roster.Deactivate(2)
	w.fail("a", 3)
	w.expect(15*s, "0 offer a, 5.6 try a") // It asks for no healthy partitions.
	equal(t, w.plan.StandsAside, nil)
	equal(t, w.share, 1)
}

func TestTheTimeAsideGrowsOnlyForFailuresThatBeginOnTheMember(t *testing.T) {
	w := atRest(t, "ab", 1)
	take := func() *Run { return w.start(w.now, w.candidate(w.names.sorted[0])) }
	expect := func(failuresBefore uint32, want time.Duration) {
		t.Helper()
		w.now = w.now.Add(maxAside)
		take().Begin(w.now, w.failures(failuresBefore))
		w.fail("a", failuresBefore+1)
		equal(t, w.member.asideUntil.Sub(w.now), want)
	}
	for _, want := range []time.Duration{15 * s, 30 * s, 60 * s, 120 * s, 240 * s, 300 * s} {
		expect(3, 15*s)
		expect(2, want)
	}
	take()
	w.pass(roster.GoodWork)
	equal(t, w.plan.StandsAside, errNothingWorks)
	w.pass(2 * s)
	equal(t, w.share, 1)
	expect(2, 15*s)
}

func TestTheTimeAsideOutlastsACallThatHasAlsoFailedElsewhere(t *testing.T) {
	w := atRest(t, "ab", 1)
	failures := w.failures(3)
	failures.Add(w.now, time.Minute)
	w.Failed(w.now, w.run("a"), failures)
	w.pass(74 * s)
	equal(t, w.plan.StandsAside, errNothingWorks)
	w.pass(2 * s)
	equal(t, w.plan.StandsAside, nil)
}

func TestAMemberIsInDoubtUntilACallOutlastsTheFailedOne(t *testing.T) {
	w := atRest(t, "abcd", 1)
	w.run("b").callAt = w.now
	failures := w.failures(2)
	failures.Add(w.now, time.Minute)
	w.Failed(w.now, w.run("a"), failures)
	w.pass(time.Minute + roster.GoodWork - s)
	equal(t, w.asideFor, firstAside)
	w.pass(2 * s)
	equal(t, w.asideFor, 0)
}

func TestFailuresAreReadOnlyWhileSomePartitionKeepsFailing(t *testing.T) {
	w := atRest(t, "ab", 0)
	expect := func(after time.Duration, want bool) {
		t.Helper()
		w.pass(after)
		equal(t, w.member.ExpectsFailures(w.now), want)
	}
	w.fail("a", 2)
	expect(s, false)
	w.fail("b", 3)
	expect(4*time.Minute, true)
	expect(time.Minute, false)
	w.rosterErr = errDown
	expect(10*s, true)
}

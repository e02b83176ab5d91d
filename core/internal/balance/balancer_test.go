package balance

import (
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

func TestANewMemberWaitsForOthersAndTriesItsOwnPart(t *testing.T) {
	w := newWorld(t, "abcdef", 2)
	w.member.group = 1 // The member is the second.
	w.free = "abcdef"
	w.expect(time.Minute, "1.5 try CD")
	equal(t, w.plan.Counts, Counts{Listed: 6, Running: 2})
}

func TestEachJoinProlongsTheWaitUpToALimit(t *testing.T) {
	w := newWorld(t, "abcd", 1)
	w.free = "abcd"
	w.expect(s, "")
	w.join(2)
	w.expect(s, "")
	w.join(3)
	w.expect(5*s, "0.5 try A")
}

func TestAnOfferEndsTheWaitAndIsTriedFirst(t *testing.T) {
	w := newWorld(t, "ab", 1)
	w.expect(s, "")
	w.free = "b"
	w.offer("b")
	w.expect(5*s, "0 try B")
	equal(t, len(w.candidates), 0)
}

func TestANewMemberTriesWhatWasOfferedBeforeItJoined(t *testing.T) {
	w := newWorld(t, "abc", 2)
	w.free = "c"
	w.offer("c")
	w.expect(5*s, "1.5 try a/C")
}

func TestTheFirstMemberChecksTheWholeList(t *testing.T) {
	w := newWorld(t, "abcd", 0)
	w.member.group = 1
	w.free = "cd"
	w.expect(s, "")
	w.join(1)
	w.expect(9*s, "1.5 try CD, 2 try ab")
}

func TestAMemberWithoutTheRosterChecksEverything(t *testing.T) {
	w := newWorld(t, "a", 0)
	w.rosterErr = errDown
	w.names = listOf("ab")
	w.free = "a"
	w.expect(13*s, "5 try b, 6.5 try a, 8.6 try A, 11.6 try b")
}

func TestAMemberFollowsItsList(t *testing.T) {
	w := atRest(t, "abcd", 1)
	w.offer("d")
	w.expect(s, "")
	w.names = listOf("ae")
	w.expect(5*s, "0 remove b, 1.5 try e")
	w.Ended(w.now, w.run("b"), true)
	equal(t, w.member.pending.offer, filterOf("b"))
	w.expect(10*s, "")
}

func TestAMemberStopsItsOldestSurplusOnlyWhenItIsAsked(t *testing.T) {
	w := atRest(t, "abcdefghijkl", 0)
	for i, name := range strings.Split("lkjihgfedcba", "") {
		w.run(name).startedAt = w.now.Add(time.Duration(i))
	}
	w.join(1)
	w.expect(10*s, "")
	w.roster.Wanted += 2
	w.expect(10*s, "0 move kl")
	w.roster.Wanted += 12
	w.expect(10*s, "0 move ghij")
}

// lacking returns a member that has just begun to lack one partition, because a third member has left.
func lacking(t *testing.T) *world {
	w := atRest(t, "abc", 2)
	w.roster.Depart(2)
	w.roster.Listed.Remove(2)
	return w
}

func TestAMemberBelowItsShareAsksAndSearchesInTurn(t *testing.T) {
	w := lacking(t)
	w.expect(21*s, "2.1 ask 1, 4 try b/c, 8.1 ask 1, 12 try b/c, 20.1 ask 1")
	w.pass(1000 * s)
	w.expect(601*s, "299.1 ask 1, 599 try b/c")
}

func TestAChangeOfTheGroupEndsTheLongPauses(t *testing.T) {
	for _, change := range []func(*world){
		func(w *world) { w.roster.WithList.Add(1) },
		func(w *world) {
			w.roster.Active.Remove(1)
			w.roster.Listed.Remove(1)
		},
	} {
		w := lacking(t)
		w.roster.WithList.Remove(1)
		w.pass(70 * s)
		change(w)
		equal(t, strings.HasPrefix(w.pass(s), "0.1 ask"), true)
	}
}

func TestProgressPutsTheNextRequestOff(t *testing.T) {
	w := newWorld(t, "abcd", 1)
	w.expect(3*s, "1.5 try ab")
	w.free = "d"
	w.offer("d")
	w.expect(3*s, "0 try D, 2.2 ask 1")
}

func TestAShortageThatHasEndedIsForgotten(t *testing.T) {
	w := lacking(t)
	w.roster.WithList.Remove(1)
	w.expect(13*s, "2.1 ask 1, 4 try b/c, 12 try b/c") // The lists differ, so the member asks only once.
	w.roster.Active.Add(2)
	w.expect(10*s, "")
	w.roster.Active.Remove(2)
	w.expect(3*s, "2.1 ask 1")
}

func TestTheSearchWaitsForAMemberThatIsStopping(t *testing.T) {
	w := lacking(t)
	w.roster.Deactivate(2)
	w.expect(125*s, "2.1 ask 1, 8.1 ask 1, 20.1 ask 1, 44.1 ask 1, 92.1 ask 1, 124 try b/c")
}

func TestAMemberAtItsLimitMakesRoomForAMinute(t *testing.T) {
	w := newWorld(t, "abcdefgh", 0)
	w.free = "abcdef"
	w.expect(2*s, "1.5 try ABCDEFgh")
	w.run("c").startedAt = w.now
	w.HitLimit(errDown)
	w.expect(busyInterval, "0 move c")
	equal(t, w.plan.AtLimit, errDown)
	w.Ended(w.now, w.run("c"), true)
	w.HitLimit(errDown)
	w.expect(59*s, "0 offer c")
	w.expect(2*s, "0.9 try Cgh")

	w.pass(10 * s) // No partition is new, so something else has used up the limit.
	w.HitLimit(errDown)
	w.step()
	equal(t, w.plan.AtLimit, nil)
}

func TestAMemberThatMayTakeNothingPlansNoTries(t *testing.T) {
	w := searching(t, 1, 1)
	w.Leave(w.now)
	w.Step(w.now, w.names)
	equal(t, len(w.tries.queue), 0)
}

func TestALimitEndsTheTriesOfAStep(t *testing.T) {
	w := lacking(t)
	w.pass(4 * s)
	w.Step(w.now, w.names)
	w.HitLimit(errDown)
	batch, _ := w.NextBatch(w.now, w.now)
	equal(t, len(batch), 0)
}

func TestALeavingMemberGivesUpItsShareAndTriesNothing(t *testing.T) {
	w := atRest(t, "abcd", 1)
	w.Leave(w.now)
	w.Ended(w.now, w.run("a"), true)
	w.expect(50*s, "0 offer a")
	equal(t, w.view.aliveWithoutShare(), true)
	equal(t, w.plan.StandsAside, nil)
	equal(t, w.plan.Counts, Counts{Listed: 4, Running: 1})
	w.Lost(w.now, w.run("b"))
	w.expect(5*time.Minute, "0 offer b, 10 stuck b")
	equal(t, w.plan.Counts, Counts{Listed: 4, Failing: 1})

	equal(t, w.HoldsNothing(w.now), true)
	w.Ended(w.now, w.run("b"), false)
	equal(t, w.HoldsNothing(w.now), false)
}

func TestALostPartitionDoesNotCountForTheShare(t *testing.T) {
	w := atRest(t, "ab", 1)
	w.Lost(w.now, w.run("a"))
	w.expect(3*s, "0 offer a, 2.1 ask 1")
}

func TestTheReportNamesAPartitionBeforeItIsTaken(t *testing.T) {
	w := atRest(t, "abcdef", 2)
	expect := func(after time.Duration, want string) {
		t.Helper()
		w.pass(after)
		equal(t, w.namesIn(w.plan.Report), want)
	}
	w.offer("ef")
	w.free = "e"
	expect(1600*ms, "ab") // A first check takes nothing.
	expect(400*ms, "abe")
	w.free = ""
	expect(s, "abe")
	w.offer("f")
	expect(s, "ab")
	expect(10*s, "ab")

	w.roster.Deactivate(2)
	w.roster.Offer(roster.Filter{}, true)
	w.offer("c")
	expect(busyInterval, "abc")
	expect(s, "abc") // It does not shrink while there are candidates.
	expect(s, "ab")
}

package balance

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

func TestAMemberWithItsShareTakesOnlyWhatStaysFree(t *testing.T) {
	w := atRest(t, "abc", 2)
	w.offer("b")
	w.expect(10*s, "1.5 try b")
	w.free = "c"
	w.offer("c")
	w.expect(10*s, "1.5 try c, 1.6 offer c, 3.5 try C")
}

func TestALateCheckDoesNotProlongTheGap(t *testing.T) {
	for late, want := range map[time.Duration]string{2 * s: "0 try b, 0.1 offer b, 1.5 try B", 3 * s: "0 try B"} {
		w := atRest(t, "ab", 1)
		w.free = "b"
		w.offer("b")
		w.pass(s)
		w.now = w.began.Add(late)
		w.expect(10*s, want)
	}
}

func TestAMemberTakesBackWhatNobodyHasTaken(t *testing.T) {
	w := atRest(t, "ab", 0)
	w.join(1)
	w.free = "b"
	w.Ended(w.now, w.run("b"), true)
	w.expect(10*s, "0 offer b, 3.6 try B")
}

func TestAMemberChecksOnlyItsPartOfTheOffers(t *testing.T) {
	w := atRest(t, "abcdefghi", 8)
	w.offer("bcdefghi")
	w.pass(2 * s)
	unchecked := len(w.candidates) // They stay for a while, in case the share grows.
	if unchecked == 0 || unchecked == 8 {
		t.Errorf("%d of 8 offers were not checked", unchecked)
	}
	w.expect(2*s, "")
	equal(t, len(w.candidates), 0)
}

func TestAMemberThatHasMissedOffersChecksEverything(t *testing.T) {
	w := atRest(t, "ab", 1)
	for range 3 {
		w.offer("")
	}
	w.expect(10*s, "1.5 try b")
}

func TestARefusedOfferIsTriedAgainOnlyForAReason(t *testing.T) {
	w := lacking(t)
	w.offer("c")
	w.expect(s, "0 try c")
	w.offer("c")
	w.expect(s, "0 try c, 0.5 try c") // The second is the check.
}

func TestNewOffersComeBeforeRepeatedOnesAndTheSearch(t *testing.T) {
	w := atRest(t, "abcde", 4)
	w.offer("c")
	w.pass(10 * s)
	w.roster.Deactivate(4)
	w.search(listOf("b").sorted)
	w.roster.Offer(filterOf("d"), false)
	w.expect(s, "0 try d/c/b")
}

// On a busy server the search takes many seconds, and a free partition must not wait for its end.
func TestChecksComeBeforeTheSearch(t *testing.T) {
	w := atRest(t, "abcde", 4)
	w.roster.Deactivate(4)
	all := w.search(listOf("bcde").sorted)
	all[0].triedAt = w.now.Add(-s)
	all[2].checkAt = w.now
	all[3].wasFree = true
	w.expect(s, "0 try e/d/c/b")
}

func TestOffersAreTriedInARandomOrderAndCheckedAtRandomTimes(t *testing.T) {
	names := manyNames(200)
	w := atRest(t, names, 1)
	w.member.random = rand.New(rand.NewPCG(1, 2))
	w.offer(names)
	log := w.pass(5 * s)
	equal(t, strings.Count(log, "try") > 5, true)

	w.roster.Deactivate(1)
	w.offer(names)
	equal(t, strings.Contains(w.pass(s), string([]rune(names)[100:105])), false)
}

func TestThePartitionsOfADepartedMemberAreTriedUntilTheyAreFree(t *testing.T) {
	depart := func(names string) *world {
		w := atRest(t, names, 3)
		w.roster.Depart(3)
		w.member.SetReport(3, roster.Report{Partitions: filterOf("d")})
		return w
	}
	w := depart("abcd")
	w.expect(3*s, "0 try d, 0.5 try d, 1 try d, 1.5 try d, 2 try d, 2.1 ask 1, 2.5 try d")
	equal(t, w.candidates[w.names.sorted[3]].offeredAt, w.began) // Newer offers come first.

	w = depart("abd") // The share does not grow.
	w.expect(5*s, "1.5 try d, 3.5 try d")
	w.free = "d"
	w.expect(5*s, "0.5 try d, 0.6 offer d, 2.6 try D")
}

func TestAnUnconfirmedReleaseIsCheckedUntilTheHoldHasExpired(t *testing.T) {
	w := atRest(t, "ab", 0)
	w.join(1)
	w.Ended(w.now, w.run("b"), false)
	w.expect(8*s, "0 offer b, 3.6 try b, 5.6 try b, 7.6 try b")
	w.pass(14 * s)
	w.expect(time.Minute, "1.6 try b, 3.6 try b")
}

func TestAHoldThatEndsAtOnceCausesNoBusyLoop(t *testing.T) {
	w := atRest(t, "a", 0)
	w.Ended(w.now, w.run("a"), false)
	w.expect(1100*ms, "0 offer a, 0.5 try a, 1 try a")
}

func TestAWatchedLeaseThatSeemsExpiredIsWatched(t *testing.T) {
	for watched, tries := range map[bool]int{false: 1, true: 13} {
		w := atRest(t, "ab", 1)
		w.times.Watched = watched
		w.expired = true
		w.offer("b")
		equal(t, strings.Count(w.pass(time.Minute), "try"), tries)
	}
}

func TestAHolderBetweenTwoChecksMakesTheCountBeginAgain(t *testing.T) {
	w := atRest(t, "ab", 1)
	w.released(w.now, w.names.sorted[1], 0, true).doubtUntil = w.now.Add(time.Minute)
	w.expect(s, "0.1 try b")
	w.free = "b"
	w.expect(2*s, "1.1 try b, 1.2 offer b")
}

func TestFailedTriesAreRepeatedSlowlyAndReportedIfTheyLast(t *testing.T) {
	w := atRest(t, "abcd", 3)
	w.tryErr = errDown
	w.planChecks(w.now, w.names.sorted, 0)
	w.expect(4*s, "1.5 try bcd, 2.5 try b, 3 try c, 3.5 try d")
	equal(t, w.plan.TriesFail, nil)
	w.pass(4 * s)
	equal(t, w.plan.TriesFail, errDown)
	equal(t, w.HoldsNothing(w.now), false)
	w.tryErr = nil
	w.pass(2 * s)
	equal(t, w.plan.TriesFail, nil)

	w.tryErr = errDown
	w.pass(10 * s)
	w.names = listOf("a")
	w.pass(s)
	equal(t, w.plan.TriesFail, nil)
}

func TestASampleFindsWhatNobodyHasOffered(t *testing.T) {
	w := newWorld(t, "abc", 2)
	w.member.group = 1 // The member runs b, and each sample is a.
	w.free = "b"
	w.pass(10 * s)
	w.sampleAt = w.now
	w.expect(10*s, "0 try a, 5 try a")
	w.free = "a"
	w.expect(time.Minute, "0 try a, 9.1 try A, 10.6 try c")
	w.names = listOf("")
	w.expect(10*s, "0 remove ab")
}

// searching returns a member that lacks so many partitions, and is about to search a long list.
func searching(t *testing.T, lacks, others int) *world {
	w := atRest(t, manyNames(400), others)
	for _, run := range w.oldestRuns(func(*Run) bool { return true })[:lacks] {
		stop(w.now, run)
	}
	w.search(w.names.sorted)
	w.Step(w.now, w.names)
	return w
}

// batchSizes makes n batches.
func (w *world) batchSizes(n int) string {
	var sizes []int
	for range n {
		batch, _ := w.NextBatch(w.now, w.now)
		w.try(batch, 0)
		sizes = append(sizes, len(batch))
	}
	return fmt.Sprint(sizes)
}

func TestBatchesGrowWhileTheyFindNothing(t *testing.T) {
	equal(t, searching(t, 50, 1).batchSizes(2), "[32 32]")
	w := searching(t, 3, 15)
	equal(t, w.batchSizes(7), "[3 3 3 4 6 8 8]")
	w.free = w.tries.queue[7].Name
	equal(t, w.batchSizes(5), "[8 2 2 2 3]")
	w.Step(w.now, w.names)
	equal(t, w.batchSizes(1), "[2]")
}

func TestABatchKeepsNoMoreThanTheShare(t *testing.T) {
	w := searching(t, 1, 1)
	w.batchSizes(6)
	w.free = manyNames(400)
	equal(t, w.batchSizes(1), "[4]")
	equal(t, w.holding, w.share)
}

func TestUselessTriesArePacedOnASlowServer(t *testing.T) {
	w := searching(t, 1, 7)
	batch, delay := w.NextBatch(w.now, w.now)
	for _, c := range []struct{ took, delay time.Duration }{{20 * ms, 0}, {10 * ms, 0}, {110 * ms, 200 * ms}, {5 * s, s}} {
		equal(t, delay < maxStepTime, true)
		w.try(batch, c.took)
		batch, delay = w.NextBatch(w.now, w.now)
		equal(t, delay, c.delay)
	}
	equal(t, len(batch), 0) // The member first looks at the roster again.
}

func TestStepsAreFrequentOnlyWhileThereIsWork(t *testing.T) {
	w := newWorld(t, "ab", 1)
	w.free = "a"
	expect := func(want time.Duration) {
		t.Helper()
		w.pass(s)
		_, delay := w.NextBatch(w.now, w.now)
		equal(t, delay, want)
	}
	expect(busyInterval)
	expect(2 * s)
	w.offer("b")
	expect(busyInterval)
}

package balance

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

func idsOf(ids ...int) (set roster.IDs) {
	for _, id := range ids {
		set.Add(id)
	}
	return set
}

func TestAMemberJoinsOnceAndWritesOnlyWhatTheRosterLacks(t *testing.T) {
	w := newWorld(t, "abcd", 1)
	equal(t, w.member.NextWrite(w.now, w.names, false), nil)
	equal(t, w.member.Wrote(w.now, new(Write), w.roster), false)
	equal(t, w.round(), true)
	equal(t, w.member.Joined(), true)
	equal(t, w.round(), false)
	w.roster.Depart(0)
	equal(t, w.round(), true)
	equal(t, w.roster.Active, idsOf(0, 1))
	equal(t, w.roster.Wanted, 2)
	w.member.pending.wanted = 3
	w.round()
	equal(t, w.roster.Wanted, 5)
	equal(t, w.roster.Current.Last, 0)
}

func TestAMemberJoinsAfterALostReply(t *testing.T) {
	w := newWorld(t, "", 0)
	w.join(0)
	equal(t, w.round(), true)
}

func TestMembersWithDifferentListsStopWriting(t *testing.T) {
	w := newWorld(t, "ab", 1)
	w.names = listOf("abc")
	w.round()
	equal(t, w.roster.WithList, idsOf(0))
	equal(t, w.member.view.mustCheckAll, true)
	w.roster.Activate(1, 7, true)
	equal(t, w.round(), false)
}

func TestAMemberThatStartsAfterACrashHasNoShareForALease(t *testing.T) {
	w := newWorld(t, "abc", 3)
	w.roster.Depart(3)
	w.expect(15*s, "3 try abc") // It would take what stays free.
	equal(t, w.roster.Wanted, 0)
	w.expect(3*s, "2.1 ask 1")
}

func TestAMemberThatStartsAfterACrashDoesNotWaitIfItIsAlone(t *testing.T) {
	w := newWorld(t, "ab", 1)
	w.roster.Depart(1)
	w.free = "ab"
	w.expect(2*s, "1.5 try AB")
	w.join(2)
	w.join(3)
	equal(t, w.round(), false)
}

func TestAMemberThatStartsAfterACrashLeavesNobodyAlone(t *testing.T) {
	w := newWorld(t, "ab", 2)
	w.roster.Depart(2)
	w.pass(s)
	equal(t, w.share, 1)
}

func TestAMemberThatStartsAfterACrashReplacesOneThatLeaves(t *testing.T) {
	w := newWorld(t, "abc", 5)
	for _, crashed := range []int{5, 4} {
		w.roster.Depart(crashed)
		w.pass(2 * s)
		equal(t, w.share, 0)
	}
	w.roster.Deactivate(3)
	w.pass(s)
	equal(t, w.share, 1)
}

func TestANewMemberChoosesAmongAFewFreeIDs(t *testing.T) {
	m := NewMembership("g", Times{}, rand.New(rand.NewPCG(1, 2)))
	m.SetRoster(time.Time{}, roster.Roster{Listed: idsOf(0, 1)})
	var firsts roster.IDs
	for range 100 {
		firsts.Add(m.IDsToTry()[0])
	}
	equal(t, firsts, idsOf(2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17))
	equal(t, len(slices.Compact(slices.Sorted(slices.Values(m.IDsToTry())))), roster.MaxMembers-2)

	m.SetID(0)
	m.SetID(0)
	equal(t, m.IDsToTry()[0], 0)
	equal(t, m.pending, change{})
	m.SetID(5)
	equal(t, m.pending, change{depart: idsOf(0)})
}

func TestAFailedWriteIsRepeatedAtTheNextTick(t *testing.T) {
	w := atRest(t, "ab", 1)
	m := w.member
	all := change{filterOf("a"), 2, idsOf(1), idsOf(2), true}
	m.pending = all
	equal(t, m.TakeNews(), true)
	equal(t, m.TakeNews(), false)
	write := m.NextWrite(w.now, w.names, true)
	equal(t, m.TakeNews(), false)
	m.WriteFailed(write)
	equal(t, m.TakeNews(), false)
	equal(t, m.pending, all)
}

func TestAnOfferStaysUntilAllHaveSeenIt(t *testing.T) {
	w := newWorld(t, "abcde", 0)
	offer := func(after time.Duration, name, want string) {
		t.Helper()
		w.now = w.now.Add(after)
		w.member.pending.offer = filterOf(name)
		w.round()
		equal(t, w.namesIn(w.roster.Current.Partitions), want)
	}
	offer(0, "a", "a")
	offer(2*s, "b", "ab")
	offer(s, "c", "c")
	offer(2*s, "d", "cd")

	w.offer("a") // between the member's read and its write
	w.member.Apply(w.now.Add(time.Minute), &Write{change: change{offer: filterOf("e")}}, &w.roster)
	equal(t, w.namesIn(w.roster.Current.Partitions), "ae")
}

func TestOnlyADepartedMemberThatHoldsNothingIsUnlisted(t *testing.T) {
	for holdsNothing, listed := range map[bool]roster.IDs{true: idsOf(1), false: idsOf(0, 1)} {
		w := atRest(t, "ab", 1)
		w.member.pending.unlist.Add(1)
		w.member.Apply(w.now, w.member.LastWrite(holdsNothing), &w.roster)
		equal(t, w.roster.Alive, idsOf(1))
		equal(t, w.roster.Listed, listed)
	}
}

func TestTheReportOfADepartedMemberIsReadOnce(t *testing.T) {
	w := atRest(t, "ab", 2)
	expect := func(missing, departed string) {
		t.Helper()
		w.round()
		equal(t, fmt.Sprint(w.member.MissingReports()), missing)
		w.round()
		equal(t, w.namesIn(w.member.view.departed), departed)
	}
	w.roster.Depart(2)
	expect("[2]", "")
	w.member.SetReport(2, roster.Report{Partitions: filterOf("b")})
	expect("[]", "b")
	w.join(2)
	expect("[]", "")
}

func TestABusyRosterIsAProblemOnlyIfNobodyChangesIt(t *testing.T) {
	m := atRest(t, "ab", 1).member
	began := time.Unix(2e9, 0)
	equal(t, m.EndRound(began, began.Add(5*s), errDown, true), errDown)
	m.view.Wanted++
	equal(t, m.EndRound(began, began.Add(5*s), errDown, true), nil)
	m.view.Wanted++
	equal(t, m.EndRound(began, began.Add(5*s), errDown, false), errDown)
}

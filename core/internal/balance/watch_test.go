package balance

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
)

// watch makes a round in which those members are dead, and waits for the next. It returns the probed IDs.
func (w *world) watch(watch *Watch, dead ...int) string {
	w.round()
	interval := watch.BeginRound()
	var ids []int
	for probe, ok := watch.Next(w.now); ok; probe, ok = watch.Next(w.now) {
		ids = append(ids, probe.ID)
		switch isDead := slices.Contains(dead, probe.ID); {
		case !probe.Heartbeat:
			watch.SawLock(w.now, probe.ID, isDead)
		case isDead:
			watch.SawHeartbeat(w.now, probe.ID, 0)
		default:
			watch.SawHeartbeat(w.now, probe.ID, uint32(w.now.Unix()))
		}
	}
	w.round()
	w.now = w.now.Add(interval)
	return fmt.Sprint(ids)
}

func TestAWatchEndsAtTheFirstActiveMemberThatLives(t *testing.T) {
	w := atRest(t, "a", 5)
	watch := NewWatch(w.member)
	equal(t, w.watch(watch), "[1]")
	w.roster.Deactivate(2)
	equal(t, w.watch(watch, 1), "[1 2 3]")
	equal(t, w.roster.Departed(), idsOf(1))
	w.member.times.Lease = 0
	equal(t, w.watch(watch, 1), "[2 3 4]")
}

func TestADeadMemberIsUnlistedWhenItsHoldsHaveEnded(t *testing.T) {
	w := atRest(t, "ab", 1)
	watch := NewWatch(w.member)
	w.watch(watch, 1)
	w.join(1) // It was only paused, so that time does not count.
	w.watch(watch)
	w.roster.Depart(1)
	w.member.SetReport(1, roster.Report{Partitions: filterOf("b")})
	for range 5 {
		w.watch(watch, 1)
	}
	equal(t, w.roster.Listed, idsOf(0, 1))
	w.watch(watch, 1)
	equal(t, w.roster.Listed, idsOf(0))
	equal(t, w.roster.Current.Partitions, filterOf("b"))
}

func TestAFullRosterUnlistsTheDeadAsSoonAsTheirReportsAreKnown(t *testing.T) {
	w := atRest(t, "a", roster.MaxMembers-1)
	watch := NewWatch(w.member)
	w.watch(watch, 1, 2)
	w.member.SetReport(1, roster.Report{})
	w.watch(watch, 1, 2)
	equal(t, w.roster.Departed(), idsOf(2))
}

func TestAMemberDepartsAfterTwoMissedHeartbeats(t *testing.T) {
	w := atRest(t, "a", 3)
	w.member.times.Watched = true
	watch := NewWatch(w.member)
	equal(t, w.watch(watch), "[1 2 3]") // The first heartbeat proves nothing.
	equal(t, w.watch(watch, 1), "[1]")  // This is its last heartbeat.
	equal(t, w.watch(watch, 1), "[1 2 3]")
	equal(t, w.roster.Departed(), idsOf())
	equal(t, w.watch(watch, 1), "[1 2]")
	equal(t, w.roster.Departed(), idsOf(1))
}

func TestMembersThatDieTogetherDepartTogether(t *testing.T) {
	w := atRest(t, "a", 4)
	w.member.times.Watched = true
	watch := NewWatch(w.member)
	w.watch(watch)
	for range 3 {
		w.watch(watch, 1, 2)
	}
	equal(t, w.roster.Departed(), idsOf(1, 2))

	w.watch(watch, 1, 2, 3) // This is the last heartbeat of 3.
	w.watch(watch, 1, 2, 3) // In a later round, one missed heartbeat is not enough.
	equal(t, w.roster.Departed(), idsOf(1, 2))
}

// A slow round brings two reads closer together than two heartbeats.
func TestAMemberBehindASilentOneMustMissAHeartbeat(t *testing.T) {
	for between, departed := range map[time.Duration][]int{899 * time.Millisecond: {1}, 900 * time.Millisecond: {1, 2}} {
		w := atRest(t, "a", 4)
		w.member.times.Watched = true
		watch := NewWatch(w.member)
		w.watch(watch, 1)
		w.watch(watch, 1, 2) // This is the last heartbeat of 2.
		w.now = w.now.Add(between - time.Second)
		w.watch(watch, 1, 2)
		equal(t, w.roster.Departed(), idsOf(departed...))
	}
}

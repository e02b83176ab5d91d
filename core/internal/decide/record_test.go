package decide

import (
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

func TestNewRunKeepsTheTotalsAndForgetsTheRest(t *testing.T) {
	start := Start{Plan: halfPastTen.Current(), Called: halfPastTen.Now, Group: "new", Since: at(0), Command: "c", Environment: "e"}
	stored := ran(7*hour, runrecord.Failed, doneFor(6*hour))
	stored.Record = runrecord.Record{
		Run: stored.Record.Run, Next: stored.Record.Next, Due: halfPastTen.Plan(at(8 * hour)).Span(), Schedule: "old", Group: "old",
		Former: halfPastTen.Plan(at(0)).Span(), FormerAgain: at(hour).Unix(), TwoSchedules: true, Deployed: at(-48 * hour).Unix(),
		RefusedAt: at(0), Noticed: at(0), StartError: "not found", StartSlot: 1, Skipped: 1, Abandoned: true,
		Failures: 2, FailedTotal: 10, MissedSince: 3, MissedTotal: 20, Entry: 5,
	}
	want := runrecord.Record{
		Slot: at(10 * hour), Attempt: 1, Command: "c", Environment: "e", Missed: 4,
		Called: start.Called, Next: at(11 * hour), Done: at(6 * hour), Overdue: at(11*hour + calendar.Tolerance),
		Again: halfPastTen.Again(start.Plan, start.Called), Schedule: halfPastTen.Describe(), Group: "new", Since: at(0).Unix(),
		Open: true, Failures: 3, FailedTotal: 11, MissedTotal: 21, Entry: 5,
	}
	if got := start.Begin(halfPastTen, stored).Record; got != want {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}

	retired := ran(9*hour, runrecord.Succeeded)
	retired.Record.Failures = 2
	retired.Record.Open = true
	retired.Record = Retire(retired.Record)
	if r := retired.Record; !r.Retired || r.Open || !r.Overdue.IsZero() {
		t.Errorf("the retired job has %+v", r)
	}
	if r := start.Begin(halfPastTen, retired).Record; r.Retired || r.Failures != 0 {
		t.Errorf("the run after a success and a retirement has %+v", r)
	}
}

func TestNewRunRemembersADeploymentDuringItsRollout(t *testing.T) {
	start := Start{Plan: halfPastTen.Current()}
	stored := ran(9*hour, runrecord.Succeeded)
	stored.Record.Deployed = at(9 * hour).Unix()
	if got := start.Begin(halfPastTen, stored).Record; got.Deployed != stored.Record.Deployed {
		t.Errorf("got %+v", got)
	}
}

func TestRefusedStartRecordsItsSlot(t *testing.T) {
	start := Start{Plan: halfPastTen.Current(), LoopBegan: at(0), CatchUp: -1}
	for want, change := range map[Verdict]func(*Stored){
		Paused:     paused(0, 11*hour),
		Overlapped: func(s *Stored) { s.Record.End = halfPastTen.Now },
	} {
		if d := start.Begin(halfPastTen, ran(9*hour, runrecord.Succeeded, change)); d.Verdict != want || d.Record.Due != start.Span() {
			t.Errorf("%s: got %+v", want, d)
		}
	}
}

func TestRetryDelayIgnoresAnEndByAWrongClock(t *testing.T) {
	start := Start{Plan: halfPastTen.Current(), RetryDelay: time.Minute}
	for ahead, want := range map[time.Duration]Verdict{-time.Minute: Run, calendar.Tolerance - 1: Delayed, calendar.Tolerance: Run} {
		stored := ran(10*hour, runrecord.Failed)
		stored.Record.End = halfPastTen.Now.Add(ahead)
		if d := start.Begin(halfPastTen, stored); d.Verdict != want || !d.Record.Noticed.IsZero() {
			t.Errorf("%v ahead: got %+v", ahead, d)
		}
	}
}

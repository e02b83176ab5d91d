package decide

import (
	"errors"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core/internal/calendar"
	"github.com/distlock/distlock-go/core/internal/runrecord"
)

const hour = time.Hour

// at returns a time on the day of the tests.
func at(d time.Duration) time.Time { return time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC).Add(d) }

type dueEvery time.Duration

func (d dueEvery) Next(t time.Time) time.Time {
	return t.Truncate(time.Duration(d)).Add(time.Duration(d))
}

// halfPastTen is the moment of most decisions, for a job that is due each hour.
var halfPastTen = calendar.Calendar{Schedule: dueEvery(hour), Now: at(10*hour + 30*time.Minute)}

// ran returns what is stored after the first attempt at a slot, which has taken a minute.
func ran(slot time.Duration, outcome runrecord.Outcome, changes ...func(*Stored)) Stored {
	s := Stored{Record: runrecord.Record{
		Run:  runrecord.Run{Slot: at(slot), Attempt: 1, Start: at(slot), Outcome: outcome},
		Next: at(slot + hour), Overdue: at(slot + hour + calendar.Tolerance),
	}}
	if outcome != runrecord.Running && outcome != runrecord.Interrupted {
		s.Record.End = at(slot + time.Minute)
	}
	if outcome == runrecord.Succeeded {
		s.Done = at(slot)
		s.Record.Done = s.Done
	}
	for _, change := range changes {
		change(&s)
	}
	return s
}

func announced(slot time.Duration) Stored {
	start := Start{Plan: halfPastTen.Plan(at(slot))}
	return Stored{Record: start.Pass(halfPastTen, Stored{}, runrecord.Record{})}
}

func paused(from, until time.Duration) func(*Stored) {
	return func(s *Stored) { s.Pause = runrecord.Pause{From: at(from), Until: at(until)} }
}

func doneFor(slot time.Duration) func(*Stored) { return func(s *Stored) { s.Done = at(slot) } }
func otherSchedule(s *Stored)                  { s.Record.Next = s.Record.Next.Add(hour) }
func cancelled(s *Stored)                      { s.Record.Cancelled = true }

func endsAfterTen(s *Stored) { s.Record.End = at(10*hour + time.Minute) }
func neverAgain(s *Stored)   { s.Record.Next = time.Time{} }

// wasHourly gives the run another schedule, which has replaced the hourly one.
func wasHourly(s *Stored) {
	otherSchedule(s)
	s.Record.Former = halfPastTen.Plan(at(7 * hour)).Span()
}

func failedStart(s *Stored) {
	start := Start{Plan: halfPastTen.Current()}
	s.Record = start.Fail(halfPastTen, *s, errors.New("not found"))
}

func TestEarly(t *testing.T) {
	for _, test := range []struct{ early, wait, want time.Duration }{
		{time.Minute, 0, time.Minute},
		{time.Minute, hour, time.Minute},
		{time.Minute, time.Minute, 0},
		{time.Minute, -1, 0},
		{-time.Minute, 0, 0},
		{hour, 0, 0},
	} {
		s := Start{Slot: halfPastTen.Now.Add(test.early)}
		if got := s.Early(halfPastTen, test.wait); got != test.want {
			t.Errorf("%+v: the start waits for %v", test, got)
		}
	}
}

func TestLook(t *testing.T) {
	early := func(s *Stored) { s.Record.Start = at(10 * hour) }
	for name, test := range map[string]struct {
		stored Stored
		want   Verdict
	}{
		"nothing":             {Stored{}, Run},
		"the slot before":     {ran(9*hour, runrecord.Succeeded), Run},
		"this slot":           {ran(10*hour, runrecord.Succeeded), Done},
		"the nearest slot":    {ran(11*hour, runrecord.Succeeded, early), Done},
		"by a wrong clock":    {ran(11*hour, runrecord.Succeeded), Future},
		"hours ahead":         {ran(15*hour, runrecord.Succeeded, early), Future},
		"by another schedule": {ran(15*hour, runrecord.Succeeded, early, otherSchedule), Run},
	} {
		s := Start{Plan: halfPastTen.Current()}
		got := s.Look(halfPastTen, test.stored.Done)
		if got == Future {
			got = s.LookAhead(halfPastTen, test.stored.Done, test.stored.Record)
		}
		if got != test.want {
			t.Errorf("%s: the verdict is %q, want %q", name, got, test.want)
		}
	}
}

func TestBegin(t *testing.T) {
	type result struct {
		verdict                 Verdict
		attempt, failed, missed int
	}
	failed, running := ran(10*hour, runrecord.Failed), ran(10*hour, runrecord.Running)
	otherSlot := ran(10*hour+20*time.Minute, runrecord.Failed)
	for name, test := range map[string]struct {
		start  Start
		stored Stored
		want   result
	}{
		"new":                      {Start{}, Stored{}, result{Run, 1, 0, 0}},
		"next slot":                {Start{}, ran(9*hour, runrecord.Succeeded), result{Run, 1, 0, 0}},
		"after a failed slot":      {Start{Attempts: 1}, ran(9*hour, runrecord.Failed), result{Run, 1, 1, 0}},
		"takeover":                 {Start{}, running, result{Run, 2, 1, 0}},
		"repeated write":           {Start{Attempts: 1, Pending: &running.Record}, running, result{Run, 1, 0, 0}},
		"at the limit":             {Start{Attempts: 1}, failed, result{NoAttemptsLeft, 1, 0, 0}},
		"after a panic":            {Start{}, ran(10*hour, runrecord.Panicked), result{NoAttemptsLeft, 1, 0, 0}},
		"forced":                   {Start{Attempts: 1, Force: true}, ran(10*hour, runrecord.Failed, paused(0, 20*hour)), result{Run, 2, 1, 0}},
		"in the delay":             {Start{RetryDelay: hour}, failed, result{Delayed, 1, 0, 0}},
		"after the delay":          {Start{RetryDelay: time.Minute}, failed, result{Run, 2, 1, 0}},
		"delay awaited":            {Start{RetryDelay: hour, Awaited: &failed.Record}, failed, result{Run, 2, 1, 0}},
		"delay after a crash":      {Start{RetryDelay: time.Minute}, running, result{Delayed, 1, 0, 0}},
		"overtaken":                {Start{}, ran(11*hour, runrecord.Failed), result{Overtaken, 1, 0, 0}},
		"other schedule, limit":    {Start{Attempts: 1}, otherSlot, result{Overtaken, 1, 0, 0}},
		"other schedule, no limit": {Start{}, otherSlot, result{Run, 1, 1, 0}},
		"other schedule, new call": {Start{Attempts: 1, Called: halfPastTen.Now}, otherSlot, result{Run, 1, 1, 0}},
		"limit and a wrong clock":  {Start{Attempts: 1}, ran(20*hour, runrecord.Failed), result{Run, 1, 1, 0}},
		"paused":                   {Start{}, ran(7*hour, runrecord.Succeeded, paused(9*hour, 20*hour)), result{Paused, 1, 0, 1}},
		"paused when due":          {Start{}, ran(9*hour, runrecord.Succeeded, paused(10*hour, 10*hour+1)), result{Paused, 1, 0, 0}},
		"gap":                      {Start{}, ran(5*hour, runrecord.Succeeded), result{Run, 1, 0, 4}},
		"gap before the first run": {Start{}, announced(7 * hour), result{Run, 1, 0, 2}},
		"gap with a pause":         {Start{}, ran(5*hour, runrecord.Succeeded, paused(7*hour, 9*hour)), result{Run, 1, 0, 2}},
		"gap that Once has filled": {Start{}, ran(5*hour, runrecord.Succeeded, doneFor(9*hour)), result{Run, 1, 0, 0}},
		"gap of another schedule":  {Start{}, ran(5*hour, runrecord.Succeeded, otherSchedule), result{Run, 1, 0, 0}},
		"gap of years":             {Start{}, ran(-50_000*hour, runrecord.Succeeded), result{Run, 1, 0, maxMissed}},
	} {
		test.start.Plan = halfPastTen.Current()
		d := test.start.Begin(halfPastTen, test.stored)
		if got := (result{d.Verdict, d.Record.Attempt, d.Record.FailedTotal, d.Record.MissedTotal}); got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}

func TestJoin(t *testing.T) {
	never, soon := Start{CatchUp: -1}, Start{CatchUp: 10 * time.Minute}
	for name, test := range map[string]struct {
		start  Start
		stored Stored
		want   Action
	}{
		"new":                         {Start{}, Stored{}, Announce},
		"announced in this slot":      {Start{}, announced(10 * hour), Sleep},
		"announced before":            {Start{}, announced(9 * hour), StartNow},
		"done":                        {Start{}, ran(10*hour, runrecord.Succeeded), Sleep},
		"not begun":                   {Start{}, ran(9*hour, runrecord.Succeeded), StartNow},
		"not begun, after Once":       {Start{}, Stored{Done: at(9 * hour)}, StartNow},
		"after Once with other slots": {Start{}, Stored{Done: at(9*hour + time.Minute)}, Announce},
		"not begun, too late":         {soon, ran(9*hour, runrecord.Succeeded), Sleep},
		"not begun, no catching up":   {never, ran(9*hour, runrecord.Succeeded), Sleep},
		"changed schedule":            {Start{}, ran(8*hour, runrecord.Succeeded, otherSchedule), Announce},
		"former schedule, missed":     {Start{}, ran(8*hour, runrecord.Succeeded, wasHourly), StartNow},
		"former schedule, no outage":  {Start{}, ran(9*hour, runrecord.Succeeded, wasHourly), Announce},
		"former schedule, long run":   {Start{}, ran(8*hour, runrecord.Running, wasHourly), Announce},
		"former schedule, late end":   {Start{}, ran(8*hour, runrecord.Succeeded, wasHourly, endsAfterTen), Announce},
		"former schedule, one date":   {Start{}, ran(8*hour, runrecord.Succeeded, wasHourly, neverAgain), Announce},
		"former schedule, too late":   {soon, ran(8*hour, runrecord.Succeeded, wasHourly), Announce},
		"former schedule, paused":     {Start{}, ran(8*hour, runrecord.Succeeded, wasHourly, paused(10*hour, 10*hour+1)), Announce},
		"paused when due":             {Start{}, ran(9*hour, runrecord.Succeeded, paused(10*hour, 10*hour+1)), Announce},
		"running":                     {soon, ran(10*hour, runrecord.Running), StartNow},
		"interrupted":                 {never, ran(10*hour, runrecord.Interrupted), StartNow},
		"interrupted after a while":   {soon, ran(10*hour, runrecord.Interrupted), StartNow},
		"shut down":                   {never, ran(10*hour, runrecord.Failed, cancelled), StartNow},
		"failed":                      {Start{}, ran(10*hour, runrecord.Failed), StartNow},
		"failed, too late":            {soon, ran(10*hour, runrecord.Failed), Sleep},
		"failed, no catching up":      {never, ran(10*hour, runrecord.Failed), Sleep},
		"failed for good":             {Start{Attempts: 1}, ran(10*hour, runrecord.Failed), Sleep},
	} {
		test.start.Plan = halfPastTen.Current()
		if got := test.start.Join(halfPastTen, test.stored); got != test.want {
			t.Errorf("%s: the action is %q, want %q", name, got, test.want)
		}
	}
}

func TestStatusOf(t *testing.T) {
	type result struct {
		state   runrecord.Outcome
		overdue bool
		failed  int
	}
	for name, test := range map[string]struct {
		stored Stored
		want   result
	}{
		"nothing":                      {Stored{}, result{NeverRun, false, 0}},
		"announced":                    {announced(10 * hour), result{Scheduled, false, 0}},
		"never started":                {announced(9 * hour), result{Scheduled, true, 0}},
		"running":                      {ran(10*hour, runrecord.Running), result{runrecord.Running, false, 0}},
		"timed out":                    {ran(10*hour, runrecord.TimedOut), result{runrecord.Failed, false, 1}},
		"interrupted":                  {ran(10*hour, runrecord.Interrupted), result{runrecord.Interrupted, false, 1}},
		"crash after the value":        {ran(10*hour, runrecord.Interrupted, doneFor(10*hour)), result{runrecord.Succeeded, false, 0}},
		"overdue":                      {ran(9*hour, runrecord.Succeeded), result{runrecord.Succeeded, true, 0}},
		"paused":                       {ran(5*hour, runrecord.Succeeded, paused(9*hour, 11*hour)), result{runrecord.Succeeded, false, 0}},
		"just after a pause":           {ran(5*hour, runrecord.Succeeded, paused(6*hour, 10*hour+1)), result{runrecord.Succeeded, false, 0}},
		"long after a pause":           {ran(5*hour, runrecord.Succeeded, paused(6*hour, 9*hour)), result{runrecord.Succeeded, true, 0}},
		"failed start":                 {ran(9*hour, runrecord.Succeeded, failedStart), result{runrecord.Failed, true, 1}},
		"failed start, done elsewhere": {ran(10*hour, runrecord.Succeeded, failedStart), result{runrecord.Succeeded, false, 0}},
		"wrong clock":                  {ran(20*hour, runrecord.Succeeded), result{Blocked, false, 0}},
	} {
		s := StatusOf(test.stored, halfPastTen.Now)
		if got := (result{s.State, s.Overdue, s.FailedRuns}); got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}

func TestOneStartGivesUpASlot(t *testing.T) {
	open := func(s *Stored) { s.Record.Open = true }
	retired := func(s *Stored) { s.Record = Retire(s.Record) }
	once := Start{Attempts: 1}
	for name, test := range map[string]struct {
		start  Start
		stored Stored
		want   bool
	}{
		"the last attempt has died":          {once, ran(10*hour, runrecord.Running, open), true},
		"the last attempt has failed":        {once, ran(10*hour, runrecord.Failed), false},
		"a deployment allows fewer attempts": {once, ran(10*hour, runrecord.Failed, open), true},
		"a takeover":                         {Start{}, ran(10*hour, runrecord.Running, open), false},
		"nobody has taken over":              {Start{}, ran(9*hour, runrecord.Running, open), true},
		"done just before the crash":         {Start{}, ran(9*hour, runrecord.Running, open, doneFor(9*hour)), false},
		"given up in its own slot":           {once, ran(9*hour, runrecord.Running), false},
		"retired":                            {Start{}, ran(9*hour, runrecord.Running, open, retired), false},
	} {
		s := test.start
		s.Plan = halfPastTen.Current()
		d := s.Begin(halfPastTen, test.stored)
		if d.GivesUp != test.want {
			t.Errorf("%s: GivesUp is %v", name, d.GivesUp)
		}
		if d.Verdict != NoAttemptsLeft {
			continue
		}
		if action := s.Join(halfPastTen, test.stored); (action == StartNow) != test.want {
			t.Errorf("%s: a loop that begins decides to %s", name, action)
		}
		if s.Begin(halfPastTen, Stored{Record: d.Record}).GivesUp {
			t.Errorf("%s: the next start gives up too", name)
		}
	}
}

func TestExpectsAttempt(t *testing.T) {
	for name, test := range map[string]struct {
		start          Start
		cutShort, want bool
	}{
		"a plain failure":     {Start{}, false, false},
		"a takeover":          {Start{}, true, true},
		"a retry":             {Start{RetryDelay: time.Minute}, false, true},
		"no time for a retry": {Start{RetryDelay: 59 * time.Minute}, true, false},
		"the last attempt":    {Start{Attempts: 1}, true, false},
		"a manual run":        {Start{Force: true}, true, false},
	} {
		test.start.Plan = halfPastTen.Current()
		if got := test.start.ExpectsAttempt(ran(10*hour, runrecord.Failed).Record.Run, test.cutShort); got != test.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

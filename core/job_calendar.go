package core

import (
	"cmp"
	"fmt"
	"time"
)

// clockTolerance is how far a recorded time may be ahead of this host's clock before one of the
// clocks counts as wrong. It is also how early a start may be, and the default grace.
const clockTolerance = 5 * time.Minute

// A calendar is a job's schedule on the clock of this host.
type calendar struct {
	schedule Schedule
	clock    func() time.Time
	grace    time.Duration // JobOptions.Grace
}

// A plan has the times that follow from the slot of a call.
type plan struct {
	origin  time.Time // the argument of calendar.plan
	slot    time.Time
	next    time.Time // when the next slot begins; zero: never
	giveUp  time.Time // when the call is overtaken; zero: never
	overdue time.Time // when the job is overdue unless the next slot has been started; zero: never
}

// now has no monotonic reading: slots are times on the wall clock.
func (c calendar) now() time.Time { return c.clock().Round(0) }

// planAt returns the plan of a start at t.
func (c calendar) planAt(t time.Time) plan {
	if _, ok := c.schedule.(period); ok {
		return c.plan(t)
	}
	return c.plan(SlotAt(c.schedule, t))
}

// plan returns the plan for the due time t, or for the period that contains t.
//
// Whatever has started a period at t starts the next one a period later, and the call waits until
// then: a standby for a job that starts at 23:59 must still take over after midnight. The job may
// start at any time of a period, so by default it is overdue only when the whole next period has passed.
func (c calendar) plan(t time.Time) plan {
	p := plan{origin: t, slot: t, next: c.schedule.Next(t)}
	if p.next.IsZero() {
		return p
	}
	p.giveUp, p.overdue = p.next, p.next.Add(cmp.Or(c.grace, clockTolerance))
	if period, ok := c.schedule.(period); ok {
		p.slot = period.slot(t)
		p.giveUp = p.next.Add(max(t.Sub(p.slot), 0))
		if c.grace == 0 {
			p.overdue = period.Next(p.next)
		}
	}
	return p
}

// overdue returns when the job is overdue after a start with the plan p, if the slots up to done
// need no run.
func (c calendar) overdue(p plan, done time.Time) time.Time {
	if done.After(p.slot) && !c.inFuture(done) {
		return c.plan(done).overdue
	}
	return p.overdue
}

// again returns by when, in Unix seconds, whatever has made the start at called will have made the
// next one. A scheduler with another zone than the job is late for each due time, but by less than a day.
func (c calendar) again(p plan, called time.Time) int64 {
	late := max(called.Sub(p.slot), 0)
	if _, ok := c.schedule.(period); !ok {
		late = min(late, oneDay)
	}
	return p.next.Add(late + max(c.grace, clockTolerance)).Unix()
}

// ahead reports whether slot has not begun on any host whose clock is about right.
func (c calendar) ahead(slot time.Time) bool {
	latest := c.now().Add(clockTolerance)
	return slot.After(latest) && slot.After(lastSlot(c.schedule, latest))
}

// inFuture reports whether no host whose clock is about right can have reached slot. Released
// versions give a start the nearest due time, which may be half a gap ahead.
func (c calendar) inFuture(slot time.Time) bool {
	latest := c.now().Add(clockTolerance)
	return slot.After(latest) && slot.After(slotWithin(c.schedule, latest, anyLead))
}

// overtakes reports whether a run for slot, which another start has begun, ends the chance of p.
// A slot of another schedule does not, unless the next slot of p has begun by then.
func (c calendar) overtakes(slot time.Time, p plan) bool {
	if !slot.After(p.slot) || c.inFuture(slot) {
		return false
	}
	return !c.knowsPast(p.slot) || !slot.Before(c.plan(p.next).slot)
}

// notDue reports whether a start at t is too long after the due time of p to be a punctual one.
func (c calendar) notDue(p plan, t time.Time) bool {
	_, isPeriod := c.schedule.(period)
	_, hasOffset := c.schedule.(offsetSchedule)
	return !isPeriod && !hasOffset && t.Sub(p.slot) > max(c.grace, clockTolerance)
}

// knowsPast reports whether the schedule has a slot before t. The adapter of a scheduler may know
// only the present tick and the next, which says nothing about the slots of other starts.
func (c calendar) knowsPast(t time.Time) bool {
	return !lastSlot(c.schedule, t.Add(-time.Nanosecond)).IsZero()
}

// An offsetSchedule is that of a scheduler whose hosts each start a slot at an offset of their own. It
// knows only the present tick, but can tell whether a slot and the next start fit its interval.
type offsetSchedule interface {
	HasSlot(slot, next time.Time) bool
}

// A slotSpan is a slot and the beginning of the next one, in Unix milliseconds. It stands for a
// schedule in the record: schedules have no names, and need to agree only on their times.
type slotSpan [2]int64

func spanOf(slot, next time.Time) slotSpan { return slotSpan{slot.UnixMilli(), next.UnixMilli()} }

func (s slotSpan) slot() time.Time { return time.UnixMilli(s[0]) }
func (s slotSpan) next() time.Time { return time.UnixMilli(s[1]) }

// has reports whether s is a slot of the schedule and its successor.
func (c calendar) has(s slotSpan) bool {
	if o, ok := c.schedule.(offsetSchedule); ok {
		return o.HasSlot(s.slot(), s.next())
	}
	t := s.next().Add(-time.Second)
	if _, ok := c.schedule.(period); !ok {
		t = c.schedule.Next(s.slot().Add(-time.Nanosecond))
	}
	p := c.plan(t)
	return spanOf(p.slot, p.next) == s
}

// compare returns an error that matches ErrOtherSchedule if the start that r describes had another
// schedule than the one with the plan p.
func (c calendar) compare(r runRecord, p plan) error {
	s := r.span()
	_, hasOffset := c.schedule.(offsetSchedule)
	if s == (slotSpan{}) || c.has(s) || !hasOffset && (!c.knowsPast(s.slot()) || !c.knowsPast(p.slot)) {
		return nil
	}
	text := func(t time.Time) string {
		if t.IsZero() {
			return "never"
		}
		return t.In(p.slot.Location()).Format(time.RFC3339)
	}
	return fmt.Errorf("the previous start had %w: it was due %s and next %s, but this one %s and next %s; "+
		"unless the schedule was changed, give each schedule a name of its own",
		ErrOtherSchedule, text(s.slot()), text(s.next()), text(p.slot), text(p.next))
}

// How early a start of a period can be; see earlyStart.
const earlyJitter, earlyShift, earlySlack = 30 * time.Second, time.Hour, 10 * time.Minute

// mayBeEarly reports whether a start at called is close enough to the end of its period for earlyStart.
func (c calendar) mayBeEarly(p plan, called time.Time) bool {
	period, ok := c.schedule.(period)
	left := p.next.Sub(called)
	return ok && (left <= min(earlyJitter, period.length/4) || period.length > time.Hour && left <= earlyShift+earlySlack)
}

// earlyStart returns when to start the next period's run if the start at called, whose own period
// is done, has come early; otherwise the zero time. wait is JobOptions.Wait. There are two causes:
//
//   - The scheduler fires a few seconds early. Then the period was done long ago, unlike that of
//     a job that every host starts at 23:59.
//   - The scheduler ignores daylight saving time, so a start at 00:30 comes at 23:30 all winter.
//     Then the start that did this period came one period ago by the wall clock, and either the
//     clock has been set back since, or that start was early too.
//
// A job that is started every minute matches the second rule for earlySlack on the night of the
// change, because the record does not show skipped starts. Such a call only waits, or fails if it may
// not. It waits a little beyond the boundary, so that a punctual start goes first and the rule does
// not match again.
func earlyStart(p plan, called time.Time, record runRecord, wait time.Duration) (time.Time, error) {
	known, previous := record.Slot.Equal(p.slot), p.slot
	if known {
		previous = record.Called
	}
	left, setBack := p.next.Sub(called), zoneOffset(p.slot)-zoneOffset(p.next)
	length, since := p.next.Sub(p.slot)-setBack, called.Sub(previous)
	shifted := setBack > 0 && left <= setBack || previous.Before(p.slot.Add(-earlyJitter))
	switch {
	case left <= earlyJitter && since > length/2:
		return p.next, nil
	case !shifted, known && (since-length).Abs() > earlySlack:
		return time.Time{}, nil
	case !known:
		return time.Time{}, fmt.Errorf("the period that began at %s is done, but the clock was set back and there is no run record, "+
			"so this start may be meant for the next period; use the scheduler's time zone for the job", p.slot.Format(time.RFC3339))
	case wait != 0 && wait < left:
		return time.Time{}, fmt.Errorf("this start seems to be meant for the period that begins at %s, but may not wait that long; "+
			"use the scheduler's time zone for the job, or ignore this if another start comes in that period", p.next.Format(time.RFC3339))
	}
	return p.next.Add(earlyJitter), nil
}

package script

import (
	"context"
	"slices"
	"strings"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// runMerged is like run, but sends the call in a merged script, between two calls for
// another lock.
func (t *trial) runMerged(s *wire.Script, judge func(reply any), args []any) {
	t.Helper()
	other, beside := keysSlice(t.keys[0]+"beside"), "a1|beside"
	first := &wire.Call{Script: t.f.Release, Keys: other, Part: &Part{AttemptID: beside, Form: FormRelease}}
	one := t.part(s, args)
	last := &wire.Call{Script: t.f.Acquire, Keys: other, Part: &Part{AttemptID: beside, Form: FormQueueSubscribed}}
	t.send(first, one, last)
	t.pipe.Del(context.Background(), append(other, Keyspace{}.GuardKey(other[StateKey]))...)
	t.deferCheck(func() {
		t.Helper()
		if first.Int() != 0 || acquireReply(last.Result).Int(0) != 1 {
			t.failf("beside it: release %v, acquire %v", first.Result, last.Result)
		}
		judge(one.Result)
	})
}

// part makes a call that can be part of a merged call.
func (t *trial) part(s *wire.Script, args []any) *wire.Call {
	p := &Part{AttemptID: args[0].(string), Form: FormRelease}
	switch {
	case len(args) == 1:
	case args[2] == "":
		p.Form = FormTry
	case strings.HasSuffix(args[3].(string), "|1"):
		p.Form = FormQueueSubscribed
	default:
		p.Form = FormQueue
	}
	return &wire.Call{Script: s, Keys: t.keys, Part: p}
}

// send makes the server execute parts, which must be sorted by form.
func (t *trial) send(parts ...*wire.Call) {
	t.Helper()
	join := Merger{t.f.Merged}
	j := join.merge(parts)
	j.Until, j.Clock = "9007199254740992", new(wire.Clock)
	cmd := t.queue(j)
	t.deferCheck(func() {
		t.Helper()
		j.Result, j.Err = t.reply(j.Script, cmd), nil
		if again := join.Split(j); len(again) > 0 {
			t.failf("%s: %v", j.Script.Name, j.Result)
		}
	})
}

// partOf returns what a call made by part carries.
func partOf(c *wire.Call) *Part { return c.Part.(*Part) }

// mergedStep merges some releases and acquires of one lock into one call. The same release may
// occur twice, as when it is retried before the first one was sent: then both get the result
// of the first.
func (t *trial) mergedStep() {
	var parts []*wire.Call
	for range t.rand.IntN(4) {
		attemptID := t.anyAttemptID()
		for holder := range t.m.holders { // There is one at most.
			if t.rand.IntN(2) == 0 {
				attemptID = holder
			}
		}
		parts = append(parts, t.part(t.f.Release, []any{attemptID}))
		if t.rand.IntN(3) == 0 {
			parts = append(parts, t.part(t.f.Release, []any{partOf(parts[len(parts)-1]).AttemptID}))
		}
	}
	releases := len(parts)
	for range 1 + t.rand.IntN(3) {
		attemptID := t.anyAttemptID()
		record := t.lockRecord(attemptID)
		one := t.part(t.f.Acquire, []any{attemptID, "", []string{"", NewTicket}[t.rand.IntN(2)], record})
		partOf(one).Record = record
		parts = append(parts, one)
	}
	slices.SortStableFunc(parts, func(a, b *wire.Call) int { return int(formOf(a)) - int(formOf(b)) })
	for _, c := range parts {
		t.note("jointly: form %d of %s", formOf(c), partOf(c).AttemptID)
	}
	t.send(parts...)
	released := make(map[string]bool)
	for _, c := range parts[:releases] {
		want := t.m.release(partOf(c).AttemptID)
		excused := t.expired(partOf(c).AttemptID) || released[partOf(c).AttemptID]
		released[partOf(c).AttemptID] = true
		t.deferCheck(func() {
			t.Helper()
			if got := c.Int(); got != want && !excused {
				t.failf("a part, the release of %s, answered %v; the model says %d", partOf(c).AttemptID, got, want)
			}
		})
	}
	for _, c := range parts[releases:] {
		ticket := NewTicket
		if formOf(c) == FormTry {
			ticket = ""
		}
		token, place, rank := t.m.acquire(partOf(c).AttemptID, partOf(c).Record, ticket, "w", 1)
		t.deferCheck(func() {
			t.Helper()
			t.acquired(acquireReply(c.Result), token, place, rank)
		})
	}
}

// acquireReply returns the reply of an acquire script. The fencing token of most grants is the
// server's time; the script then replies with that number alone.
func acquireReply(reply any) wire.Reply {
	if token, short := reply.(int64); short {
		return wire.Reply{int64(1), token, token / 1000, int64(0)}
	}
	r, _ := reply.([]any)
	return r
}

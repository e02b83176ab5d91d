package script

import (
	"slices"

	"github.com/distlock/distlock-go/redis/internal/wire"
)

// A merged call executes the lock acquires and releases of many callers by one
// script, lock_merged.lua, so that together they cost the server, and this process,
// little more than one call. A call that must wait for replicas needs a reply of its
// own, so such calls are sent separately.

// maxMerged is how many calls one script executes. That blocks the server for a fraction of a
// millisecond.
const maxMerged = 64

// A form says which operation a call is within a merged call. Releases come first, so
// that an acquire can take what a release has just freed.
type form uint8

const (
	formNone            form = iota // it cannot be part of one
	FormRelease                     // a release
	FormTry                         // an acquire that does not queue
	FormQueue                       // an acquire that queues, without a subscription
	FormQueueSubscribed             // an acquire that queues, with a subscription
	numForms
)

// NewTicket is the ticket of a waiter that has none yet.
const NewTicket = "0"

// A Part is an acquire or a release of a lock that may be merged with others.
type Part struct {
	Form   form
	Token  string // inst|seq
	Record string // of an acquire, in the queue: inst|seq|mode|limit|push
}

// Args implements Part.
func (p *Part) Args(to []any) []any {
	switch p.Form {
	case FormRelease:
		return append(to, p.Token)
	case FormTry:
		return append(to, p.Token, nil, "", p.Record)
	default:
		return append(to, p.Token, nil, NewTicket, p.Record)
	}
}

// formOf returns the form of a call.
func formOf(c *wire.Call) form {
	if p, ok := c.Part.(*Part); ok {
		return p.Form
	}
	return formNone
}

// A Merger makes merged calls of its script.
type Merger struct{ Script *wire.Script }

// Merge implements wire.Merger. The merged calls come after the others, but before a call that may
// acquire and was made later than the first part.
func (m Merger) Merge(batch []*wire.Call) []*wire.Call {
	var counts [numForms]int
	for _, c := range batch {
		counts[formOf(c)]++
	}
	if len(batch)-counts[formNone] < 2 {
		return batch
	}
	var at [numForms]int
	for f := FormRelease; f < numForms; f++ {
		at[f] = at[f-1] + counts[f-1]
	}
	sorted := make([]*wire.Call, len(batch))
	for _, c := range batch {
		f := formOf(c)
		sorted[at[f]] = c
		at[f]++
	}
	first := slices.IndexFunc(batch, func(c *wire.Call) bool { return formOf(c) != formNone })
	out, parts := sorted[:first:counts[formNone]], sorted[counts[formNone]:]
	var later []*wire.Call
	for _, c := range sorted[first:counts[formNone]] {
		if c.UntilArg > 0 {
			later = append(later, c)
		} else {
			out = append(out, c)
		}
	}
	for len(parts) > 0 {
		size := min(len(parts), maxMerged)
		out = append(out, m.merge(parts[:size]))
		parts = parts[size:]
	}
	return append(out, later...)
}

// merge returns the call that executes parts, which are in the order of their
// forms.
func (m Merger) merge(parts []*wire.Call) *wire.Call {
	var counts [numForms]int
	for _, c := range parts {
		counts[formOf(c)]++
	}
	keys := make([]string, 0, 4*len(parts))
	releases, acquires := parts[:counts[FormRelease]], parts[counts[FormRelease]:]
	for _, group := range []struct {
		parts []*wire.Call
		key   int
	}{
		{releases, StateKey}, {releases, QueueKey},
		{acquires, StateKey}, {acquires, QueueKey}, {acquires, FenceKey}, {acquires, WaitersKey},
		{releases, FenceKey}, {releases, WaitersKey},
	} {
		for _, c := range group.parts {
			keys = append(keys, c.Keys[group.key])
		}
	}
	args := append(make([]any, 0, 4+len(parts)), nil, counts[FormRelease], counts[FormTry], counts[FormQueue])
	for _, c := range parts {
		args = append(args, c.Part.(*Part).Token)
	}
	return &wire.Call{Script: m.Script, Keys: keys, Args: args, UntilArg: 1, Parts: parts}
}

// released is the reply to a release whose token held the lock.
var released any = int64(1)

// Split implements wire.Merger.
//
// Resending parts is safe. Each part is idempotent, and a part that failed halfway is marked as
// repeated. If the server refused the merged call as a whole, it has executed nothing: it refuses
// a call (for a missing permission, an unknown script, memory, a replica, a slot, or another
// running script) before the script or at its first write, and the script catches the errors of
// its commands. So if a resent release finds no hold, the hold was lost. Such a refusal says
// nothing about the single parts: one key without permission is enough.
func (Merger) Split(c *wire.Call) (again []*wire.Call) {
	replies, clock := c.Reply(), c.Result
	if len(replies) > 0 {
		clock = replies[0]
	}
	time, known := clock.(int64)
	if c.Err == nil && known {
		c.RecordTime(time / 1000)
	}
	for _, part := range c.Parts {
		part.Err = nil // A retried call still has the error of its earlier request.
		switch {
		case c.Err != nil && wire.IsServerError(c.Err):
			again = append(again, part)
		case c.Err != nil:
			part.Err = c.Err
		case !known:
			part.Repeated = true
			again = append(again, part)
		case formOf(part) == FormRelease:
			part.Result = released
		default:
			part.Result = clock
		}
	}
	if c.Err != nil {
		return again
	}
	for i := 1; i+1 < len(replies); i += 2 {
		at := replies.Int(i) - 1
		if at < 0 || at >= int64(len(c.Parts)) {
			continue
		}
		part := c.Parts[at]
		if part.Result = replies[i+1]; part.Result == nil {
			part.Repeated = true
			again = append(again, part)
		}
	}
	return again
}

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
	Form      form
	AttemptID string // inst|seq
	Record    string // of an acquire, in the queue: inst|seq|mode|limit|push
}

// Args implements Part.
func (p *Part) Args(to []any) []any {
	switch p.Form {
	case FormRelease:
		return append(to, p.AttemptID)
	case FormTry:
		return append(to, p.AttemptID, nil, "", p.Record)
	default:
		return append(to, p.AttemptID, nil, NewTicket, p.Record)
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

// Merge implements wire.Merger. It replaces the mergeable calls of a pipeline by merged calls of up to maxMerged
// parts each. These come after the other calls, with one exception: an unmergeable acquire does not overtake a
// mergeable call that was made before it.
func (m Merger) Merge(batch []*wire.Call) []*wire.Call {
	counts := countForms(batch)
	if len(batch)-counts[formNone] < 2 { // There is nothing to merge.
		return batch
	}
	unmergeable, mergeable := sortByForm(batch, counts)

	// The calls ahead of the first mergeable one keep their places. The rest is filtered in place.
	ahead := slices.IndexFunc(batch, func(c *wire.Call) bool { return formOf(c) != formNone })
	out := unmergeable[:ahead]
	var laterAcquires []*wire.Call
	for _, c := range unmergeable[ahead:] {
		isAcquire := c.UntilArg > 0 // Only acquires have a time limit among their arguments.
		if isAcquire {
			laterAcquires = append(laterAcquires, c)
		} else {
			out = append(out, c)
		}
	}
	for len(mergeable) > 0 {
		size := min(len(mergeable), maxMerged)
		out = append(out, m.merge(mergeable[:size]))
		mergeable = mergeable[size:]
	}
	return append(out, laterAcquires...)
}

// countForms returns how many of the calls have each form.
func countForms(calls []*wire.Call) (counts [numForms]int) {
	for _, c := range calls {
		counts[formOf(c)]++
	}
	return counts
}

// sortByForm sorts a copy of the calls by a stable counting sort, and splits off those without a form.
func sortByForm(calls []*wire.Call, counts [numForms]int) (unmergeable, mergeable []*wire.Call) {
	var next [numForms]int // where the next call of each form goes
	for f := 1; f < len(next); f++ {
		next[f] = next[f-1] + counts[f-1]
	}
	sorted := make([]*wire.Call, len(calls))
	for _, c := range calls {
		f := formOf(c)
		sorted[next[f]] = c
		next[f]++
	}
	// formNone sorts first. The clip keeps an append to the first result from overwriting the second.
	return slices.Clip(sorted[:counts[formNone]]), sorted[counts[formNone]:]
}

// merge returns the call of lock_merged.lua that executes parts. They must be sorted by form, releases first.
func (m Merger) merge(parts []*wire.Call) *wire.Call {
	counts := countForms(parts)
	releases := parts[:counts[FormRelease]]
	acquires := parts[counts[FormRelease]:]

	// The script expects the keys grouped in this order, so that it can read many with one command.
	keys := make([]string, 0, 4*len(parts))
	keys = appendKeys(keys, releases, StateKey, QueueKey)
	keys = appendKeys(keys, acquires, StateKey, QueueKey, TokenKey, WaitersKey)
	keys = appendKeys(keys, releases, TokenKey, WaitersKey)

	// Package wire replaces the nil by the request's time limit. The script infers the count of the last form.
	args := make([]any, 0, 4+len(parts))
	args = append(args, nil, counts[FormRelease], counts[FormTry], counts[FormQueue])
	for _, c := range parts {
		args = append(args, c.Part.(*Part).AttemptID)
	}
	return &wire.Call{Script: m.Script, Keys: keys, Args: args, UntilArg: 1, Parts: parts}
}

// appendKeys appends the key at the first index of all calls, then the key at the second index, and so on.
func appendKeys(keys []string, calls []*wire.Call, indexes ...int) []string {
	for _, index := range indexes {
		for _, c := range calls {
			keys = append(keys, c.Keys[index])
		}
	}
	return keys
}

// released is the reply to a release whose attempt held the lock.
var released any = int64(1)

// Split implements wire.Merger. It gives each part of a finished merged call its own result, and returns the parts
// that must be sent again separately. That is safe: each part is idempotent, and one that may have been executed
// halfway is marked as repeated.
func (Merger) Split(c *wire.Call) (again []*wire.Call) {
	for _, part := range c.Parts {
		part.Err = nil // A retried call still has the error of its earlier request.
	}
	switch {
	case c.Err == nil:
		again = setUsualResults(c)
		return setExceptions(c, again)
	case wire.IsServerError(c.Err):
		// A refusal of the whole call says nothing about the single parts: one key without permission is enough.
		//
		// Nothing was executed. The server refuses a call (for a missing permission, an unknown script, memory, a
		// replica, a hash slot, or another running script) before the script or at its first write, and the script
		// catches the errors of its commands. So if a resent release finds no hold, the hold was lost.
		return slices.Clone(c.Parts)
	default:
		for _, part := range c.Parts {
			part.Err = c.Err
		}
		return nil
	}
}

// setUsualResults marks every part of a merged call as successful, because the reply lists only the exceptions.
// The reply is, or begins with, the server's time in microseconds, which is also the fencing token of the acquires.
// Without that time nothing is known, and all parts are returned to be sent again.
func setUsualResults(c *wire.Call) (again []*wire.Call) {
	token := c.Result
	if reply := c.Reply(); len(reply) > 0 {
		token = reply[0]
	}
	serverMicros, ok := token.(int64)
	if !ok {
		for _, part := range c.Parts {
			part.Repeated = true
		}
		return slices.Clone(c.Parts)
	}

	c.RecordTime(serverMicros / 1000)
	for _, part := range c.Parts {
		if formOf(part) == FormRelease {
			part.Result = released
		} else {
			part.Result = token
		}
	}
	return nil
}

// setExceptions sets the results of the parts that the reply of a merged call lists, as {time, number of a part,
// its result, ...}. A nil result means that the part has failed, maybe halfway; such parts are appended to again.
func setExceptions(c *wire.Call, again []*wire.Call) []*wire.Call {
	reply := c.Reply()
	for i := 1; i+1 < len(reply); i += 2 {
		index := reply.Int(i) - 1 // Lua counts from 1.
		if index < 0 || index >= int64(len(c.Parts)) {
			continue
		}
		part := c.Parts[index]
		part.Result = reply[i+1]
		if part.Result == nil {
			part.Repeated = true
			again = append(again, part)
		}
	}
	return again
}

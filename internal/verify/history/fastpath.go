package history

import (
	"cmp"
	"slices"
)

// legalWithoutSearch reports whether a segment is legal when every hold is granted as late
// as possible. That order is nearly always the right one, and a search takes long to find
// it where many shared holds overlap.
//
// Why the latest instants: in a history that is not strict, a hold blocks others from its
// grant to a known end, so the later the grant, the fewer it blocks. Two exclusive holds
// that do not overlap at the latest instants can have no other order, and neither can
// their tokens. So the result is right for every segment without a hold that ended before
// its acquire returned. Nothing relies on that, though: this order is checked by the same
// rules, and if it fails the search decides.
//
// Where each token must be greater than all before, the grants have the order of the
// tokens, so none can be later than that of any greater token: from the greatest token
// down, each grant is placed as late as possible before the next. That is also right for a
// hold that ended before its acquire returned. It ends at once, and between two grants
// others only leave, so it finds the most room at the latest instant.
func (o Object) legalWithoutSearch(p segment) bool {
	if o.Strict || o.Kind == Resource {
		return false
	}
	order := make([]timedStep, len(p.steps))
	takes := make(map[int]*timedStep) // by the number of the hold
	for i, m := range p.steps {
		order[i] = timedStep{m, m.ret}
		if m.effect == take {
			takes[m.hold] = &order[i]
		}
	}
	if o.Tokens == Increasing {
		byToken(order)
	}
	for i, m := range p.steps {
		if m.effect != free {
			continue
		}
		order[i].at = m.call
		grant := takes[m.hold]
		if grant == nil || grant.at <= m.call {
			continue
		}
		if o.Tokens != Increasing { // Nothing says when the grant was, so try the time of the end.
			grant.at = max(grant.call, m.call)
		}
		order[i].at = grant.at
	}
	slices.SortStableFunc(order, func(a, b timedStep) int { return cmp.Compare(a.at, b.at) })
	s := p.from
	for _, m := range order {
		next := o.next(s, m.step)
		if len(next) != 1 {
			return false
		}
		s = next[0]
	}
	return true
}

// A timedStep is a step with the instant at which it is tried.
type timedStep struct {
	step
	at int64
}

// byToken places takes before those of greater tokens.
func byToken(steps []timedStep) {
	var takes []*timedStep
	for i := range steps {
		if steps[i].effect == take {
			takes = append(takes, &steps[i])
		}
	}
	slices.SortFunc(takes, func(a, b *timedStep) int { return cmp.Compare(b.op.Token, a.op.Token) })
	for i := 1; i < len(takes); i++ {
		takes[i].at = max(takes[i].call, min(takes[i].at, takes[i-1].at-1))
	}
}

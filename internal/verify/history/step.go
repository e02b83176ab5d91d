package history

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// A step is what an operation does to its object, in the simplest form that allows the
// same legal orders.
type step struct {
	op     Op
	effect effect
	actor  uint64

	// uncertain means that a take or a write may not have happened.
	uncertain bool

	// call and ret bound the instant of the effect.
	call, ret int64

	// hold numbers the hold that a take begins or a free ends.
	hold int
}

// endsEarly reports whether a free, in a history that is not strict, may take effect at
// several instants: not before its call, and at the latest when the acquire returns.
func (s step) endsEarly() bool { return s.effect == free && s.ret > s.call }

type effect uint8

const (
	take   effect = iota
	free          // of a hold that the actor must have, unless the step is uncertain
	refuse        // only where a refusal needs a reason
	write
)

// toSteps turns the operations on an object into steps.
//
// In a history that is not strict, a hold can only block others. So of all instants at
// which it may have ended, the earliest allows the most orders, and no other needs to be
// tried. That is the call of a release, a loss or a crash; for a release that found the
// hold gone, it is the grant. For the same reason an acquire of unknown outcome is assumed
// not to have happened, and a refusal needs no reason. That leaves nothing to guess: a
// hold lasts exactly from the instant of its grant to a known time.
//
// The exception is an end before the return of the acquire, as with a loss that was
// reported late. The grant may have been later than that time, and then the hold may have
// ended at once: see [step.endsEarly].
//
// A crashed holder keeps others out at least until its lease can expire. So does an
// exported hold, unless an import is called earlier: whatever its outcome, the import may
// take the hold and release it. [checkHandovers] checks that an import follows its export
// directly.
//
// A strict history keeps all of these, because each may explain a refusal. An acquire of
// unknown outcome is then a hold without an actor, which ends at an unknown time.
func toSteps(object Object, ops []Op) ([]step, error) {
	actors := make(map[uint64][]Op)
	for _, op := range ops {
		if err := object.validate(op); err != nil {
			return nil, err
		}
		actors[op.Actor] = append(actors[op.Actor], op)
	}
	a := stepBuilder{object: object, imports: make(map[uint64]int64)}
	for _, op := range ops {
		if first, ok := a.imports[op.From]; op.Action == Import && (!ok || op.Call < first) {
			a.imports[op.From] = op.Call
		}
	}
	for _, actor := range sortedKeys(actors) {
		own := actors[actor]
		slices.SortStableFunc(own, func(a, b Op) int { return cmp.Compare(a.Call, b.Call) })
		if err := a.actor(own); err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(a.steps, func(a, b step) int { return cmp.Compare(a.call, b.call) })
	return a.steps, nil
}

// validate returns an error for an operation that only a defective recorder produces.
func (o Object) validate(op Op) error {
	switch {
	case op.Return < op.Call:
		return fmt.Errorf("history: %v returned before it was called", op)
	case op.Return == Never && op.Outcome != Unknown:
		return fmt.Errorf("history: %v has an outcome without a return", op)
	case (o.Kind == Resource) != (op.Action == Write):
		return fmt.Errorf("history: %v is not for an object of kind %d", op, o.Kind)
	case (op.Action == Once || op.Action == ReadRun) && o.Kind == Lock && !o.Strict && o.Tokens != NoTokens: // Shared and Permits have other meanings here.
	case op.Shared && o.Kind != RWLock:
		return fmt.Errorf("history: %v is shared, and only an RWLock can be", op)
	case op.Permits < 0 || op.Permits > math.MaxUint8 || op.Permits > 1 && (o.Kind != Semaphore || o.Strict):
		return fmt.Errorf("history: %v needs a Semaphore that is not strict, and at most 255 permits", op)
	case op.Action > Write && (o.Kind != Lock || o.Strict || o.Tokens == NoTokens):
		return fmt.Errorf("history: %v needs a Lock with tokens that is not strict", op)
	}
	return nil
}

func sortedKeys[V any](m map[uint64]V) []uint64 {
	keys := make([]uint64, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// A stepBuilder tracks the holds of the actors while it turns operations into steps.
type stepBuilder struct {
	object Object
	steps  []step
	holds  int

	imports map[uint64]int64 // by the token of an exported hold: the first call of an import
}

// actor adds the steps of one actor, whose operations are in order.
func (b *stepBuilder) actor(ops []Op) error {
	var held *Op // the acquire of the hold that the actor has
	var busy *Op // the latest acquire
	var hold int // number of that hold
	for i := range ops {
		op := &ops[i]
		switch {
		case op.Action.Acquires():
			if busy != nil && op.Call < busy.Return {
				return fmt.Errorf("history: %v was called before the same actor's %v had returned", *op, *busy)
			}
			busy = op
			if op.Outcome == OK {
				held = op
				b.holds++
				hold = b.holds
			}
			b.addAcquire(*op, hold)
		case op.Action == Write:
			b.add(step{op: *op, effect: write, actor: op.Actor, uncertain: op.Outcome == Unknown, call: op.Call, ret: op.Return})
		case op.Action.ends() && (op.Action != Export || op.Outcome == OK):
			switch {
			case held != nil && op.Action == Lost && op.Return < held.Until:
				return b.object.violation(*op, "before the lease could expire of", *held)
			case held != nil:
				b.addEnd(*op, *held, hold)
				held = nil
			case op.Action == Export, op.Action == Release && op.Outcome == OK:
				// The actor has no hold, so the rules will reject this step.
				b.add(step{op: *op, effect: free, actor: op.Actor, call: op.Call, ret: op.Return})
			}
		}
	}
	return nil
}

func (b *stepBuilder) add(m step) { b.steps = append(b.steps, m) }

// addAcquire adds the step of an acquire.
func (b *stepBuilder) addAcquire(op Op, hold int) {
	m := step{op: op, effect: take, actor: op.Actor, call: op.Call, ret: op.Return, hold: hold}
	switch {
	case op.Outcome == OK:
		b.add(m)
	case !b.object.Strict:
	case op.Outcome == Unknown:
		b.holds++
		m.hold, m.actor, m.uncertain, m.ret = b.holds, nobody|uint64(b.holds), true, Never
		b.add(m)
		m.effect = free
		b.add(m)
	case op.Action == Try:
		m.effect = refuse
		b.add(m)
	}
}

// nobody marks the actor of a hold that its caller does not know of.
const nobody = 1 << 63

// addEnd adds the step that ends a hold.
func (b *stepBuilder) addEnd(op, grant Op, hold int) {
	m := step{op: op, effect: free, actor: op.Actor, call: op.Call, ret: op.Return, hold: hold}
	if op.Outcome == Gone {
		m.call = grant.Return
	} else if op.Outcome == Unknown && op.Action != Lost || op.Action == Crash {
		m.ret = Never
	}
	switch op.Action {
	case Crash:
		m.call = max(m.call, grant.Until)
	case Export:
		until := op.Until
		if first, ok := b.imports[grant.Token]; ok {
			until = min(until, first)
		}
		m.call = max(m.call, until)
	}
	if !b.object.Strict {
		m.ret = max(m.call, grant.Return)
	}
	b.add(m)
}

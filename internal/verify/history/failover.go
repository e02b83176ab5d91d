package history

import (
	"cmp"
	"slices"
	"time"
)

// CheckFailovers is [Check] for an object whose server fails over, and whose users set the option Failover.
// Holds must exclude each other as always, so a [Lost] has the time at which Done was closed. But the server
// may forget whatever has no handle, and its tokens may go back. So three things are recorded differently:
//
//   - An [Export] promises nothing, and the end of its hold is recorded as any other.
//   - From of an [Import] is the actor that has exported. That must be the actor of the previous hold.
//   - A [Try] with Until is a call of core.HoldFor, which excludes only other such calls. All have one length.
func CheckFailovers(object Object, ops []Op, timeout time.Duration) error {
	var holds, fixed []Op
	for _, op := range ops {
		switch {
		case op.Action == Try && op.Until != 0:
			fixed = append(fixed, op)
		case op.Action != Export:
			holds = append(holds, op)
		}
	}
	plain := slices.Clone(holds)
	for i := range plain {
		if plain[i].Action == Import {
			plain[i].Action = Acquire
			plain[i].From = 0
		}
	}
	object.LosesValues = true
	return cmp.Or(Check(object, plain, timeout), checkImportOrder(object, holds), checkFixedTimes(object, fixed))
}

// checkImportOrder checks that no hold comes between an export and its import, not even another import.
func checkImportOrder(object Object, ops []Op) error {
	grants := where(ops, Op.granted)
	slices.SortStableFunc(grants, func(a, b Op) int { return cmp.Compare(a.Return, b.Return) })
	for i, op := range grants {
		switch {
		case op.Action != Import:
		case i == 0:
			return object.violation(op, "takes over a hold that was not exported")
		case grants[i-1].Actor != op.From:
			return object.violation(op, "although another hold came after the export:", grants[i-1])
		}
	}
	return nil
}

// checkFixedTimes checks that of two calls of core.HoldFor, one returns after the time of the other.
func checkFixedTimes(object Object, ops []Op) error {
	grants := where(ops, Op.granted)
	for i, a := range grants {
		for _, b := range grants[i+1:] {
			if b.Return < a.Until && a.Return < b.Until {
				return object.violation(b, "is granted within the fixed time of", a)
			}
		}
	}
	return nil
}

package file

import (
	"context"
	"math/rand/v2"
	"time"
)

// A place is that of one waiter among those who stand before the gate. The kernel
// wakes all of them when the gate is unlocked, and has no order among those who try. So
// each writes into the gate's page when it came, and gives way to those who came before;
// the eldest has nobody to give way to, and tries at once.
//
// This is a hint, and no more. Whoever gives way does so for a while and then tries all
// the same: an elder one may have died and left its place behind. So neither exclusion
// nor progress depends on what is in the page, nor on a clock.
//
//   - A waiter dies: it costs those behind it the while, once, because whoever passes a
//     place clears it.
//   - A waiter was only slow: it finds its place cleared, and takes one again.
//   - There are more waiters than places: the eldest have them, because an elder one
//     takes the place of the youngest.
//   - The clock is set back: whoever came in what is now the future has come now.
//
// Readers do not give way to readers. Where pages are not mapped nobody gives way.
//
// It is the sleeper of its waiter too, which sleeps no longer than it gives way.
type place struct {
	*sleeper
	gate *lockfile // in whose page it is, or nil
	mark uint64    // when the waiter came, as it stands there

	until  time.Time // the waiter gives way; zero: it does not
	had    uint64    // who had the gate when that began; see before
	late   int       // how often that was prolonged
	passes bool      // that is over, and it tries

	recheck time.Duration // if above 0: when to look whether the one at the gate was stopped
}

// courtesy is how long a waiter gives way for each one that is before it: longer than it
// takes that one to hear that the gate is free. One that polls hears of it later; how much
// later it may is bounded, because nobody should wait long for the dead. It is counted for
// each, so that those who stand behind one that has died do not all try at the same time.
const courtesy = 25 * time.Millisecond

// newPlace returns the place of one who came then. It stands nowhere yet.
func newPlace(s *sleeper, came time.Time, shared bool) *place {
	return &place{sleeper: s, mark: newMark(came, shared)}
}

// A mark is a Unix time in ns, except for its last bits. The last one is set for a reader;
// the others are random, so that no two waiters have the same mark.
const (
	markShared = 1
	markRandom = 1<<10 - 1
)

func newMark(came time.Time, shared bool) uint64 {
	return uint64(came.UnixNano())&^markRandom | rand.Uint64N(markRandom)&^markShared | flag(shared)
}

// turn reports whether the waiter may try for the gate. If not, an unlock of the gate
// wakes it.
func (w *place) turn(gate *lockfile) bool {
	if !gate.page.Mapped() {
		return true
	}
	w.join(gate)
	n, had := w.before()
	if n > 0 {
		w.follow(gate, false)
		n, had = w.before() // If they have just left, their unlock was not told.
	}
	switch now := time.Now(); {
	case n > 0 && (w.until.IsZero() || w.had != had):
		w.had, w.until, w.late = had, now.Add(time.Duration(n)*(courtesy+min(w.most, courtesy))), 0
		return false
	case n > 0 && now.Before(w.until):
		return false
	case n > 0 && w.late < 3 && now.Sub(w.until) > time.Millisecond:
		w.late++                        // Whatever has held this one up may have held up those before it.
		w.until = now.Add(courtesy / 5) // It is still before those behind it.
		return false
	}
	w.until, w.passes = time.Time{}, n > 0
	return true
}

// Sleep implements driver.Sleeper.
func (w *place) Sleep(ctx context.Context, d time.Duration) bool {
	if !w.until.IsZero() {
		d = min(d, time.Until(w.until))
	}
	if w.recheck > 0 {
		d = min(d, w.recheck)
	}
	return w.sleeper.Sleep(ctx, d)
}

// join takes a place at the gate unless the waiter has one, or all others are elder.
func (w *place) join(gate *lockfile) {
	if now := uint64(time.Now().UnixNano()); w.mark > now|markRandom {
		w.leave()
		w.mark = now&^markRandom | w.mark&markRandom
	}
	if w.gate != gate {
		w.leave()
		if !w.p.files.keep(gate) {
			return
		}
		w.gate = gate
	}
	_ = gate.page.Do(func() {
		for {
			at, last := 0, w.mark
			for i := range places {
				switch mark := gate.page.Load(placeAt(i)); {
				case mark == w.mark:
					return
				case mark-1 > last-1: // A free one counts as that of the youngest.
					at, last = placeAt(i), mark
				}
			}
			if at == 0 || gate.page.CompareAndSwap(at, last, w.mark) {
				return
			}
		}
	})
}

// before returns how many stand at the gate before the waiter, or 0 if it gives way to none
// of them. The other number changes when a waiter takes the gate and when it leaves: for
// how long to give way is counted anew then, and not when somebody has only looked whether
// the gate is free.
func (w *place) before() (n int, had uint64) {
	yields := false
	w.each(func(_ int, mark uint64) {
		n++
		yields = yields || mark&w.mark&markShared == 0
	})
	if !yields {
		return 0, 0
	}
	p := w.gate.page
	_ = p.Do(func() { had = p.Load(entryAt(0)+entrySince)<<1 | p.Load(entryAt(0)+entryLive)&1 })
	return n, had
}

// pass clears the places of those whom the waiter has passed.
func (w *place) pass() {
	if w.passes {
		w.each(func(at int, mark uint64) { w.gate.page.CompareAndSwap(at, mark, 0) })
	}
}

// each calls f with the places of those who stand at the gate before the waiter.
func (w *place) each(f func(at int, mark uint64)) {
	if w.gate == nil {
		return
	}
	p := w.gate.page
	_ = p.Do(func() {
		for i := range places {
			if mark := p.Load(placeAt(i)); mark != 0 && mark < w.mark {
				f(placeAt(i), mark)
			}
		}
	})
}

// leave gives the place up, if there is one.
func (w *place) leave() {
	gate := w.gate
	if gate == nil {
		return
	}
	w.gate = nil
	_ = gate.page.Do(func() {
		for i := range places {
			if gate.page.CompareAndSwap(placeAt(i), w.mark, 0) {
				return
			}
		}
	})
	gate.p.files.put(gate)
}

// stepAside gives the place up without having had the gate, whose unlock would tell those
// behind it that it has left.
func (w *place) stepAside() {
	if gate := w.gate; gate != nil && w.p.files.keep(gate) {
		w.leave()
		gate.ring()
		w.p.files.put(gate)
	}
}

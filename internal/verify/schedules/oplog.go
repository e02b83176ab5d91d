package schedules

import (
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/internal/verify/history"
)

// An opLog records the operations of all actors. Its clock is nanoseconds of virtual time,
// but never repeats a value: many things happen at one instant, and still in an order.
type opLog struct {
	mu    sync.Mutex
	began time.Time
	clock int64
	ops   []history.Op
	dead  map[int]bool    // nodes that have crashed: their actors record nothing more
	holds map[uint64]bool // actors that hold the object, as far as they know
	since time.Time       // when that changed last
}

const (
	theObject   = 0
	theResource = 1
)

// tick returns the time of a new entry. The caller holds l.mu.
func (l *opLog) tick() int64 {
	l.clock = max(l.clock+1, int64(time.Since(l.began)))
	return l.clock
}

// after returns what the clock will show after d.
func (l *opLog) after(d time.Duration) int64 { return int64(time.Since(l.began) + d) }

// note records an operation that takes no time and has no known outcome.
func (l *opLog) note(op history.Op) { l.end(l.begin(op), func(*history.Op) {}) }

// lost records the loss of the hold of the acquire with the number n. If the actor has begun another
// acquire, it has recorded the end of that hold itself, and a note would be taken for the end of the next hold.
func (l *opLog) lost(actor uint64, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := func(op history.Op) bool { return op.Actor == actor && op.Action.Acquires() }
	if l.dead[nodeOf(actor)] || slices.ContainsFunc(l.ops[n+1:], next) {
		return
	}
	l.ops = append(l.ops, history.Op{Actor: actor, Action: history.Lost, Call: l.tick(), Return: l.tick()})
	delete(l.holds, actor)
	l.since = time.Now()
}

// exported reports whether the hold with that token was exported.
func (l *opLog) exported(token uint64) bool { return l.succeeded(history.Export, token) }

// succeeded reports whether an operation with that token has returned, and was OK.
func (l *opLog) succeeded(a history.Action, token uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.ops, func(op history.Op) bool {
		return op.Action == a && op.Outcome == history.OK && op.Token == token
	})
}

// begin records a call and returns its number.
func (l *opLog) begin(op history.Op) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dead[nodeOf(op.Actor)] {
		return -1
	}
	op.Call, op.Return = l.tick(), history.Never
	l.ops = append(l.ops, op)
	return len(l.ops) - 1
}

func (l *opLog) end(n int, change func(op *history.Op)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n < 0 || l.dead[nodeOf(l.ops[n].Actor)] {
		return
	}
	l.ops[n].Return = l.tick()
	change(&l.ops[n])
	switch op := l.ops[n]; {
	case op.Action.Acquires() && op.Outcome == history.OK:
		l.holds[op.Actor], l.since = true, time.Now()
	case op.Action == history.Import: // It may have started another lease.
		l.since = time.Now()
	case op.Action == history.Release, op.Action == history.Lost, op.Action == history.Export && op.Outcome == history.OK:
		delete(l.holds, op.Actor)
		l.since = time.Now()
	}
}

// idle reports whether nobody holds the object, and since when.
func (l *opLog) idle() (since time.Time, so bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.since, len(l.holds) == 0
}

// crash records that a node has crashed. Its actors record nothing more.
func (l *opLog) crash(node int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dead[node] = true
	for s := range l.holds {
		if nodeOf(s) == node {
			delete(l.holds, s)
			l.since = time.Now()
			l.ops = append(l.ops, history.Op{Actor: s, Action: history.Crash, Call: l.tick(), Return: history.Never})
		}
	}
}

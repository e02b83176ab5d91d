package waiting

import (
	"sync"
	"time"

	"github.com/distlock/distlock-go/postgres/internal/session"
)

// lostTurns remembers how many turns the last acquire of a key had lost; see Queue.moveToSharedSession. An acquire
// that follows soon inherits them, so a process that keeps using a busy lock loses its turns only once.
// It is safe for concurrent use.
type lostTurns struct {
	keep time.Duration // a count is remembered for at least that time

	mu       sync.Mutex
	recent   map[session.Key]int // the counts that were set since rotated
	previous map[session.Key]int // those of the period before
	rotated  time.Time
}

func (l *lostTurns) get(key session.Key) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rotate()
	return max(l.recent[key], l.previous[key])
}

func (l *lostTurns) set(key session.Key, count int) {
	if count == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rotate()
	l.recent[key] = count
}

// rotate forgets the old counts. mu is held.
func (l *lostTurns) rotate() {
	age := time.Since(l.rotated)
	if age < l.keep {
		return
	}
	l.previous = l.recent
	if age/2 >= l.keep {
		l.previous = nil
	}
	l.recent = make(map[session.Key]int)
	l.rotated = time.Now()
}

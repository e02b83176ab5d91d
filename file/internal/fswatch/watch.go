//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package fswatch

import "time"

// A Watch is the subscription to one open file. It must be removed before the file is
// closed.
type Watch struct {
	watcher *Watcher
	id      int    // of the kernel's watch, or the file's descriptor
	fd      int    // the file's descriptor
	path    string // the file's path
	listen  bool   // Freed is wanted
	notify  func(Event)

	repeated int       // how many repeats of a close were sent
	due      time.Time // of the next repeat
}

// ReportsClose says that a close is reported too, and therefore the death of a process.
// Otherwise waiters must poll.
const ReportsClose = closed != 0

// eventOf translates the kernel's event bits.
func eventOf(bits uint32) (what Event) {
	if bits&freed != 0 {
		what |= Freed
	}
	if bits&changed != 0 {
		what |= Changed
	}
	return what
}

// The kernel reports that a file is being closed just before it releases the lock, so a
// waiter that retries at once is too early. After a close, Freed is therefore repeated after
// these delays.
var repeatDelays = [...]time.Duration{100 * time.Microsecond, time.Millisecond, 10 * time.Millisecond}

// A repeatSet is the set of watches that have repeats to come.
type repeatSet map[*Watch]struct{}

// add schedules the repeats of a close.
func (r repeatSet) add(watches ...*Watch) {
	for _, watch := range watches {
		watch.repeated = 0
		watch.due = time.Now().Add(repeatDelays[0])
		r[watch] = struct{}{}
	}
}

// next returns when the next repeat is due, or the zero time.
func (r repeatSet) next() (due time.Time) {
	for watch := range r {
		if due.IsZero() || watch.due.Before(due) {
			due = watch.due
		}
	}
	return due
}

// take returns the watches whose repeat is due, and schedules the next repeat of each, if it has one.
func (r repeatSet) take(now time.Time) (due []*Watch) {
	for watch := range r {
		if watch.due.After(now) {
			continue
		}
		due = append(due, watch)
		watch.repeated++
		if watch.repeated == len(repeatDelays) {
			delete(r, watch)
			continue
		}
		watch.due = now.Add(repeatDelays[watch.repeated])
	}
	return due
}

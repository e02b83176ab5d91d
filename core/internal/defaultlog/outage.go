package defaultlog

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// quietTime is how long an outage keeps a call waiting before it is logged. Restarts and failovers are shorter.
const quietTime = time.Minute

const (
	unavailableMessage = "the backend is unavailable; still trying"
	mistakeMessage     = "the backend refuses a login, a permission or a setting; still trying"
	recoveredMessage   = "the backend works again"
)

// An Outage is the time for which the backend keeps one call from its work. The call may make several
// requests in that time, as an election does. The zero value is ready for use, and safe for concurrent use.
// End and Unwatch may be called on a nil Outage.
type Outage struct {
	mu      sync.Mutex
	since   time.Time   // of the first failure; zero if there is no outage
	last    Failure     // the latest one
	timer   *time.Timer // runs while a request waits, or nil
	notable bool        // the outage has been worth a line, which another call may have written
}

// A Failure is the reason why a call has to try again.
type Failure struct {
	Log     *Log   // of the provider
	Name    string // of the lock or job, or ""
	Err     error
	Mistake bool // Err will not pass by itself, so it is logged at once; see core.IsMistake
}

// Fail begins or continues the outage, and logs it if that is due.
func (o *Outage) Fail(f Failure) {
	if f.Log == nil {
		return
	}
	o.mu.Lock()
	if o.since.IsZero() {
		o.since = time.Now()
	}
	o.last = f
	o.mu.Unlock()
	o.logIfDue()
}

// Watch makes a timer log the outage, until Unwatch or End. It is for a request that goes on waiting
// after Fail, and that reports nothing more while the reason stays the same.
func (o *Outage) Watch() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.timer != nil || o.since.IsZero() {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(quietTime-time.Since(o.since)%quietTime, func() {
		o.mu.Lock()
		watched := o.timer == timer
		if watched {
			timer.Reset(quietTime)
		}
		o.mu.Unlock()
		if watched {
			o.logIfDue()
		}
	})
	o.timer = timer
}

// Unwatch stops the timer of Watch. The outage goes on with the next call of Fail.
func (o *Outage) Unwatch() {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.timer != nil {
		o.timer.Stop()
		o.timer = nil
	}
}

// End ends the outage, if there is one, because the backend has served the call.
func (o *Outage) End() {
	if o == nil {
		return
	}
	o.Unwatch()
	o.mu.Lock()
	last := o.last
	lasted := time.Since(o.since)
	notable := o.notable
	o.since = time.Time{}
	o.notable = false
	o.mu.Unlock()
	if !notable {
		return
	}
	wasUnavailable := last.Log.resolve(topic{message: unavailableMessage})
	wasMistake := last.Log.resolve(topic{message: mistakeMessage})
	if wasUnavailable || wasMistake {
		last.Log.write(context.Background(), slog.LevelInfo, recoveredMessage, last.Name, "after", lasted.Round(time.Second))
	}
}

func (o *Outage) logIfDue() {
	o.mu.Lock()
	last := o.last
	lasted := time.Since(o.since)
	worthALine := last.Mistake || lasted >= quietTime
	due := worthALine && !o.since.IsZero()
	o.notable = o.notable || due
	o.mu.Unlock()
	switch {
	case !due:
	case last.Mistake:
		last.Log.backendProblem(slog.LevelError, mistakeMessage, last.Name, "for", lasted.Round(time.Second), "err", last.Err)
	default:
		last.Log.backendProblem(slog.LevelWarn, unavailableMessage, last.Name, "for", lasted.Round(time.Second), "err", last.Err)
	}
}

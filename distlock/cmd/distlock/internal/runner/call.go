package runner

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
)

// A lineCall is the loop of a line, or one manual run. It follows the events of the line's job, and reports the failed
// due times that no [lineAttempt] of a living runner knows of.
type lineCall struct {
	scheduler *scheduler
	line      *crontab.Job
	job       *distlock.Job // nil if the run is not recorded, or the backend is not open yet
	manual    bool          // by --run, which exits after one attempt

	mu       sync.Mutex
	started  int       // the number of the latest attempt on this host
	reported time.Time // the slot whose result was reported last
	contact  time.Time // when the backend last worked for the line, or the call began
	refusal  error     // why a start has failed since then, or nil
}

// lineCallKey is the context key of the *lineCall to which an event belongs.
type lineCallKey struct{}

func (s *scheduler) newCall(line *crontab.Job) *lineCall {
	return &lineCall{scheduler: s, line: line, contact: time.Now()}
}

// invoke calls a method of the job, such as Loop, with the function that runs the line.
func (c *lineCall) invoke(ctx context.Context, method func(context.Context, func(context.Context) error) error) error {
	return method(context.WithValue(ctx, lineCallKey{}, c), func(held context.Context) error {
		c.mu.Lock()
		a := &lineAttempt{lineCall: c, wanted: ctx, slot: distlock.SlotFromContext(held), number: c.started}
		c.mu.Unlock()
		return a.run(held)
	})
}

// observe gets each event of the job.
func (c *lineCall) observe(e distlock.Event) {
	switch e.Type {
	case distlock.EventJobStarted:
		c.mu.Lock()
		c.started = e.Attempt
		c.mu.Unlock()
		c.noteContact()
	case distlock.EventJobSucceeded:
		c.noteContact()
	case distlock.EventJobGivenUp:
		if isNew := c.noteReport(e.Slot); isNew {
			last := &lineAttempt{lineCall: c, slot: e.Slot}
			last.report(&exit.Error{Code: exit.Lost, Err: e.Err}, commandEnd{})
		}
	case distlock.EventDegraded:
		if distlock.IsMistake(e.Err) {
			c.setRefusal(e.Err)
		}
	case distlock.EventRecovered:
		c.setRefusal(nil)
	case distlock.EventWaiting:
		if errors.Is(e.Err, distlock.ErrNotAcquired) {
			c.setRefusal(nil)
		}
	case distlock.EventJobSkipped:
		if !errors.Is(e.Err, context.Canceled) {
			c.noteSkip(e)
		}
	}
}

// noteReport remembers that the result of a slot is being reported.
func (c *lineCall) noteReport(slot time.Time) (isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isNew = !slot.Equal(c.reported)
	c.reported = slot
	return isNew
}

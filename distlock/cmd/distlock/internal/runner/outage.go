package runner

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/exit"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// This file reports the due times that a runner cannot start because of its backend. Only --on-failure is told. Other
// hosts may still run the line, and the receiver of a ping URL notices a missing success by itself.

const (
	overdueAfter = 5 * time.Minute  // from a due time to the test of the backend
	probeTime    = 30 * time.Second // for which the read that tests the backend is repeated
)

// outageReports has the commands of --on-failure that were told of the present outage. Lines with different commands
// may belong to different teams, so each command is told once.
type outageReports struct {
	mu    sync.Mutex
	told  map[hookKey]bool
	ended time.Time // when the last outage that was reported has ended
}

func (o *outageReports) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.told != nil {
		o.told = nil
		o.ended = time.Now()
	}
}

// add reports whether to tell a command of a request that has failed. began is when that request was made, which
// may have been in the last outage.
func (o *outageReports) add(hook hookKey, began time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.told[hook] || !began.After(o.ended) {
		return false
	}
	if o.told == nil {
		o.told = make(map[hookKey]bool)
	}
	o.told[hook] = true
	return true
}

// A hookKey identifies a command of --on-failure.
type hookKey struct{ user, command string }

// noteContact ends the outage.
func (c *lineCall) noteContact() {
	if c.line.EveryHost {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.contact = time.Now()
	c.refusal = nil
	c.scheduler.outage.end()
}

func (c *lineCall) setRefusal(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refusal = err
}

func (c *lineCall) lastRefusal() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.refusal
}

// noteSkip reports an outage if the backend has failed all starts of a slot until the next due time.
func (c *lineCall) noteSkip(e distlock.Event) {
	if errors.Is(e.Err, distlock.ErrDone) || errors.Is(e.Err, distlock.ErrNoAttemptsLeft) || errors.Is(e.Err, distlock.ErrPaused) {
		c.noteContact()
		return
	}
	if errors.Is(e.Err, distlock.ErrUnavailable) {
		c.setRefusal(e.Err)
	} else if errors.Is(e.Err, distlock.ErrNotAcquired) {
		c.setRefusal(nil)
	}
	if cause := c.lastRefusal(); cause != nil && errors.Is(e.Err, distlock.ErrOvertaken) && !c.hadContactSince(e.Slot) {
		c.reportOutage(e.Slot, e.Slot, cause)
	}
}

// watchDueTimes reports an outage when a due time is overdue, because the next due time may be a month away. It also
// covers a loop that has never reached the backend, and so sends no events. The beginning of the loop counts as a due
// time, because a run may be left to catch up. watchDueTimes returns when ctx ends.
func (c *lineCall) watchDueTimes(ctx context.Context) {
	for due := time.Now().Add(time.Millisecond); !due.IsZero(); due = c.nextWatched(due) {
		if driver.Sleep(ctx, time.Until(due)+overdueAfter) != nil {
			return
		}
		if c.hadContactSince(due) {
			continue
		}
		began := time.Now()
		if err := c.probe(ctx); err != nil && ctx.Err() == nil && !c.hadContactSince(due) {
			c.reportOutage(distlock.SlotAt(c.line.Schedule, time.Now()), began, err)
		}
	}
}

// nextWatched returns the due time after last. If several have passed, it returns the latest of them.
func (c *lineCall) nextWatched(last time.Time) time.Time {
	next := c.line.Schedule.Next(last)
	if latest := distlock.SlotAt(c.line.Schedule, time.Now()); latest.After(next) && !next.IsZero() {
		return latest
	}
	return next
}

func (c *lineCall) hadContactSince(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.contact.Before(t)
}

// probe tells an outage from a wait for a long run.
func (c *lineCall) probe(ctx context.Context) error {
	if !isClosed(c.scheduler.connected) {
		return errors.New("it has been unavailable since the runner started")
	}
	if c.lastRefusal() != nil {
		_ = driver.Sleep(ctx, recoveryTime) // The outage may just have ended.
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	job := newLineJob(c.scheduler.shared, c.line, time.Time{})
	if _, err := distlock.ReadValue(ctx, job.Lock()); err != nil || c.lastRefusal() == nil {
		return err
	}
	// The backend may refuse only writes. Then no host has begun the slot.
	status, err := job.Status(ctx)
	hasBegun := status.LastRun != nil && !status.LastRun.Slot.Before(distlock.SlotAt(c.line.Schedule, time.Now()))
	if err != nil || hasBegun || status.State == distlock.JobRunning {
		return err
	}
	return c.lastRefusal()
}

// reportOutage tells --on-failure of a request that was made at began, and has failed.
func (c *lineCall) reportOutage(slot, began time.Time, cause error) {
	if c.line.OnFailure == "" || !c.scheduler.outage.add(hookKey{c.line.User, c.line.OnFailure}, began) {
		return
	}
	missed := &lineAttempt{lineCall: c, slot: slot}
	err := fmt.Errorf("this runner starts no jobs until it can use its backend: %w", output.WithoutOp(cause))
	missed.runOnFailure(&exit.Error{Code: exit.Unavailable, Err: err}, commandEnd{})
}

package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

// A lineAttempt is one run of the command of a line on this host, with the reports of its start and result.
type lineAttempt struct {
	*lineCall
	wanted context.Context // ends when the line is changed or removed, or the runner stops
	slot   time.Time       // zero if the run is not recorded
	number int             // among the attempts at the slot, from 1
	began  time.Time       // when the command was started
}

// runUnrecorded runs a line once under its lock, without a slot. The command gets SIGTERM when the scheduler
// stops, because a line with @reboot often starts a server.
func (s *scheduler) runUnrecorded(ctx context.Context, locks distlock.LockProvider, line *crontab.Job) error {
	a := &lineAttempt{lineCall: s.newCall(line)}
	return distlock.Do(ctx, locks.NewLock(line.Name), func(ctx context.Context) error {
		a.began = time.Now()
		s.log.logJob(distlock.Event{Type: distlock.EventJobStarted, Name: line.Name})
		var end commandEnd
		command, err := a.start(ctx)
		if err == nil {
			defer context.AfterFunc(s.running, command.Terminate)()
			end = s.commands.await(command, distlock.HandleFromContext(ctx).Done())
			err = end.result(ctx)
		}
		// A command that the runner's own shutdown has interrupted has not failed.
		if stopping := s.running.Err() != nil; stopping && errors.Is(err, distlock.ErrInterrupted) {
			err = fmt.Errorf("%w with the runner: %w", distlock.ErrStopped, err)
		}
		a.reportUnrecorded(err, end)
		return err
	})
}

// reportUnrecorded logs the result of runUnrecorded. A command that has stopped together with the runner gets
// no ping and no --on-failure.
func (a *lineAttempt) reportUnrecorded(err error, end commandEnd) {
	s := a.scheduler
	s.log.ended(a.line.Name, a.slot, a.began, err)
	stoppedWithRunner := s.running.Err() != nil && errors.Is(err, distlock.ErrStopped)
	if !stoppedWithRunner {
		a.report(err, end)
	}
}

// run is the function of a line's job. With --overlap it returns once the command has started, which marks the
// slot as done. If the runner dies or loses the lock between these two steps, another host starts the command again.
func (a *lineAttempt) run(ctx context.Context) error {
	s := a.scheduler
	a.began = time.Now()
	command, err := a.start(ctx)
	if err != nil {
		a.reportIfLast(ctx, err, commandEnd{})
		return err
	}
	if a.line.Overlap {
		s.all.Go(func() {
			end := s.commands.await(command, nil)
			err := end.result(context.Background())
			s.log.ended(a.line.Name, a.slot, a.began, err)
			a.report(err, end)
		})
		return nil
	}
	running, stop := context.WithCancel(context.Background())
	defer stop()
	s.all.Go(func() { a.warnAtDueTimes(running) })
	end := s.commands.await(command, distlock.HandleFromContext(ctx).Done())
	if !a.line.KeepStderr {
		end.stderr = ""
	}
	err = end.result(ctx)
	a.reportIfLast(ctx, err, end)
	return err
}

func (a *lineAttempt) start(ctx context.Context) (command, error) {
	a.scheduler.pings.send(ping{line: a.line, slot: a.slot, kind: pingStart})
	return a.scheduler.commands.start(ctx, a.line, a.failureIsFinal())
}

// failureIsFinal reports whether no attempt can follow if the command fails by itself.
func (a *lineAttempt) failureIsFinal() bool {
	nobodyRetries := a.line.EveryHost && a.line.RetryDelay == 0
	return a.job == nil || a.line.Overlap || nobodyRetries || a.noTimeLeft() || failureIsFinal(a.line.Settings, a.number)
}

// noTimeLeft reports whether the line is due again before another attempt could begin.
func (a *lineAttempt) noTimeLeft() bool {
	next := a.line.Schedule.Next(a.slot)
	return !next.IsZero() && time.Until(next) <= a.line.RetryDelay
}

// warnAtDueTimes logs the first due time that passes before ctx ends, then the second, the fourth and so on,
// and at least one in each hour.
func (a *lineAttempt) warnAtDueTimes(ctx context.Context) {
	warned := a.began
	for passed := 1; ; passed++ {
		next := a.line.Schedule.Next(time.Now())
		if next.IsZero() || driver.Sleep(ctx, time.Until(next)) != nil {
			return
		}
		if isPowerOfTwo := passed&(passed-1) == 0; isPowerOfTwo || next.Sub(warned) >= time.Hour {
			warned = next
			a.scheduler.log.Warn("still running at its next due time", "job", a.line.Name, "slot", a.slot.Format(time.RFC3339),
				"seconds", int(time.Since(a.began).Seconds()), "due_times", passed, "advice", "--max-time ends a command that hangs")
		}
	}
}

// reportIfLast reports the result, unless another attempt follows. Whether one follows depends on the other
// hosts, so a failure that is not final is reported only after they have had time for that.
func (a *lineAttempt) reportIfLast(held context.Context, err error, end commandEnd) {
	isDone := err == nil || errors.Is(err, distlock.ErrStopped)
	lost := distlock.HandleFromContext(held).Err() != nil
	if lost && !isDone {
		err = fmt.Errorf("the lock was lost: %w", err)
	}
	cutShort := lost || errors.Is(err, distlock.ErrInterrupted)
	takenOver := cutShort && !a.line.EveryHost
	failedForGood := a.failureIsFinal() && !takenOver
	if isDone || failedForGood || a.noTimeLeft() || a.manual || isLastAttempt(a.line.Settings, a.number) {
		a.report(err, end)
		return
	}
	if a.line.RetryDelay == 0 && !lost { // Otherwise the loop stands by.
		a.scheduler.all.Go(a.followLaterAttempts)
	}
	if !a.line.Reports() {
		return
	}
	retriedElsewhere := a.line.RetryDelay > 0 && !a.line.EveryHost
	expectsAttempt := takenOver || retriedElsewhere
	a.scheduler.all.Go(func() {
		later := a.awaitLaterRuns(lost, expectsAttempt)
		switch {
		case slices.ContainsFunc(later, func(run distlock.JobRun) bool { return run.Slot.Equal(a.slot) }):
		case expectsAttempt && a.scheduler.running.Err() != nil: // Another runner makes that attempt, or gives the slot up.
		case expectsAttempt && len(later) > 0: // The start of the later slot has given this one up.
		case slices.ContainsFunc(later, func(run distlock.JobRun) bool { return run.Outcome == distlock.JobSucceeded }):
			// The receiver would take the failure for the latest result.
			a.runOnFailure(err, end)
		default:
			a.report(err, end)
		}
	})
}

const (
	takeoverTime = 10 * time.Second // within which a standby begins the next attempt
	recoveryTime = 40 * time.Second // the same after an outage, in which loops make longer pauses
	handOverTime = 2 * time.Second  // how long a runner that is stopping waits for a standby
)

// followLaterAttempts starts the slot again if the host of a later attempt dies. Without --retry-delay a loop leaves the
// slot after its own failure, so there may be no standby. The start repeats the command, or gives the slot up.
func (a *lineAttempt) followLaterAttempts() {
	for driver.Sleep(a.wanted, takeoverTime) == nil && !a.noTimeLeft() {
		reading, cancel := context.WithTimeout(a.wanted, takeoverTime)
		status, err := a.job.Status(reading)
		cancel()
		if err != nil || status.State == distlock.JobRunning {
			continue
		}
		if status.State == distlock.JobInterrupted && !status.Retired && status.LastRun.Slot.Equal(a.slot) {
			_ = a.invoke(a.wanted, func(ctx context.Context, fn func(context.Context) error) error { // The result is logged.
				return a.job.RunSlot(ctx, a.slot, fn)
			})
		}
		return
	}
}

// awaitLaterRuns waits until the next attempt must have begun, or the runner stops. It returns the runs since this one.
func (a *lineAttempt) awaitLaterRuns(afterOutage, expectsAttempt bool) []distlock.JobRun {
	ended := time.Now()
	for pause := a.line.RetryDelay + takeoverTime; ; {
		stopping := driver.Sleep(a.scheduler.running, pause) != nil
		if stopping && expectsAttempt {
			return nil
		}
		if stopping && !a.line.EveryHost {
			_ = driver.Sleep(a.scheduler.commands.killing, handOverTime)
		}
		began := time.Now()
		reading, cancel := context.WithTimeout(context.Background(), retireGrace)
		runs, err := a.job.History(reading)
		cancel()
		if known := err == nil && !afterOutage; known || stopping || a.noTimeLeft() {
			return slices.DeleteFunc(runs, func(run distlock.JobRun) bool {
				laterAttempt := run.Slot.Equal(a.slot) && run.Attempt > a.number // Its host's clock may be behind.
				earlierAttempt := run.Slot.Equal(a.slot) && run.Attempt < a.number
				startedLater := run.Start.After(a.began) && !earlierAttempt
				return !laterAttempt && !startedLater
			})
		}
		if err != nil && afterOutage && time.Since(ended) > a.line.RetryDelay+overdueAfter {
			a.reportOutage(a.slot, began, err)
		}
		pause = recoveryTime
		if afterOutage = err != nil; !afterOutage {
			pause += a.line.RetryDelay // That of a lost run may begin only now.
		}
	}
}

// report sends the result to the line's URL, and runs its --on-failure. It waits for neither.
func (a *lineAttempt) report(err error, end commandEnd) {
	a.noteReport(a.slot)
	result := ping{line: a.line, slot: a.slot, kind: pingSuccess}
	if err != nil {
		result.kind = pingFail
		result.body = err.Error() + "\n"
		if a.line.KeepStderr {
			result.body += strings.ToValidUTF8(end.stderr, "?")
		}
		a.runOnFailure(err, end)
	}
	a.scheduler.pings.send(result)
}

func (a *lineAttempt) runOnFailure(cause error, end commandEnd) {
	if a.line.OnFailure == "" {
		return
	}
	s := a.scheduler
	s.all.Go(func() {
		if err := s.commands.runOnFailure(a.line, a.slot, cause, end.output); err != nil {
			s.log.Warn("not reported", "job", a.line.Name, "cause", "--on-failure has failed: "+err.Error())
		}
	})
}

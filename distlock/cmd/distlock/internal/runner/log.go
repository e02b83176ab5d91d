package runner

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/status"
	"github.com/distlock/distlock-go/postgres"
)

// A cronLog is the log of distlock cron, and the observer of its providers. It also keeps what only this runner
// knows of each line, for the page and the metrics. It is safe for concurrent use.
type cronLog struct {
	*slog.Logger
	verbose bool // also log what other hosts do

	degraded atomic.Bool // an EventDegraded has been logged, so recoveries are logged too

	mu    sync.Mutex
	lines map[string]lineState // by name
}

// A lineState is what a cronLog knows of a line.
type lineState struct {
	status.Line
	overlap     bool
	environment string    // see environmentOf
	changed     time.Time // when the line got that environment
	warned      time.Time // when another environment was last logged
}

// setLines replaces the lines. Those that stay keep their counts.
func (l *cronLog) setLines(lines []crontab.Job) {
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.lines
	l.lines = make(map[string]lineState, len(lines))
	for _, line := range lines {
		state := old[line.Name]
		state.Source = fmt.Sprintf("%s:%d", line.File, line.Line)
		state.Unrecorded = line.EveryHost || line.Overlap
		state.EveryHost = line.EveryHost
		state.overlap = line.Overlap
		if line.Schedule == nil && !line.AtReboot() { // A line that is turned off raises no alert.
			state.LastFailure = time.Time{}
		}
		if environment := environmentOf(&line); environment != state.environment {
			state.environment = environment
			state.changed = time.Now()
		}
		l.lines[line.Name] = state
	}
}

// statusLines implements web.Options.Lines.
func (l *cronLog) statusLines() status.Lines {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := make(status.Lines, len(l.lines))
	for name, state := range l.lines {
		lines[name] = state.Line
	}
	return lines
}

func (l *cronLog) overlaps(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lines[name].overlap
}

// Observe implements distlock.Observer.
func (l *cronLog) Observe(ctx context.Context, e distlock.Event) {
	if call, ok := ctx.Value(lineCallKey{}).(*lineCall); ok {
		call.observe(e)
	}
	switch {
	case strings.HasPrefix(string(e.Type), "job_"):
		if !l.overlaps(e.Name) || e.Type != distlock.EventJobSucceeded { // The command has only started.
			l.logJob(e)
		}
	case e.Type == distlock.EventWaiting && errors.Is(e.Err, distlock.ErrNotAcquired):
		if l.verbose && !driver.IsInternalName(e.Name) {
			l.Info("standing by", "job", e.Name, "cause", e.Err.Error())
		}
	case errors.Is(e.Err, postgres.ErrWaitersBusy) && !l.verbose: // Standbys are meant to share a connection.
	case e.Type == distlock.EventRecovered && !l.degraded.Swap(false) && !l.verbose:
	default:
		if e.Type == distlock.EventDegraded {
			l.degraded.Store(true)
		}
		distlock.LogObserver(l.Logger).Observe(ctx, e)
	}
}

// ended logs the result of a command for which no job sends an event.
func (l *cronLog) ended(name string, slot, began time.Time, err error) {
	e := distlock.Event{Type: distlock.EventJobFailed, Name: name, Slot: slot, Duration: time.Since(began), Err: err}
	switch {
	case err == nil:
		e.Type = distlock.EventJobSucceeded
	case errors.Is(err, distlock.ErrStopped):
		e.Type = distlock.EventJobStopped
	}
	l.logJob(e)
}

func (l *cronLog) logJob(e distlock.Event) {
	source, level := l.count(e)
	attrs := []any{"job", e.Name}
	if !e.Slot.IsZero() {
		attrs = append(attrs, "slot", e.Slot.Format(time.RFC3339))
	}
	if e.Attempt > 0 {
		attrs = append(attrs, "attempt", e.Attempt)
	}
	if e.Duration > 0 {
		attrs = append(attrs, "seconds", float64(e.Duration.Milliseconds())/1000)
	}
	if e.Err != nil {
		attrs = append(attrs, "cause", e.Err.Error())
	}
	if errors.Is(e.Err, distlock.ErrOtherEnvironment) {
		attrs = append(attrs, "advice", "another host runs this line in another directory or below other assignments; namespace= in the URL separates applications, as does another directory, table or collection")
	}
	if source != "" {
		attrs = append(attrs, "line", source)
	}
	what := strings.TrimPrefix(string(e.Type), "job_")
	l.Log(context.Background(), level, strings.ReplaceAll(what, "_", " "), attrs...)
}

// count adds an event to the state of its line. It returns the line's place, and the level of the event.
func (l *cronLog) count(e distlock.Event) (source string, level slog.Level) {
	l.mu.Lock()
	defer l.mu.Unlock()
	level = l.levelOf(e)
	state, exists := l.lines[e.Name]
	if !exists {
		return "", level
	}
	switch {
	case e.Type == distlock.EventJobSucceeded:
		state.Succeeded++
		state.LastSuccess = time.Now()
	case e.Type == distlock.EventJobFailed, e.Type == distlock.EventJobTimedOut:
		state.Failed++
		state.LastFailure = time.Now()
	case e.Slot.Before(state.changed): // A run from before a reload or a deployment has the former environment.
	case errors.Is(e.Err, distlock.ErrOtherEnvironment) && time.Since(state.warned) > time.Hour:
		state.warned = time.Now()
		level = slog.LevelWarn
	}
	l.lines[e.Name] = state
	return state.Source, level
}

// levelOf returns LevelDebug for an event that is not logged.
func (l *cronLog) levelOf(e distlock.Event) slog.Level {
	heldElsewhere := errors.Is(e.Err, distlock.ErrNotAcquired) // The next run reports a slot that nobody has begun.
	ranElsewhere := heldElsewhere || errors.Is(e.Err, distlock.ErrDone) || errors.Is(e.Err, distlock.ErrNoAttemptsLeft)
	switch {
	case e.Type == distlock.EventJobStarted, e.Type == distlock.EventJobSucceeded:
		return slog.LevelInfo
	case e.Type == distlock.EventJobStopped && e.Slot.IsZero(): // A line with @reboot ends with its runner.
		return slog.LevelInfo
	case e.Type == distlock.EventJobFailed, e.Type == distlock.EventJobTimedOut, e.Type == distlock.EventJobGivenUp:
		return slog.LevelError
	case e.Type != distlock.EventJobSkipped, errors.Is(e.Err, distlock.ErrOtherCommand):
	case errors.Is(e.Err, context.Canceled), ranElsewhere && !l.verbose:
		return slog.LevelDebug
	case ranElsewhere, errors.Is(e.Err, distlock.ErrPaused):
		return slog.LevelInfo
	}
	return slog.LevelWarn
}

package runner

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/memory"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/output"
)

// cronGroup is the JobOptions.Group of the lines of a crontab.
const cronGroup = "cron"

// retireGrace is how long a runner that is stopping still tries to retire the lines that it has dropped.
const retireGrace = 5 * time.Second

// A scheduler has a Job.Loop for each line of a crontab. One goroutine calls apply, connect and stop.
type scheduler struct {
	log      *cronLog
	commands *launcher
	pings    *pinger
	pruner   *pruner
	outage   outageReports

	local     distlock.Provider     // in memory, for the lines that run on every host
	shared    distlock.LockProvider // the backend; set before connected is closed
	connected chan struct{}

	loops    map[loopKey]*loop // nil before the first apply
	retiring map[loopKey]*loop // the lines that were dropped; stop ends the attempt to retire one
	all      sync.WaitGroup    // every goroutine of the scheduler
	failed   chan error        // has the first error that ends the runner, as a wrong password does

	running context.Context // ends at stop
	cancel  context.CancelFunc
}

// A loopKey identifies a job. A line that gets --every-host becomes another one.
type loopKey struct {
	name      string
	everyHost bool
}

// A loop is a goroutine that works for a line.
type loop struct {
	line  *crontab.Job
	since time.Time // from when due times count for a new job; zero if the line is being retired
	stop  context.CancelFunc
	done  chan struct{} // is closed when the goroutine has returned
}

// newScheduler returns a scheduler without jobs. The caller closes its field local.
func newScheduler(log *cronLog, commands *launcher) (*scheduler, error) {
	local, err := memory.New(&memory.Options{Observer: log, Lease: 24 * time.Hour}) // A suspended machine keeps its holds.
	if err != nil {
		return nil, err
	}
	s := &scheduler{log: log, commands: commands, local: local, connected: make(chan struct{}), retiring: map[loopKey]*loop{}, failed: make(chan error, 1)}
	s.pings = newPinger(log)
	s.pruner = newPruner(log)
	s.pruner.revive = s.revive
	s.running, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

// connect lets the lines begin that need the backend.
func (s *scheduler) connect(locks distlock.LockProvider) {
	s.shared = locks
	close(s.connected)
	s.all.Go(func() { s.pruner.run(s.running, locks) })
}

// locksOf waits for the provider of a line.
func (s *scheduler) locksOf(ctx context.Context, line *crontab.Job) (distlock.LockProvider, error) {
	if line.EveryHost {
		return s.local, nil
	}
	select {
	case <-s.connected:
		return s.shared, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// apply makes lines the jobs of the scheduler. The loop of a line that has not changed goes on. The run of a
// line that has changed or is gone may finish, and its lock keeps the new loop from repeating it.
//
// complete is false if jobs may be missing by accident: a file is blank or has never been loaded, or no file has a job.
// --prune then has no effect.
func (s *scheduler) apply(lines []crontab.Job, complete bool) {
	s.pruner.setLines(lines, complete)
	s.log.setLines(lines)
	old := s.loops
	s.loops = make(map[loopKey]*loop, len(lines))
	for _, line := range lines {
		key := loopKey{line.Name, line.EveryHost}
		if l := old[key]; l != nil && l.line.Same(&line) {
			s.loops[key] = l
			continue
		}
		previous := cmp.Or(old[key], s.retiring[key])
		if previous != nil {
			previous.stop()
		}
		delete(s.retiring, key)
		s.loops[key] = s.start(&line, previous, old != nil)
	}
	for key, l := range old {
		if s.loops[key] == nil {
			l.stop()
			s.log.Info("removed", "job", key.name)
			s.retiring[key] = s.retire(l.line, l)
		}
	}
	maps.DeleteFunc(s.retiring, func(_ loopKey, l *loop) bool { return isClosed(l.done) })
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (s *scheduler) spawn(parent context.Context, line *crontab.Job, work func(ctx context.Context)) *loop {
	ctx, stop := context.WithCancel(parent)
	l := &loop{line: line, stop: stop, done: make(chan struct{})}
	s.all.Go(func() {
		defer close(l.done)
		defer stop()
		work(ctx)
	})
	return l
}

// start starts the loop of a line. After a reload, neither a mistake nor a bad line may end the other jobs.
func (s *scheduler) start(line *crontab.Job, previous *loop, reloaded bool) *loop {
	if line.Schedule == nil && !line.AtReboot() {
		return s.retire(line, previous)
	}
	if line.Suspended {
		return s.spawn(s.running, line, func(context.Context) {
			if previous != nil {
				<-previous.done // A later retirement waits for this.
			}
		})
	}
	since := time.Now()
	if previous != nil && previous.line.Expression == line.Expression && previous.line.Zone.String() == line.Zone.String() {
		since = cmp.Or(previous.since, since) // The previous loop may not have started the current slot yet.
	}
	l := s.spawn(s.running, line, func(ctx context.Context) {
		if line.AtReboot() {
			if !reloaded {
				_ = s.runUnrecorded(ctx, s.local, line) // The result is logged.
			}
			return
		}
		call := s.newCall(line)
		if line.OnFailure != "" && !line.EveryHost {
			watching := ctx
			s.all.Go(func() { call.watchDueTimes(watching) })
		}
		locks, err := s.locksOf(ctx, line)
		if reloaded {
			ctx = driver.AsReturningStandby(ctx)
		}
		if err == nil {
			call.job = newLineJob(locks, line, since)
			err = call.invoke(ctx, call.job.Loop)
		}
		switch {
		case err == nil || ctx.Err() != nil:
		case reloaded:
			s.log.Error("cannot be scheduled", "job", line.Name, "cause", err.Error())
		default:
			select {
			case s.failed <- err:
			default:
			}
		}
	})
	l.since = since
	return l
}

// retire retires the job of a line, and waits out an outage for that. It begins when the previous loop, if there is
// one, has returned, because a start by that loop would end the retirement.
func (s *scheduler) retire(line *crontab.Job, previous *loop) *loop {
	return s.spawn(context.Background(), line, func(wanted context.Context) {
		if previous != nil {
			<-previous.done
		}
		ctx, cancel := context.WithCancel(wanted)
		defer cancel()
		defer context.AfterFunc(s.running, func() {
			_ = driver.Sleep(ctx, retireGrace)
			cancel()
		})()
		locks, err := s.locksOf(ctx, line)
		for again := err == nil; again; {
			err = distlock.NewJob(locks, line.Name, nil, nil).Retire(ctx)
			again = errors.Is(err, distlock.ErrUnavailable) && driver.Sleep(ctx, 10*time.Second) == nil
		}
		if err != nil && wanted.Err() == nil {
			s.log.Warn("not retired", "job", line.Name, "cause", err.Error(), "advice", output.HowToRetire)
		}
	})
}

// revive ends the retirement of a line's job, as any loop does when it begins. The pruner repeats this after a failure.
func (s *scheduler) revive(line *crontab.Job, since time.Time) {
	s.all.Go(func() {
		ctx, cancel := context.WithTimeout(s.running, retireGrace)
		defer cancel()
		call := s.newCall(line)
		call.job = newLineJob(s.shared, line, since)
		_ = call.invoke(ctx, call.job.Loop)
	})
}

// stop ends all loops, and returns a channel that is closed when the runs in progress and their reports have finished.
func (s *scheduler) stop() <-chan struct{} {
	s.cancel()
	finished := make(chan struct{})
	go func() {
		s.all.Wait()
		s.pings.close(s.commands.killing)
		close(finished)
	}()
	return finished
}

// force runs a line now, as distlock.Job.Force does. ctx ends only the wait for the lock.
func (s *scheduler) force(ctx context.Context, line *crontab.Job) error {
	s.log.setLines([]crontab.Job{*line})
	switch locks, err := s.locksOf(ctx, line); {
	case err != nil:
		return err
	case line.Overlap: // The lock of the backend would block the due times.
		return s.runUnrecorded(ctx, s.local, line)
	case line.Schedule == nil || line.Schedule.Next(time.Now().AddDate(-8, 0, 0)).After(time.Now()) || distlock.SlotAt(line.Schedule, time.Now()).IsZero(): // No slot has begun.
		return s.runUnrecorded(ctx, locks, line)
	default:
		call := s.newCall(line)
		call.job = newLineJob(locks, line, time.Time{})
		call.manual = true
		return call.invoke(ctx, call.job.Force)
	}
}

func newLineJob(locks distlock.LockProvider, line *crontab.Job, since time.Time) *distlock.Job {
	opts := jobOptions(line.Settings, argv(line))
	opts.Drain = true
	opts.Since = since
	opts.Group = cronGroup
	opts.Environment = environmentOf(line)
	return distlock.NewJob(locks, line.Name, line.Schedule, opts)
}

// environmentOf returns the directory and the assignments of a line. Hosts may reach one backend by several URLs.
func environmentOf(line *crontab.Job) string {
	place := line.User // The command runs in that user's home.
	if place == "" {
		place, _ = os.Getwd()
	}
	assignments := slices.DeleteFunc(slices.Clone(line.Env), func(a string) bool { return strings.HasPrefix(a, "DISTLOCK_URL=") })
	slices.Sort(assignments)
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, place, assignments)))
}

package runner

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/distlock/cmd/distlock/internal/crontab"
)

const (
	// pruneInterval is the longest time between two reads of the jobs, unless there are hundreds.
	pruneInterval = time.Minute

	// rollout is how long runners with the former file are expected to live.
	rollout = time.Hour
)

// A pruner retires the jobs that other runners have left behind. It watches the lines that this runner has dropped or
// turned off, because a runner with the former file may start them once more. With --prune, it watches all jobs
// of crontabs that this runner lacks. It is safe for concurrent use.
//
// A job is retired when nobody has started it in the first half of its grace, which is before it is overdue. If all
// runners are dead, nobody prunes, and the alert is raised.
type pruner struct {
	log    *cronLog
	all    bool                                     // --prune
	revive func(line *crontab.Job, since time.Time) // ends the retirement of a line's job

	mu       sync.Mutex
	wanted   map[string]bool         // for each line that uses the backend, whether it is turned on
	running  map[string]*crontab.Job // those of them that have a loop
	dropped  map[string]time.Time    // the jobs of the former file, and until when old runners may start them
	complete bool                    // see crontabSet.complete
	changed  time.Time               // when the lines came in force
}

func newPruner(log *cronLog) *pruner { return &pruner{log: log, dropped: make(map[string]time.Time)} }

// setLines replaces the lines of the runner.
func (p *pruner) setLines(lines []crontab.Job, complete bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.wanted
	p.wanted = make(map[string]bool, len(lines))
	p.complete = complete
	p.running = make(map[string]*crontab.Job, len(lines))
	for i, line := range lines {
		if !line.EveryHost && line.Schedule != nil && !line.Suspended {
			p.running[line.Name] = &lines[i]
		}
		if !line.EveryHost {
			p.wanted[line.Name] = line.Schedule != nil
			p.dropped[line.Name] = time.Now().Add(rollout)
		}
	}
	if !maps.Equal(before, p.wanted) {
		p.changed = time.Now()
	}
	for name := range before {
		p.dropped[name] = time.Now().Add(rollout)
	}
	maps.DeleteFunc(p.dropped, func(name string, _ time.Time) bool { return p.wanted[name] })
}

// run prunes until ctx ends.
func (p *pruner) run(ctx context.Context, locks distlock.LockProvider) {
	for {
		pause, err := p.pruneOnce(ctx, locks)
		if err != nil && ctx.Err() == nil {
			p.log.Warn("not pruned", "cause", err.Error())
			pause = pruneInterval
		}
		if driver.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// pruneOnce returns the time until the next job may be retired.
func (p *pruner) pruneOnce(ctx context.Context, locks distlock.LockProvider) (pause time.Duration, _ error) {
	jobs, err := p.read(ctx, locks)
	if err != nil {
		return 0, err
	}
	pause = max(pruneInterval, time.Duration(len(jobs))*time.Second/4)
	for _, job := range jobs {
		p.reviveIfFailed(job)
		switch left, unwanted := p.timeLeft(job); {
		case !unwanted:
		case left > 0:
			pause = min(pause, left)
		case job.State == distlock.JobRunning:
		default:
			if err := distlock.NewJob(locks, job.Name, nil, nil).Retire(ctx); err != nil {
				return 0, err
			}
			p.log.Info("pruned", "job", job.Name)
		}
	}
	return max(pause, time.Second), nil
}

// read returns the jobs that the pruner watches. Without any, it sends no request.
func (p *pruner) read(ctx context.Context, locks distlock.LockProvider) (jobs []distlock.JobStatus, err error) {
	p.mu.Lock()
	listsAll := p.all && p.complete
	dropped := maps.Clone(p.dropped)
	p.mu.Unlock()
	if listsAll {
		return distlock.ListJobs(ctx, locks)
	}
	for name := range dropped {
		job, err := distlock.NewJob(locks, name, nil, nil).Status(ctx)
		if err != nil && !errors.Is(err, distlock.ErrInvalid) { // Otherwise the name is no job's by now.
			return nil, err
		}
		job.Name = name
		jobs = append(jobs, job)
	}
	return jobs, nil
}

// reviveIfFailed shows the failure of one of this runner's lines again, which a runner with another file has retired.
// That runner cannot tell its own restart from a rollback. So the runner that lives longer decides.
func (p *pruner) reviveIfFailed(job distlock.JobStatus) {
	p.mu.Lock()
	line := p.running[job.Name]
	since := p.changed
	p.mu.Unlock()
	active := job
	active.Retired = false
	if line != nil && job.Retired && job.LastRun != nil && !active.Healthy() {
		p.revive(line, since)
	}
}

// timeLeft reports whether the job is to be retired, and after what time. It forgets a dropped job that has
// stayed retired during the rollout, or that some crontab has started since.
func (p *pruner) timeLeft(job distlock.JobStatus) (left time.Duration, unwanted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	until, dropped := p.dropped[job.Name]
	inactive := job.Retired || job.Group != cronGroup
	startedSince := job.LastRun != nil && job.LastRun.Start.After(until)
	if settled := inactive || startedSince; settled && time.Now().After(until) {
		delete(p.dropped, job.Name)
		dropped = false
	}
	on, hasLine := p.wanted[job.Name]
	isOnlyCrontab := p.all && p.complete
	cannotHaveMoved := isOnlyCrontab || hasLine // to another crontab
	// An old runner must not hide the failure of a line that the next deployment, or a rollback, has added.
	isFormer := !job.Since.After(p.changed) && job.LastRun != nil && job.LastRun.Start.Before(p.changed.Add(rollout))
	// The record has whole seconds. Without --prune nobody would undo a wrong retirement, so a tie keeps the alert.
	if !p.all && job.Since.Unix() == p.changed.Unix() {
		isFormer = false
	}
	switch {
	case inactive, on, !dropped && !isOnlyCrontab:
		return 0, false
	case isFormer && cannotHaveMoved && !job.Healthy(): // No run will cure the failure of a line that is gone.
		return 0, true
	case job.NextDue.IsZero() && !job.OverdueAt.IsZero(): // A slot was done after the record was read.
		return time.Until(job.OverdueAt) - pruneInterval, true
	}
	halfGrace := job.OverdueAt.Sub(job.NextDue) / 2
	return time.Until(job.NextDue.Add(halfGrace)), true
}

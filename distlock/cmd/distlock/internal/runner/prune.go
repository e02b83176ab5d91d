package runner

import (
	"context"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/distlock"
)

// pruneInterval is the longest time between two reads of the list of jobs, unless that has hundreds.
const pruneInterval = time.Minute

// prune is --prune: until the scheduler stops, it retires the jobs of crontabs that this one lacks. The scheduler must be connected.
//
// A runner with the former file may still be alive, so a job is retired only when nobody has started it in the first half
// of its grace. That is before the job is overdue. If all runners are dead, nobody prunes, and the alert is raised.
func (s *scheduler) prune() {
	for {
		pause, err := s.pruneOnce(s.running)
		if err != nil && s.running.Err() == nil {
			s.log.Warn("not pruned", "cause", err.Error())
			pause = time.Minute
		}
		if driver.Sleep(s.running, pause) != nil {
			return
		}
	}
}

// pruneOnce returns the time until the next job may be retired.
func (s *scheduler) pruneOnce(ctx context.Context) (pause time.Duration, _ error) {
	jobs, err := distlock.ListJobs(ctx, s.shared)
	if err != nil {
		return 0, err
	}
	pause = max(pruneInterval, time.Duration(len(jobs))*time.Second/4)
	for _, job := range jobs {
		if job.Group != cronGroup || job.Retired || s.log.hasSharedLine(job.Name) {
			continue
		}
		halfGrace := job.OverdueAt.Sub(job.NextDue) / 2
		switch left := time.Until(job.NextDue.Add(halfGrace)); {
		case left > 0:
			pause = min(pause, left)
		case job.State == distlock.JobRunning:
		default:
			if err := distlock.NewJob(s.shared, job.Name, nil, nil).Retire(ctx); err != nil {
				return 0, err
			}
			s.log.Info("pruned", "job", job.Name)
		}
	}
	return max(pause, time.Second), nil
}

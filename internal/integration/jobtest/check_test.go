package jobtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/memory"
)

const (
	maxTime    = 3 * time.Minute
	retryDelay = 90 * time.Second
	attempts   = 3

	// blur is how long before and after a change the status may be either: clocks differ by 10 s, and
	// the lock of a dead host lasts for 15 s.
	blur = 30 * time.Second
)

// A monitor passes exactly when all is well, and the history is that of the attempts.
func TestPromiseOfAYearOfChecks(t *testing.T) {
	for i, name := range zones {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			zone, err := time.LoadLocation(name)
			require.NoError(t, err)
			synctest.Test(t, func(t *testing.T) {
				s := &site{t: t, server: memory.NewServer(), rand: rand.New(rand.NewPCG(*seed, uint64(i)))}
				s.runYear(zone)
				s.judgeChecks()
			})
		})
	}
}

// A site is the hosts of one job, its monitor, and a diary of what has really happened.
type site struct {
	t      *testing.T
	server *memory.Server
	rand   *rand.Rand // only for the goroutine of the test

	mu      sync.Mutex
	runs    []*core.JobRun // what the history must show, the oldest first
	changes []change
	checks  []check
	undone  []time.Time // the slots of the attempts since the last one that has done its slot
	differs int         // events that report another schedule
}

// A change says whether all is well from its time on, until the job is overdue.
type change struct {
	at, overdue time.Time
	well        bool
}

// A check is what the monitor has found.
type check struct {
	at      time.Time
	problem string
}

// A night is one due time of the crontab.
type night struct {
	schedule  core.Schedule
	grace     time.Duration
	due, next time.Time
	plot      []core.JobState // how the attempts end; further ones succeed
	deaf      bool            // an attempt that hangs ignores its context for a while
	made      atomic.Int32    // attempts
}

// runYear gives the job another line of the crontab, and another grace, every few weeks.
func (s *site) runYear(zone *time.Location) {
	rare := slices.DeleteFunc(slices.Clone(lines), func(l line) bool {
		return l.around > 0 || slices.Contains([]string{"per week", "per month", "on the 31st"}, l.name)
	})
	var all [][]time.Time
	for _, l := range rare {
		all = append(all, l.starts(zone))
	}
	time.Sleep(time.Until(time.Date(year, 1, 1, 0, 0, 0, 0, zone)))
	for k, first := 0, true; ; first = false {
		k = (k + 1 + s.rand.IntN(len(rare)-1)) % len(rare)
		l, grace := rare[k], 15*time.Minute
		if !l.isPeriod() && s.rand.IntN(2) == 0 {
			grace = 0
		}
		starts := slices.DeleteFunc(slices.Clone(all[k]), func(t time.Time) bool { return time.Until(t) < 2*time.Hour })
		if len(starts) < 4 {
			return
		}
		for i := range min(len(starts)-1, 6+s.rand.IntN(20)) {
			s.differs = 0
			n := &night{schedule: l.schedule(zone), grace: grace, due: starts[i], next: starts[i+1]}
			s.runNight(n, i >= 2 && s.rand.IntN(8) == 0, l.isPeriod())
			require.Equal(s.t, i == 0 && !first, s.differs > 0, "whether the start at %v reports another schedule", n.due)
		}
	}
}

func (s *site) duration(limit time.Duration) time.Duration {
	return time.Duration(s.rand.Int64N(int64(limit)))
}

// runNight lets the daemons start the job, unless they are all off. One more host boots some time
// before the next due time, and its timer catches up.
func (s *site) runNight(n *night, off, isPeriod bool) {
	faults := []core.JobState{core.JobFailed, core.JobTimedOut, core.JobPanicked, core.JobStopped, core.JobInterrupted, core.JobLost}
	for len(n.plot) < attempts && s.rand.IntN(3) <= min(len(n.plot), 1) {
		n.plot = append(n.plot, faults[s.rand.IntN(len(faults))])
	}
	n.deaf = s.rand.IntN(2) == 0
	gap, delay := n.next.Sub(n.due), time.Second
	if gap > time.Hour && s.rand.IntN(2) == 0 { // as with RANDOM_DELAY
		delay = cmp.Or(n.grace, 5*time.Minute) - time.Minute
	}
	var all sync.WaitGroup
	at := func(after time.Duration, f func()) {
		all.Go(func() {
			time.Sleep(time.Until(n.due.Add(after)))
			f()
		})
	}
	start := func(host int, after time.Duration) {
		ahead := s.duration(20*time.Second) - 10*time.Second
		at(after-ahead, func() { s.start(n, fmt.Sprint("host-", host), ahead) })
	}
	for host := 0; host < hosts && !off; host++ {
		start(host, s.duration(delay))
	}
	late := gap > 2*time.Hour && s.rand.IntN(3) == 0
	if latest := gap - 6*time.Minute; late {
		if isPeriod { // Near its end, a start may be meant for the next period.
			latest -= 2 * time.Hour
		}
		start(hosts, time.Hour+s.duration(latest-time.Hour))
	}
	for range 6 {
		at(s.duration(20*time.Minute), s.check)
	}
	at(s.duration(gap-time.Minute), s.check)
	all.Wait()
	s.judgeNight(n, !off, off && late)
}

// start is one process, whose clock is ahead by that much.
func (s *site) start(n *night, host string, ahead time.Duration) {
	var dead atomic.Bool
	ctx, terminate := context.WithCancel(context.Background())
	defer terminate()
	p, err := memory.New(&memory.Options{
		Server: s.server, Lease: 15 * time.Second, Owner: core.Owner{Host: host},
		Fault: func(context.Context, memory.Message) error {
			if dead.Load() {
				return errors.New("unreachable")
			}
			return nil
		},
		Observer: core.ObserverFunc(func(_ context.Context, e core.Event) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if e.Type == core.EventJobScheduleDiffers {
				s.differs++
			}
		}),
	})
	if err != nil {
		s.t.Error(err)
		return
	}
	defer p.Close()
	defer func() {
		if v := recover(); v != nil && v != "a defect" {
			panic(v)
		}
	}()
	job := core.NewJob(p, "job", n.schedule, &core.JobOptions{
		Attempts: attempts, MaxTime: maxTime, RetryDelay: retryDelay, Grace: n.grace,
		Now: func() time.Time { return time.Now().Add(ahead) },
	})
	_ = job.Run(ctx, func(ctx context.Context) error {
		run := &core.JobRun{Slot: core.SlotFromContext(ctx), Attempt: int(n.made.Add(1)), Owner: core.Owner{Host: host}, Start: time.Now(), Outcome: core.JobSucceeded}
		if run.Attempt <= len(n.plot) {
			run.Outcome = n.plot[run.Attempt-1]
		}
		s.note(n, run, true)
		time.Sleep(35 * time.Second)
		s.check()
		time.Sleep(35 * time.Second)
		if run.Outcome == core.JobTimedOut {
			<-ctx.Done()
		}
		s.note(n, run, run.Outcome == core.JobSucceeded)
		switch run.Outcome {
		case core.JobFailed:
			return errors.New("disk full")
		case core.JobPanicked:
			panic("a defect")
		case core.JobStopped:
			terminate()
		case core.JobTimedOut:
			if n.deaf {
				time.Sleep(2 * time.Minute)
			}
		case core.JobInterrupted:
			dead.Store(true)
			terminate()
			return ctx.Err()
		case core.JobLost:
			_, _ = p.Break(ctx, core.KindLock, "job")
			<-ctx.Done()
			return errors.New("killed")
		}
		return nil
	})
}

// note enters the start of a run in the diary, or what has become of it.
func (s *site) note(n *night, run *core.JobRun, well bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.runs[max(len(s.runs)-1, 0):], run) {
		run.End = time.Now()
		if run.Outcome == core.JobSucceeded || run.Outcome == core.JobStopped {
			s.undone = nil
		}
	} else {
		// One takeover is no reason for an alarm. A job that keeps failing is one, even while it runs.
		well = len(s.undone) == 0 || len(s.undone) == 1 && s.undone[0].Equal(run.Slot)
		s.runs, s.undone = append(s.runs, run), append(s.undone, run.Slot)
	}
	s.changes = append(s.changes, change{time.Now(), n.next.Add(cmp.Or(n.grace, 5*time.Minute)), well})
}

// monitor calls f with the job as a monitor has it, which knows no schedule.
func (s *site) monitor(f func(job *core.Job) error) {
	p, err := memory.New(&memory.Options{Server: s.server})
	if err == nil {
		err = errors.Join(f(core.NewJob(p, "job", nil, nil)), p.Close())
	}
	if err != nil {
		s.t.Error(err)
	}
}

func (s *site) check() {
	s.monitor(func(job *core.Job) error {
		status, err := job.Status(s.t.Context())
		s.mu.Lock()
		defer s.mu.Unlock()
		s.checks = append(s.checks, check{time.Now(), status.Problem()})
		return err
	})
}

// judgeNight checks the attempts for one due time, and the history. alone is set if the late host
// was the only one, so that nobody has taken over from it.
func (s *site) judgeNight(n *night, started, alone bool) {
	want := 0
	for more := started || alone; more && want < attempts; want++ {
		more = want < len(n.plot) && n.plot[want] != core.JobPanicked && n.plot[want] != core.JobStopped &&
			(!alone || n.plot[want] != core.JobInterrupted)
	}
	require.EqualValues(s.t, want, n.made.Load(), "the attempts for %v, which end as %q", n.due, n.plot)
	tonight := s.runs[len(s.runs)-want:]
	for i, run := range tonight {
		// The slot of a period whose beginning the clock skips may be an hour off.
		require.WithinDuration(s.t, n.due, run.Slot, time.Hour, "the slot of the start at %v", run.Start)
		if i == 0 {
			continue
		}
		require.Greater(s.t, run.Start.Sub(tonight[i-1].End), retryDelay-20*time.Second, "the delay before attempt %d for %v", i+1, n.due)
	}
	var history []core.JobRun
	s.monitor(func(job *core.Job) (err error) {
		history, err = job.History(s.t.Context())
		return err
	})
	require.Len(s.t, history, min(len(s.runs), 20))
	for i, got := range history {
		run := s.runs[len(s.runs)-1-i]
		if !got.Slot.Equal(run.Slot) || got.Attempt != run.Attempt || got.Owner != run.Owner || got.Outcome != run.Outcome {
			s.t.Fatalf("after %v, entry %d of the history is %+v, want %+v", n.due, i, got, run)
		}
	}
}

// judgeChecks compares each check with the diary, unless something was just changing.
func (s *site) judgeChecks() {
	found := make(map[string]int)
	for _, c := range s.checks {
		after := func(t time.Time) int {
			i, _ := slices.BinarySearchFunc(s.changes, t, func(c change, t time.Time) int { return c.at.Compare(t) })
			return i
		}
		i := after(c.at.Add(-blur))
		if i == 0 || i != after(c.at.Add(blur)) || c.at.Sub(s.changes[i-1].overdue).Abs() < blur {
			continue
		}
		last := s.changes[i-1]
		if well := last.well && c.at.Before(last.overdue); well != (c.problem == "") {
			s.t.Fatalf("at %v the monitor finds %q, but the diary has %+v", c.at, c.problem, last)
		}
		word, _, _ := strings.Cut(c.problem, " ")
		found[strings.TrimSuffix(cmp.Or(word, "healthy"), ":")]++
	}
	s.t.Logf("%d attempts; the checks found %v", len(s.runs), found)
	for _, word := range []string{"healthy", "overdue", "failed", "stopped", "running"} {
		require.Positive(s.t, found[word], "no check has found %q", word)
	}
}

package schedules

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// A failoverRun is the state of a running FailoverSchedule.
type failoverRun struct {
	FailoverSchedule
	failoverPlan
	began      time.Time
	actors     sync.WaitGroup
	background sync.WaitGroup

	mu       sync.Mutex
	tenures  []*tenure // the primary's is the last
	markers  map[string]markerOrigin
	started  []*failoverProcess // including those that have crashed
	healed   bool               // the network has no more faults
	requests int                // how many were sent
	ops      []history.Op
	notes    []string // what has happened, for the report of a problem
	problems []string
}

// Run runs the schedule and returns what is wrong, or nil. It must be called in a testing/synctest bubble.
func (s FailoverSchedule) Run() error {
	f := &failoverRun{FailoverSchedule: s, failoverPlan: s.plan(), began: time.Now(), markers: make(map[string]markerOrigin)}
	r := s.rng(1, 0)
	f.tenures = []*tenure{{server: f.newServer(r)}}
	f.primary().ahead += f.lead
	for range f.processes {
		if err := f.startProcess(r); err != nil {
			return err
		}
	}
	f.injectFaults(r)
	moving := f.untilAllHaveMoved() > 0
	f.checkGrantsResume()
	if moving { // Those grants may have come from a former primary.
		time.Sleep(f.untilAllHaveMoved())
		f.checkGrantsResume()
	}
	f.checkNothingLeft()
	f.checkJobInPause(r)
	for _, p := range f.alive() {
		f.closeProcess(p)
	}
	f.background.Wait()
	time.Sleep(2 * longestDelay)
	return f.verdict()
}

func (f *failoverRun) locked(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// clock returns the time for the history.
func (f *failoverRun) clock() int64 { return int64(time.Since(f.began)) }

// notef needs f.mu.
func (f *failoverRun) notef(format string, args ...any) {
	f.notes = append(f.notes, f.datef(format, args...))
}

func (f *failoverRun) failf(format string, args ...any) {
	f.locked(func() { f.problems = append(f.problems, f.datef(format, args...)) })
}

func (f *failoverRun) datef(format string, args ...any) string {
	return fmt.Sprintf("%.3f s: ", time.Since(f.began).Seconds()) + fmt.Sprintf(format, args...)
}

func (f *failoverRun) alive() []*failoverProcess {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.started), func(p *failoverProcess) bool { return p.crashed })
}

// startProcess adds a process with its actors. Only the main goroutine calls it.
func (f *failoverRun) startProcess(r *rand.Rand) error {
	p := &failoverProcess{failoverRun: f, id: len(f.started) + 1, ownPause: drawOne(r, f.pause, f.pause, between(r, f.pause, 2*f.pause))}
	p.network = f.rng(2, uint64(p.id))
	chains := f.workload == useHandOvers
	if err := p.open(!chains && r.IntN(2) == 0); err != nil {
		return err
	}
	p.ctx, p.stop = context.WithCancel(context.Background())
	if r.IntN(2) == 0 {
		if err := p.failover.Verify(p.ctx); err != nil {
			f.failf("process %d: Verify: %v", p.id, err)
		}
	}
	f.locked(func() {
		f.started = append(f.started, p)
		f.notef("process %d starts with a pause of %v", p.id, p.ownPause)
	})
	actors := 1 + r.IntN(2)
	if chains { // A chain needs a process that has the lock mostly to itself.
		actors = 1 + 2*(p.id%2)
	}
	for i := range actors {
		f.actors.Go(failoverActor{p, f.rng(3+uint64(i), uint64(p.id))}.run)
	}
	return nil
}

func (f *failoverRun) closeProcess(p *failoverProcess) {
	p.stop()
	f.background.Go(func() {
		began := time.Now()
		if err := p.provider.Close(); err != nil || time.Since(began) > 20*time.Second+f.lease {
			f.failf("process %d: Close took %v: %v", p.id, time.Since(began), err)
		}
		p.closeConns(func(*failoverConn) bool { return true })
	})
}

// injectFaults injects faults, some within the pause of the previous one. Then it heals the network.
func (f *failoverRun) injectFaults(r *rand.Rand) {
	pause := f.pause
	if f.workload == useFixedTime {
		pause += f.lease
	}
	for range f.events {
		time.Sleep(drawOne(r, 0, pause, pause, pause) + between(r, 0, 15*time.Second))
		f.locked(func() { f.injectServerFault(r) })
		if r.IntN(4) > 0 {
			continue
		}
		time.Sleep(between(r, 0, pause))
		victim := drawOne(r, f.alive()...)
		f.locked(func() {
			victim.crashed = true
			f.notef("process %d crashes", victim.id)
		})
		f.closeProcess(victim)
		if err := f.startProcess(r); err != nil {
			f.failf("%v", err)
		}
	}
	time.Sleep(pause + between(r, 5*time.Second, 15*time.Second))
	f.locked(func() {
		f.healed = true
		f.notef("the network is healed")
	})
}

// untilAllHaveMoved returns for how long a process may still use a former primary.
func (f *failoverRun) untilAllHaveMoved() (d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, t := range f.tenures[:len(f.tenures)-1] {
		d = max(d, time.Until(t.ends)+checkTrust)
	}
	return d
}

// checkGrantsResume stops the actors. Each process must then get the object, after a pause and the leases that are left.
func (f *failoverRun) checkGrantsResume() {
	for _, p := range f.alive() {
		p.stop()
	}
	f.actors.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), checkTrust+2*f.pause+2*f.lease)
	defer cancel()
	for _, p := range f.alive() {
		f.actors.Go(func() {
			h, err := p.lock(false).Acquire(ctx)
			if err != nil {
				f.failf("process %d: grants do not resume: %v", p.id, err)
				return
			}
			p.recordHold(history.Op{}, h.Done())
			time.Sleep(time.Millisecond)
			_ = h.Release(ctx)
		})
	}
	f.actors.Wait()
}

// checkNothingLeft checks that idle processes have nothing and send nothing. A lease may have been left to expire,
// because its release has reached another server.
func (f *failoverRun) checkNothingLeft() {
	time.Sleep(2*checkTrust + f.lease)
	var sent, locks int
	f.locked(func() { f.requests = 0 })
	time.Sleep(checkTrust + f.lease)
	f.locked(func() {
		sent = f.requests
		locks = len(f.primary().locks)
	})
	if sent > 0 {
		f.failf("idle processes have sent %d requests", sent)
	}
	if locks > 0 {
		f.failf("%d sessions have locks that nobody has released", locks)
	}
	for _, p := range f.alive() {
		if a, ok := core.ActivityOf(p.provider); !ok || len(a.Holds)+len(a.Waits) > 0 {
			f.failf("process %d is not idle: %+v", p.id, a)
		}
	}
}

// checkJobInPause makes one more failover, on a healthy network. A hold must last until then, and no longer. A job
// that is due in the pause must run after it, however briefly it may wait, in the holder's process or an idle one.
func (f *failoverRun) checkJobInPause(r *rand.Rand) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*f.pause)
	defer cancel()
	holder := drawOne(r, f.alive()...)
	h, err := holder.lock(false).TryAcquire(ctx)
	if err != nil {
		f.failf("process %d: in the end the object is not free: %v", holder.id, err)
		return
	}
	defer func() { _ = h.Release(ctx) }()
	if time.Sleep(between(r, checkTrust, 2*checkTrust)); h.Err() != nil {
		f.failf("a hold is lost without a fault: %v", h.Err())
	}
	moved := time.Now()
	f.locked(func() {
		next := f.newServer(r)
		next.replicate(f.primary(), time.Second)
		f.primary().down = r.IntN(2) == 0
		f.promote(next, promptAddress, r)
	})
	if time.Sleep(between(r, 4*time.Second, f.pause)); h.Err() == nil {
		f.failf("a hold outlasts the check after a failover")
	}
	p := drawOne(r, f.alive()...)
	wait := drawOne(r, -1, 0, 500*time.Millisecond, checkTrust)
	calling := ctx
	if f.Defect == PauseSkipsJob && wait > 0 {
		limited, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		calling = limited
	}
	var ranAfter time.Duration
	err = core.NewJob(p.provider, "nightly", core.Daily(time.UTC), &core.JobOptions{Wait: wait}).Run(calling, func(context.Context) error {
		ranAfter = time.Since(moved)
		return nil
	})
	if err != nil || ranAfter < p.ownPause*999/1000 {
		f.failf("process %d: a job with Wait %v does not run after the pause (ran after %v): %v", p.id, wait, ranAfter, err)
	}
}

func (f *failoverRun) verdict() error {
	object := history.Object{Kind: history.Lock, Limit: f.limit}
	switch f.workload {
	case useRWLock:
		object.Kind = history.RWLock
	case useSemaphore:
		object.Kind = history.Semaphore
	}
	for n, ops := range history.ByObject(f.ops) {
		object.Name = objectName(n)
		if err := history.CheckFailovers(object, ops, time.Hour); err != nil {
			f.problems = append(f.problems, err.Error())
		}
	}
	if f.problems == nil {
		return nil
	}
	return fmt.Errorf("%s\nplan: %+v\n%s", strings.Join(f.problems, "\n"), f.failoverPlan, strings.Join(f.notes, "\n"))
}

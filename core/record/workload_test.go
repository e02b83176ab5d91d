package record_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/core/record"
)

// A workload is processes that share one object, with the default options of their backend.
// Package upgradetest also compiles this file and site_test.go, without the other tests.
type workload struct {
	permits   int           // of a semaphore; 1: the object is a lock
	processes int           // that acquire again and again
	roundTrip time.Duration // of these; 0: they are near, from 0.5 to 3 ms
	work      time.Duration // the mean length of their holds
	every     time.Duration // the mean time between the requests to one process; 0: one hold follows the other
	try       bool          // a request calls TryAcquire
	timeout   time.Duration // of a request; 0: none
	long      time.Duration // the round trip of four more processes, which hold all the time; 0: there are none
	congested bool          // the routes of those four become slow after their acquires
	guest     time.Duration // the round trip of one more process, which acquires every few seconds; 0: there is none
	dead      bool          // one more near process dies with a hold, at the beginning
	lasts     time.Duration

	// open returns the provider of the nth process. If it is nil, all processes use record.New.
	open func(n int, store record.Store, poll time.Duration) (core.Provider, error)
}

// An outcome is what the processes of a workload have seen.
type outcome struct {
	holds, lost, refused, failedReleases int
	waits, guestWaits                    []time.Duration // of each acquire, even if the end of the run has cut it short
}

func percentile(all []time.Duration, percent int) time.Duration {
	if len(all) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(all))[(len(all)-1)*percent/100]
}

func (o outcome) String() string {
	return fmt.Sprintf("holds=%d lost=%d refused=%d failedReleases=%d p50=%d p99=%d guest=%d (times in ms)", o.holds, o.lost, o.refused, o.failedReleases,
		percentile(o.waits, 50).Milliseconds(), percentile(o.waits, 99).Milliseconds(), percentile(o.guestWaits, 100).Milliseconds())
}

// A trial is one run of a workload.
type trial struct {
	workload
	t         *testing.T
	site      *site
	providers []core.Provider
	routes    []*route
	running   sync.WaitGroup

	mu    sync.Mutex
	valid []core.Handle // the handles that had not ended at the last grant
	seen  outcome
}

// run runs the workload in the caller's synctest bubble. It fails the test if the object gets too many holders.
func (w workload) run(t *testing.T, s *site) outcome {
	tr := &trial{workload: w, t: t, site: s}
	defer tr.stop()
	time.Sleep(rand.N(time.Minute)) // Some pauses depend on the time of day.
	if w.dead {
		tr.keep(0)
		tr.routes[0].dead.Store(true)
	}
	var long []core.Handle
	for w.long > 0 && len(long) < 4 {
		long = append(long, tr.keep(w.long))
		tr.routes[len(tr.routes)-1].congested.Store(w.congested)
	}
	ctx, cancel := context.WithCancel(t.Context()) // A deadline would make acquires hurry.
	defer cancel()
	for range w.processes {
		lock := tr.process(w.roundTrip)
		tr.running.Go(func() { tr.serve(ctx, lock) })
	}
	if w.guest > 0 {
		lock := tr.process(w.guest)
		tr.running.Go(func() {
			for driver.Sleep(ctx, around(2*time.Second)) == nil {
				tr.hold(ctx, lock.Acquire, &tr.seen.guestWaits)
			}
		})
	}
	time.Sleep(w.lasts)
	cancel()
	lost := slices.DeleteFunc(long, func(h core.Handle) bool { return h.Err() == nil })
	for _, r := range tr.routes { // To simulate the departure of a crowd would take long.
		r.dead.Store(true)
	}
	tr.running.Wait()
	tr.seen.lost += len(lost)
	return tr.seen
}

func (tr *trial) stop() {
	for _, p := range tr.providers {
		tr.running.Go(func() { p.Close() })
	}
	tr.running.Wait()
}

// around returns d, give or take half.
func around(d time.Duration) time.Duration { return d/2 + rand.N(d) }

// process starts a process, and returns its object. A round trip of 0 means that the process is near.
func (tr *trial) process(roundTrip time.Duration) core.Lock {
	n := len(tr.providers)
	near := 3*ms - time.Duration(n*1545%2500)*us
	r := tr.site.newRoute(cmp.Or(roundTrip, near))
	var p core.Provider
	var err error
	if tr.open != nil {
		p, err = tr.open(n, r.store(), r.poll)
	} else {
		p, err = record.New(r.store(), &record.Options{Poll: r.poll})
	}
	if err != nil {
		tr.t.Fatal(err)
	}
	tr.providers = append(tr.providers, p)
	tr.routes = append(tr.routes, r)
	if tr.permits == 1 {
		return p.NewLock("a")
	}
	return p.NewSemaphore("a", tr.permits)
}

// keep starts a process that acquires once, and never releases.
func (tr *trial) keep(roundTrip time.Duration) core.Handle {
	h, err := tr.process(roundTrip).Acquire(tr.t.Context())
	if err != nil {
		tr.t.Fatal(err)
	}
	tr.valid = append(tr.valid, h)
	time.Sleep(rand.N(time.Second))
	return h
}

// serve makes the requests of one process, until ctx ends.
func (tr *trial) serve(ctx context.Context, lock core.Lock) {
	take := func(ctx context.Context) (core.Handle, error) {
		if tr.timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, tr.timeout)
			defer cancel()
		}
		if tr.try {
			return lock.TryAcquire(ctx)
		}
		return lock.Acquire(ctx)
	}
	time.Sleep(rand.N(time.Second))
	for ctx.Err() == nil {
		if tr.every == 0 {
			tr.hold(ctx, take, &tr.seen.waits)
			continue
		}
		tr.running.Go(func() { tr.hold(ctx, take, &tr.seen.waits) })
		time.Sleep(around(tr.every))
	}
}

// hold acquires, works and releases. It adds the duration of the acquire to waits.
func (tr *trial) hold(ctx context.Context, take func(context.Context) (core.Handle, error), waits *[]time.Duration) {
	began := time.Now()
	h, err := take(ctx)
	tr.mu.Lock()
	*waits = append(*waits, time.Since(began))
	if err == nil {
		tr.seen.holds++
		tr.valid = slices.DeleteFunc(append(tr.valid, h), func(h core.Handle) bool { return h.Err() != nil })
		if len(tr.valid) > tr.permits {
			tr.t.Errorf("%d handles are valid at once", len(tr.valid))
		}
	} else if ctx.Err() == nil {
		tr.seen.refused++
	}
	tr.mu.Unlock()
	if err != nil {
		return
	}
	time.Sleep(around(tr.work))
	err = h.Release(context.WithoutCancel(ctx))
	tr.mu.Lock()
	defer tr.mu.Unlock()
	switch {
	case ctx.Err() != nil:
	case errors.Is(err, core.ErrLost):
		tr.seen.lost++
	case err != nil:
		tr.seen.failedReleases++
	}
}

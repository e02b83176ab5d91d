package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/internal/verify/judge"
)

// A controller runs one round: it starts the workers and injects the faults.
type controller struct {
	Config
	backend *backend
	before  Report // of the rounds before
	arenas  []*judge.Arena
	ranges  []*actorRange
	spares  chan *process

	faultMu     sync.Mutex // held during a server fault
	holdsAtKill uint64     // see awaitProgress

	mu            sync.Mutex
	report        Report
	records       []processRecord
	earlyExpiries []int64 // the values that the arena's LastEarlyExpiry has had
}

// runWorkers runs the workers through one round, and reports.
func runWorkers(ctx context.Context, p *backend, cfg Config, before Report) (Report, error) {
	d := &controller{Config: cfg, backend: p, before: before, report: Report{
		Backend: p.name, Faults: map[faultKind]int{}, lease: p.lease, sessions: p.has(classSession),
	}}
	defer d.closeArenas()
	for _, o := range cfg.Objects {
		a, err := o.arena(cfg.Dir)
		if err != nil {
			return d.report, err
		}
		d.arenas = append(d.arenas, a)
	}
	defer d.killAll()
	p.allowEarlyExpiry, p.checkFailover, p.breakHolds = d.allowEarlyExpiry, d.checkFailover, d.breakHolds
	d.arenas[0].LastServerFault.Store(history.Now()) // The servers have just been started.
	err := d.run(ctx)
	return d.report, err
}

// allowEarlyExpiry implements backend.allowEarlyExpiry.
func (c *controller) allowEarlyExpiry(after time.Duration) {
	at := history.Now() + int64(after)
	judge.Raise(&c.arenas[0].LastEarlyExpiry, at)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.earlyExpiries = append(c.earlyExpiries, at)
}

// closeArenas unmaps the judge's memory.
func (c *controller) closeArenas() {
	for _, a := range c.arenas {
		_ = a.Close() // It is mapped.
	}
}

func (c *controller) run(ctx context.Context) error {
	dismiss := c.startSpares(ctx)
	defer func() { _ = dismiss() }()
	lag := c.measureLag()
	err := c.startWorkers(ctx)
	if err == nil {
		err = c.injectFaults(ctx)
	}
	if err == nil {
		err = c.settle(ctx)
	}
	if err != nil {
		c.report.Lag, _ = lag()
		return err
	}
	recoveryLag := c.measureLag()
	c.runRecovery(ctx)
	c.report.Lag, _ = lag()
	err = c.stopWorkers()
	c.report.RecoveryLag, c.report.RecoveryMeanLag = recoveryLag() // The last holds of the recovery phase have only ended now.
	err = errors.Join(err, dismiss())
	c.sum(&c.report)
	c.checkTiming(&c.report)
	if err != nil {
		return err
	}
	if c.Recovery > 0 {
		if c.report.Leftovers, err = c.backend.leftovers(ctx); err != nil {
			return err
		}
	}
	return c.checkHistories()
}

// injectFaults runs the fault phase.
func (c *controller) injectFaults(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, c.For)
	defer cancel()
	defer func(start time.Time) { c.report.Duration = time.Since(start) }(time.Now())
	var all sync.WaitGroup
	errs := make([]error, 6)
	all.Go(func() { errs[0] = every(ctx, c.KillEvery, 1, func() error { return c.kill(ctx) }) })
	all.Go(func() { errs[1] = every(ctx, c.StopEvery, 4, c.pauseWorker) })
	all.Go(func() {
		errs[2] = every(ctx, c.FaultEvery, 1, func() error {
			err := c.injectServerFault()
			if c.Rest > 0 { // A failover may take longer than the interval, and the next one must not follow at once.
				sleep(ctx, c.FaultEvery/2)
			}
			return err
		})
		if errs[2] != nil {
			cancel() // A server may be down for good.
		}
	})
	all.Go(func() { errs[3] = every(ctx, c.CutOffEvery, 2, c.partition) })
	all.Go(func() { errs[4] = every(ctx, c.StallEvery, 1, func() error { return c.pauseWaiter(ctx) }) })
	all.Go(func() { errs[5] = every(ctx, 30*time.Second, 1, c.reportProgress) })
	all.Go(func() { c.monitor(ctx, cancel) })
	all.Wait()
	return errors.Join(errs...)
}

// settle lets the servers and the processes recover from the last faults.
func (c *controller) settle(ctx context.Context) error {
	if c.Recovery == 0 || c.Slow {
		return nil
	}
	if err := c.backend.waitHealthy(ctx); err != nil {
		return fmt.Errorf("the servers did not recover: %w", err)
	}
	c.arenas[0].Settling.Store(1)
	sleep(ctx, time.Second+2*c.backend.lease+c.backend.recoveryRest)
	return nil
}

// runRecovery runs the recovery phase, in which every acquire must succeed and no hold may be lost.
func (c *controller) runRecovery(ctx context.Context) {
	if c.Recovery == 0 {
		return
	}
	c.arenas[0].FaultsOver.Store(1)
	if c.Slow {
		sleep(ctx, time.Second) // Some long holds begin before the slowness does.
		c.backend.delayReplies(c.backend.replyDelay)
		defer c.backend.delayReplies(0)
	}
	before := c.holds()
	sleep(ctx, max(c.Recovery, 3*c.backend.recoveryLease))
	c.report.RecoveryHolds = c.holds() - before
}

// every calls f at about the given interval, with at most limit calls at a time, until f fails. It
// does not make up for missed calls, and starts none after ctx has ended: calls that waited for
// their turn until then would prolong the fault phase.
func every(ctx context.Context, pause time.Duration, limit int, f func() error) error {
	if pause == 0 {
		return nil
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(limit)
	for due := time.Now(); ; {
		due = due.Add(pause/2 + rand.N(pause))
		if late := time.Now().Add(-pause); due.Before(late) {
			due = late
		}
		if !sleep(ctx, time.Until(due)) {
			return all.Wait()
		}
		all.Go(func() error {
			select {
			case <-ctx.Done():
				return nil
			default:
				return f()
			}
		})
	}
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return ctx.Err() == nil
	}
}

// injectServerFault injects one fault into a server or its network, and heals it.
func (c *controller) injectServerFault() error {
	c.faultMu.Lock()
	defer c.faultMu.Unlock()
	h := c.backend.faults.pick()
	lastFault := &c.arenas[0].LastServerFault
	lastFault.Store(judge.Now)
	err := h.inject()
	lastFault.Store(history.Now())
	if errors.Is(err, errNoTarget) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s: %w", h.name, err)
	}
	c.mu.Lock()
	c.report.Faults[h.faultKind]++
	c.mu.Unlock()
	return nil
}

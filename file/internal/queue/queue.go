// Package queue has the claimers of the file backend: it makes processes wait for an object in
// order, and wakes them.
package queue

import (
	"context"
	"errors"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/file/internal/lockdir"
	"github.com/distlock/distlock-go/file/internal/lockfile"
)

// A queue makes processes wait for one object without overtaking each other. The kernel does
// not help: it keeps no order between first attempts and retries, and overlapping readers
// would starve a writer.
//
// A process that finds the object held takes a second lock, the gate, and keeps it until it
// has the object. All other waiters wait for the gate. The gate's holder sets the gated flag in
// the object's main file, and a new arrival that finds the flag set does not even try. So no
// later arrival is served before the gate's holder. Waiters take the gate in order of arrival;
// see [ticket]. Where pages are not mapped they take it in the order of their attempts, and one
// may be overtaken again and again.
//
// Between two holders of the gate the flag is clear. An arrival at that moment is granted the
// object if it is available, before the waiters have retried. So are readers that follow a
// reader at the gate, even if a writer waits for the gate. They overtake that writer until it
// has retried and set the flag, which takes as long as its wake-up or, where waiters poll, up
// to Options.PollInterval; after that none does.
//
// The flag only saves new arrivals a check of the gate. If the process that set it has died,
// the gate is free, and the arrival that finds this clears the flag.
//
// A stopped process keeps the gate. So the gate's holder writes a heartbeat into its entry,
// and everybody ignores a gate whose heartbeat is older than stallTimeout. The gate only
// orders waiters, so a clock jump or a merely slow process costs fairness and never exclusion.
// Older releases write no heartbeat and are not overtaken. Nor is a process that is stopped in
// the microseconds in which it has the gate and no entry.
type queue struct {
	env *Env
	lockdir.Object
	shared bool // for a reader
	limit  int  // of the semaphore, or 0
}

// An attempter makes single attempts for a queue. If s is not nil, it arranges for s to be
// woken when another attempt is worthwhile.
type attempter interface {
	driver.Claimer

	// try attempts to acquire the object.
	try(ctx context.Context, pos position, s *sleeper) (driver.Claim, error)

	// tryBypass attempts to acquire a part that the gate's holder does not wait for.
	tryBypass(ctx context.Context, s *sleeper) (driver.Claim, error)
}

// A position is where in the queue an attempt is made from.
type position uint8

const (
	arriving   position = iota // yields to the gate's holder
	beforeGate                 // waits for the gate, and need not check who has it
	atGate                     // has the gate, or may ignore it
)

// claimOnMount makes the attempt of a new arrival. Unless the directory is known to be local, that may block.
func (q *queue) claimOnMount(ctx context.Context, a attempter) (driver.Claim, error) {
	if q.env.Dir.IsLocal() {
		return q.env.Mount.Adopt(a.try(ctx, arriving, nil)) // The attempt may find that a volume was mounted since.
	}
	return q.env.Mount.Claim(ctx, func(ctx context.Context) (driver.Claim, error) { return a.try(ctx, arriving, nil) })
}

// waitOnMount waits for the object. Unless the directory is known to be local, any system call may block.
func (q *queue) waitOnMount(ctx context.Context, a attempter, busy func(error)) (driver.Claim, error) {
	if q.env.Dir.IsLocal() {
		return q.env.Mount.Adopt(q.wait(ctx, a, busy)) // The wait may find that a volume was mounted since.
	}
	return q.env.Mount.Wait(ctx, busy, func(ctx context.Context, busy func(error)) (driver.Claim, error) { return q.wait(ctx, a, busy) })
}

// attempt calls try with the object's main file, unless another waiter is next. It starts over
// if a file was removed meanwhile.
func (q *queue) attempt(ctx context.Context, pos position, try func(main *lockfile.File) (*lockfile.Claim, error)) (driver.Claim, error) {
	for range lockdir.MaxRetries {
		main, err := q.env.Files.Get(q.Main, q.Name)
		if err != nil {
			return nil, err
		}
		q.env.warnOfLocalLocks(ctx)
		var claim *lockfile.Claim
		err = q.checkGate(main, pos)
		if err == nil {
			claim, err = try(main)
		}
		if err == nil {
			return claim, nil // The claim has taken over the reference to main.
		}
		replaced := errors.Is(err, lockfile.ErrReplaced)
		if replaced {
			main.Verify() // If the main file is the replaced one, the cache must not return it again.
		}
		q.env.Files.Put(main)
		if !replaced || ctx.Err() != nil {
			return nil, err
		}
	}
	return nil, lockdir.ErrChurn
}

// checkGate returns lockfile.ErrQueued if an attempt would overtake the next waiter, which holds the gate and
// has set the gated flag in the main file.
func (q *queue) checkGate(main *lockfile.File, pos position) error {
	if pos == atGate || !isGated(main) {
		return nil
	}
	if pos == beforeGate { // The caller is about to try the gate anyway, and need not probe it.
		return lockfile.ErrQueued
	}
	// A new arrival probes the gate, because the waiter that has set the flag may be dead or stopped.
	g, err := q.takeGate(nil)
	if err == nil { // Nobody had the gate, so the flag is stale.
		clearGated(main)
		g.unlock()
		return nil
	}
	if !errors.Is(err, core.ErrNotAcquired) {
		return err
	}
	if q.untilStalled() <= 0 { // A waiter whose heartbeat has stopped may be overtaken.
		return nil
	}
	return lockfile.ErrQueued
}

// quickRetries is how often a lock that nobody waits for is tried again at once. Queueing costs more
// than these attempts, and makes all later arrivals queue too.
const quickRetries = 4

// worthRetrying reports whether an attempt has failed only because of a holder, and another one is cheap.
func (q *queue) worthRetrying(err error) bool {
	if !errors.Is(err, core.ErrNotAcquired) || errors.Is(err, lockfile.ErrQueued) {
		return false
	}
	isSemaphore := q.limit != 0
	return !isSemaphore && q.env.Dir.Remote() == ""
}

// tryBeforeQueueing makes the attempt of a new arrival, and repeats it a few times while that is cheap.
func (q *queue) tryBeforeQueueing(ctx context.Context, a attempter) (driver.Claim, error) {
	claim, err := a.try(ctx, arriving, nil)
	for i := 0; i < quickRetries && q.worthRetrying(err); i++ {
		claim, err = a.try(ctx, arriving, nil)
	}
	return claim, err
}

// wait acquires the object in two stages. First it waits for the gate, a second lock whose holder is the next waiter
// of all processes. Then it holds the gate while it waits for the object itself.
//
// It calls busy once, as soon as the waiter has its place in the queue.
func (q *queue) wait(ctx context.Context, a attempter, busy func(error)) (driver.Claim, error) {
	claim, err := q.tryBeforeQueueing(ctx, a)
	if !errors.Is(err, core.ErrNotAcquired) {
		return claim, err
	}
	busy = onlyOnce(busy)
	t := newTicket(newSleeper(q.env, a), time.Now(), q.shared)
	g, claim, err := q.waitForGate(ctx, a, t, busy)
	if g == nil { // The wait has failed, or has got the object without the gate.
		t.leaveAndWake()
		return claim, err
	}
	defer q.leaveGate(g)
	return q.waitForObject(ctx, a, t, busy)
}

// onlyOnce returns a function that passes its first call on to busy, and ignores later calls.
func onlyOnce(busy func(error)) func(error) {
	called := false
	return func(reason error) {
		if !called {
			called = true
			busy(reason)
		}
	}
}

// waitForGate returns exactly one of three results: the locked gate; a claim of the object, if the waiter could do
// without the gate, as a reader that joins other readers can; or an error.
//
// The waiter has its ticket when busy is called, so later waiters yield to it. A new arrival may still overtake it
// between two holders of the gate.
func (q *queue) waitForGate(ctx context.Context, a attempter, t *ticket, busy func(error)) (*gate, driver.Claim, error) {
	var g *gate
	claim, err := q.env.Engine.Retry(ctx, t, busy, func(ctx context.Context) (claim driver.Claim, err error) {
		g, claim, err = q.advance(ctx, a, t)
		return claim, err // Retry ends at a nil error, even without a claim.
	})
	if err != nil {
		return nil, nil, err
	}
	t.clearOvertaken()
	return g, claim, nil
}

// waitForObject is the wait of the gate's holder. The ticket is removed only after the first attempt: until that
// has set the gated flag, the ticket is what later waiters yield to. The flag is set when busy is called, so nobody
// who arrives after that call overtakes the waiter.
func (q *queue) waitForObject(ctx context.Context, a attempter, t *ticket, busy func(error)) (driver.Claim, error) {
	s := newSleeper(q.env, a)
	return q.env.Engine.Retry(ctx, s, busy, func(ctx context.Context) (driver.Claim, error) {
		defer t.leave()
		return a.try(ctx, atGate, s)
	})
}

// advance is one attempt of waitForGate, and has the same results.
func (q *queue) advance(ctx context.Context, a attempter, t *ticket) (*gate, driver.Claim, error) {
	lf, err := q.gateFile()
	if err != nil {
		return nil, nil, err
	}
	mayTry := t.mayTry(lf)
	q.env.Files.Put(lf)
	if !mayTry {
		return nil, nil, lockfile.ErrQueued
	}
	return q.tryGate(ctx, a, t)
}

// tryGate tries to lock the gate, which makes the caller the next waiter. It returns exactly one of three results:
// the locked gate; a claim of the object, if the waiter can do without the gate; or an error.
func (q *queue) tryGate(ctx context.Context, a attempter, t *ticket) (*gate, driver.Claim, error) {
	// A reader tries the object first, so that all readers behind one writer enter together, and not one by one
	// through the gate.
	if q.shared {
		if claim, err := a.try(ctx, beforeGate, nil); !errors.Is(err, core.ErrNotAcquired) {
			return nil, claim, err
		}
	}
	g, err := q.takeGate(t.sleeper)
	// Another waiter has the gate. That error is not returned, because it would name that waiter as the holder
	// of the object.
	if errors.Is(err, core.ErrNotAcquired) {
		claim, err := q.tryWithoutGate(ctx, a, t)
		return nil, claim, err
	}
	if err != nil {
		return nil, nil, err
	}
	// This waiter was about to overtake earlier ones that seemed dead. But if the gate has only just become
	// free, they have had no chance to take it, so it goes back to waiting.
	if t.mustYieldAgain() {
		g.unlock() // That wakes those who have found the gate locked meanwhile.
		return q.advance(ctx, a, t)
	}
	g.announce(q.shared, q.limit)
	return g, nil, nil
}

// tryWithoutGate is the attempt of a waiter that has found the gate locked. It overtakes a holder of the gate
// whose heartbeat has stopped. Otherwise it may take only what that holder does not wait for.
func (q *queue) tryWithoutGate(ctx context.Context, a attempter, t *ticket) (driver.Claim, error) {
	t.recheck = q.untilStalled()
	if t.recheck <= 0 {
		return a.try(ctx, atGate, t.sleeper)
	}
	return a.tryBypass(ctx, t.sleeper)
}

// gateFile returns the file of the gate. The caller must put it back.
func (q *queue) gateFile() (*lockfile.File, error) {
	if q.Gate == q.Main {
		return q.env.Files.Get(q.Main, q.Name)
	}
	return q.env.Files.Get(q.Gate, "")
}

// untilStalled returns how long the gate's holder counts as running without another
// heartbeat. If it has written none, that is the time until it is worth checking again.
func (q *queue) untilStalled() time.Duration {
	lf, err := q.gateFile()
	if err != nil {
		return stallTimeout
	}
	defer q.env.Files.Put(lf)
	if beat := gateField(lf, lockfile.EntryHeartbeat, lockfile.EntryHeartbeatStamp); beat != 0 {
		return stallTimeout - time.Since(time.Unix(0, int64(beat))).Abs() // The clock may have been set back.
	}
	return stallTimeout
}

// takeGate tries to lock the gate. A waiter passes its sleeper, to be woken when the gate
// becomes free; nil only probes the gate. It starts over if the gate's file was replaced.
func (q *queue) takeGate(s *sleeper) (*gate, error) {
	for range lockdir.MaxRetries {
		lf, err := q.gateFile()
		if err != nil {
			return nil, err
		}
		err = lf.TryLock()
		if s != nil && errors.Is(err, core.ErrNotAcquired) {
			s.follow(lf)
			err = lf.TryLock() // An unlock before follow must not be missed.
		}
		if err == nil {
			return &gate{env: q.env, file: lf}, nil
		}
		q.env.Files.Put(lf)
		if !errors.Is(err, lockfile.ErrReplaced) {
			return nil, err
		}
	}
	return nil, lockdir.ErrChurn
}

// leaveGate clears the flag and then unlocks the gate. In the other order it could clear the
// flag of the next holder.
func (q *queue) leaveGate(g *gate) {
	if main, err := q.env.Files.Get(q.Main, q.Name); err == nil {
		clearGated(main)
		q.env.Files.Put(main)
	}
	g.unlock()
}

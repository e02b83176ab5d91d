package file

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/driver"
)

// A turnstile is how processes wait for an object without passing each other. The
// kernel does not help: it has no order between those who try and those who try
// again, and readers that overlap would keep a writer out for ever.
//
// Whoever finds the object held takes a second lock, the gate, and keeps it until
// it has the object. Everybody else who waits, waits for the gate. Whoever has the
// gate sets the flag atGated in the object's main file, and a newcomer who finds
// it set does not even try. So nobody who comes later is served before the one at
// the gate. Those who stand before the gate take it in the order in which they came:
// see [place]. Where pages are not mapped the order is that in which they happen to try,
// and one of them may be passed again and again.
//
// Between two who have the gate the flag is not set. Whoever comes just then gets in
// if the object is free for it, before those who stand before the gate have looked:
// so do readers behind a reader that was at the gate, though a writer stands before it.
// They pass that writer until it has tried again and set the flag, which takes as long
// as to be told of the unlock or, where waiters poll, up to Options.PollInterval; after
// that none does.
//
// The flag only saves newcomers the look at the gate. If the one who set it has
// died the gate is free; the newcomer who finds that clears the flag.
//
// A process that is stopped keeps the gate. So whoever has the gate writes a heartbeat into
// its entry, and everybody ignores a gate whose heartbeat is older than stallTimeout. The gate
// only orders the waiters, so a clock that jumps or a process that was merely slow costs
// fairness and never exclusion. Older releases write no heartbeat and are not passed. Nor is a
// process that is stopped in the microseconds in which it has the gate and no entry.
type turnstile struct {
	p *Provider
	object
	shared bool // for a reader
	limit  int  // of the semaphore, or 0
}

// A taker makes one attempt at an object.
type taker interface {
	driver.Claimer

	// take makes one attempt. s, unless nil, is to be woken when another one is
	// worth making.
	take(ctx context.Context, as rank, s *sleeper) (driver.Claim, error)

	// pass makes one attempt at what the one at the gate does not wait for.
	pass(ctx context.Context, s *sleeper) (driver.Claim, error)
}

// A rank is that of one who makes an attempt, among those who wait.
type rank uint8

const (
	newcomer rank = iota // gives way to whoever is at the gate
	queuing              // stands before the gate, and need not look who has it
	first                // has the gate
)

// attempt calls take with the object's main file, unless somebody waits who is next. It
// does so again if a file was removed meanwhile.
func (t *turnstile) attempt(ctx context.Context, as rank, take func(main *lockfile) (*claim, error)) (driver.Claim, error) {
	for range attempts {
		main, err := t.p.files.get(t.main, t.name)
		if err != nil {
			return nil, err
		}
		var got *claim
		if err = t.approach(main, as); err == nil {
			got, err = take(main)
		}
		if err == nil {
			return got, nil
		}
		if errors.Is(err, errReplaced) {
			main.verify() // It may be the main file, and not that of a permit.
		}
		t.p.files.put(main)
		if !errors.Is(err, errReplaced) || ctx.Err() != nil {
			return nil, err
		}
	}
	return nil, errChurn
}

// attempts bounds how often an acquire finds that its file was removed meanwhile.
const attempts = 1000

var errChurn = fmt.Errorf("%w: the lock files are removed as fast as they are made; find out by whom", core.ErrUnavailable)

// approach lets nobody pass the one at the gate.
func (t *turnstile) approach(main *lockfile, as rank) error {
	if as == first || !main.gated() {
		return nil
	}
	if as == newcomer {
		g, err := t.takeGate(nil)
		if err == nil {
			main.setGated(false)
			g.unlock()
			return nil
		}
		if !errors.Is(err, core.ErrNotAcquired) {
			return err
		}
		if t.untilStalled() <= 0 {
			return nil
		}
	}
	return errNext
}

// wait waits for the object: for the gate first, then for the object itself. busy is
// told when it has a place: it stands before the gate, or has it and has set the
// flag. In the second case whoever comes after that is told does not pass it; in the
// first, see [turnstile].
func (t *turnstile) wait(ctx context.Context, c taker, busy func(error)) (driver.Claim, error) {
	got, err := c.take(ctx, newcomer, nil)
	if !errors.Is(err, core.ErrNotAcquired) {
		return got, err
	}
	told := false
	queued := func(err error) {
		if !told {
			told = true
			busy(err)
		}
	}
	w := newPlace(newSleeper(t.p, c), time.Now(), t.shared)
	got, err = t.p.engine.Retry(ctx, w, queued, func(ctx context.Context) (driver.Claim, error) {
		if err := t.giveWay(w); err != nil {
			return nil, err
		}
		if t.shared { // Readers that have waited for one writer come in together.
			got, err := c.take(ctx, queuing, nil)
			if !errors.Is(err, core.ErrNotAcquired) {
				return got, err
			}
		}
		g, err := t.takeGate(w.sleeper)
		if errors.Is(err, core.ErrNotAcquired) {
			if w.recheck = t.untilStalled(); w.recheck <= 0 {
				return c.take(ctx, first, w.sleeper)
			}
			return c.pass(ctx, w.sleeper) // The error says who has the gate, and not who holds the object.
		}
		if err != nil {
			return nil, err
		}
		return g, nil
	})
	if err == nil {
		w.pass()
	}
	g, ok := got.(*gate)
	if !ok {
		w.stepAside()
		return got, err
	}
	defer t.leaveGate(g)
	s := newSleeper(t.p, c)
	return t.p.engine.Retry(ctx, s, queued, func(ctx context.Context) (driver.Claim, error) {
		defer w.leave() // Not before: until the flag is set, those behind it give way to its place.
		return c.take(ctx, first, s)
	})
}

// giveWay fails with errNext while a waiter gives way to others before the gate.
func (t *turnstile) giveWay(w *place) error {
	lf, err := t.gateFile()
	if err != nil {
		return err
	}
	defer t.p.files.put(lf)
	if !w.turn(lf) {
		return errNext
	}
	return nil
}

// gateFile returns the file of the gate, which the caller must put back.
func (t *turnstile) gateFile() (*lockfile, error) {
	title := ""
	if t.gate == t.main {
		title = t.name
	}
	return t.p.files.get(t.gate, title)
}

// The one at the gate writes a heartbeat each heartbeatInterval, and is passed when it has
// written none for stallTimeout.
const (
	heartbeatInterval = time.Second
	stallTimeout      = 5 * time.Second
)

// untilStalled returns how long the one at the gate counts as running without another
// heartbeat. If it has written none, that is the time until it is worth looking again.
func (t *turnstile) untilStalled() time.Duration {
	lf, err := t.gateFile()
	if err != nil {
		return stallTimeout
	}
	defer t.p.files.put(lf)
	var age time.Duration
	lf.mu.Lock()
	defer lf.mu.Unlock()
	_ = lf.page.Do(func() {
		word := func(at int) uint64 { return lf.page.Load(entryAt(0) + at) }
		if word(entryLive) == 1 && word(entryAliveOf) == word(entrySince) {
			age = time.Since(time.Unix(0, int64(word(entryAlive)))).Abs() // The clock may have been set back.
		}
	})
	return stallTimeout - age
}

// takeGate takes the gate. s, unless nil, is to be woken when it becomes free.
func (t *turnstile) takeGate(s *sleeper) (*gate, error) {
	for range attempts {
		lf, err := t.gateFile()
		if err != nil {
			return nil, err
		}
		g := &gate{claim: claim{lf: lf, shared: t.shared, entry: unlisted, since: time.Now()}, limit: t.limit}
		err = g.lock(s != nil)
		if s != nil && errors.Is(err, core.ErrNotAcquired) {
			s.follow(lf, false) // And again: an unlock between the two must not be missed.
			err = g.lock(true)
		}
		if err == nil {
			return g, nil
		}
		if errors.Is(err, errReplaced) {
			lf.verify()
		}
		t.p.files.put(lf)
		if !errors.Is(err, errReplaced) {
			return nil, err
		}
	}
	return nil, errChurn
}

// leaveGate gives up the gate, the flag first: after the gate it would
// be that of the next one.
func (t *turnstile) leaveGate(g *gate) {
	if main, err := t.p.files.get(t.main, t.name); err == nil {
		main.setGated(false)
		t.p.files.put(main)
	}
	g.unlock()
}

// A gate is the gate as the one who has it sees it. It implements driver.Claim
// for the wait loop only.
type gate struct {
	claim
	limit int         // of the semaphore, or 0
	timer *time.Timer // of the next heartbeat, or nil; guarded by lf.mu
}

// Release implements driver.Claim.
func (g *gate) Release(context.Context) error {
	g.unlock()
	return nil
}

// lock locks the gate. Whoever waits there is entered, for Inspect.
func (g *gate) lock(waits bool) error {
	lf := g.lf
	lf.mu.Lock()
	defer lf.mu.Unlock()
	if err := lf.lock(false); err != nil {
		return err
	}
	if err := lf.standsAt(g.since); err != nil {
		lf.unlock()
		return err
	}
	if waits {
		g.entry = 0
		_ = lf.page.Do(func() {
			if g.limit > 0 {
				lf.page.Store(entryAt(0)+entryLimit, uint64(g.limit))
				lf.page.Store(entryAt(0)+entryLimitOf, uint64(g.since.UnixNano()))
			}
			lf.page.Store(entryAt(0)+entryAlive, uint64(g.since.UnixNano()))
			lf.page.Store(entryAt(0)+entryAliveOf, uint64(g.since.UnixNano()))
			writeEntry(lf.page, 0, lf.p.owner, &g.claim)
		})
		g.timer = time.AfterFunc(heartbeatInterval, g.heartbeat)
	}
	return nil
}

// heartbeat shows that the process at the gate is running.
func (g *gate) heartbeat() {
	lf := g.lf
	lf.mu.Lock()
	defer lf.mu.Unlock()
	if g.timer == nil {
		return // The gate was unlocked, and its file may be closed.
	}
	_ = lf.page.Do(func() { lf.page.Store(entryAt(0)+entryAlive, uint64(time.Now().UnixNano())) })
	g.timer.Reset(heartbeatInterval)
}

// unlock unlocks the gate and lets the next one in.
func (g *gate) unlock() {
	lf := g.lf
	lf.mu.Lock()
	if g.timer != nil {
		g.timer.Stop()
		g.timer = nil
	}
	g.leave()
	lf.unlock()
	over := lf.gone != nil
	lf.mu.Unlock()
	if over {
		lf.end()
	}
	lf.p.files.put(lf)
}

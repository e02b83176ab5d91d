package driver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/internal/queue"
)

// An attempt is one acquire of one side. It takes a turn in the local line and then
// a claim, which end in a hold or are given back. The attempt contains the hold
// that it may become, and the turn that most attempts need, so that one allocation
// serves them all.
type attempt struct {
	hold
	held   error      // why it waits, as the backend said, or nil
	told   bool       // the observer knows that the attempt waits
	queued *queueTime // its time in the local line, or nil
	atOnce queue.Turn // the turn, if the line admitted it at once
}

// A queueTime is what an attempt learned in the local line from the attempts ahead.
type queueTime struct {
	why   error     // what they waited for; nil: the backend answered none of them
	since time.Time // when the attempt lined up
	until time.Time // when why was last known to be true
}

// note records what the line told the attempt when it left the queue.
func (q *queueTime) note(ctx context.Context, why error, until time.Time) {
	q.why, q.until = why, until
	if errors.Is(why, core.ErrUnavailable) {
		reportWait(ctx, why)
	}
}

// known returns why the attempt had to wait, or nil, for an attempt that ends before
// the backend has answered it.
//
// In a burst each waiter gets its turn when the one ahead times out, a moment before its
// own deadline, so what the backend told those ahead counts for it too. A holder counts
// only while the backend has been silent for less time than the attempt had waited for
// that holder. After that, most of the wait was for the backend.
func (a *attempt) known() error {
	q := a.queued
	switch {
	case a.held != nil || q == nil || q.why == nil:
		return a.held
	case errors.Is(q.why, core.ErrUnavailable):
		return q.why
	case q.until.IsZero() || stillHeld(q.since, q.until):
		return core.ErrNotAcquired
	}
	return nil
}

// stillHeld reports whether a holder that was seen from since to until is the reason for
// a wait that ends now.
func stillHeld(since, until time.Time) bool {
	silence := time.Since(until)
	return silence == 0 || silence < until.Sub(since)
}

// expired reports whether ctx has ended or reached its deadline. A socket with the same
// deadline may time out a moment before ctx does.
func expired(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ctx.Err() != nil || ok && !time.Now().Before(deadline)
}

// failure returns the error of an attempt that the backend ended with err. A first request
// that the end of ctx has cut short may look like an outage, as an aborted dial does. It
// does not outweigh a holder that is known from the local line.
func (a *attempt) failure(ctx context.Context, err error) error {
	known := a.known()
	if a.held == nil && ctx.Err() != nil && errors.Is(known, core.ErrNotAcquired) && errors.Is(err, core.ErrUnavailable) {
		err = ctx.Err()
	}
	return a.side.engine.explain(ctx, err, known)
}

func (a *attempt) run(ctx context.Context, try bool) (*handle, error) {
	s := a.side
	if s.invalid != nil {
		return nil, s.invalid
	}
	if ctx.Err() != nil {
		return nil, ended(ctx)
	}
	if err := s.engine.arrive(&a.hold); err != nil {
		return nil, err
	}
	defer s.engine.depart(&a.hold)

	if err := a.lineUp(ctx, try); err != nil {
		return nil, err
	}
	if a.turn != nil {
		if x, ok := a.turn.Gift().(*handle); ok {
			x.hold.adopt(a.turn)
			return x, nil
		}
	}
	c, err := a.ask(ctx, try)
	if err != nil {
		if a.turn != nil {
			a.turn.Leave()
		}
		return nil, err
	}
	if a.turn != nil {
		a.turn.Holding()
	}
	return a.granted(c)
}

// granted begins the hold of a claim.
func (a *attempt) granted(c Claim) (*handle, error) {
	a.claim = c
	x := &handle{&a.hold}
	a.handle = x
	if err := a.begin(); err != nil {
		return nil, err
	}
	return x, nil
}

// lineUp takes a turn in the local line. There is no such line if all waiters
// queue at the server.
func (a *attempt) lineUp(ctx context.Context, try bool) error {
	s := a.side
	e := s.engine
	if e.cfg.ServerQueue && e.cfg.LocalHandoff.Count == 0 {
		return nil
	}
	req := queue.Request{Shared: s.shared, Limit: s.limit, Try: try}
	if e.lines.TryEnterAs(&a.atOnce, s.key(), req) {
		a.turn = &a.atOnce
		return nil
	}
	waiting, stop := e.UntilClosed(ctx)
	defer stop()
	q := &queueTime{since: time.Now()}
	a.queued = q
	turn, err := e.lines.Enter(waiting, s.key(), req, func(why error) {
		if !try {
			a.waitsFor(ctx, ahead(why))
		}
	})
	if refusal, ok := errors.AsType[*queue.RefusedError](err); ok {
		if errors.Is(err, queue.ErrBusy) {
			return ahead(refusal.Why)
		}
		q.note(ctx, refusal.Why, refusal.Until)
		return e.explain(ctx, refusal.Err, a.known())
	}
	until, why := turn.Reason()
	q.note(ctx, why, until)
	if turn.Gift() == nil && waiting.Err() != nil {
		turn.Leave()
		return e.explain(ctx, waiting.Err(), a.known())
	}
	a.turn = turn
	return nil
}

// ahead returns the error of an attempt that is behind others in the local line.
// why is what those others wait for: if they wait for a backend that cannot be
// reached, the error says so; otherwise it says that the object is held elsewhere.
// It does not name the holder, who may have changed since.
func ahead(why error) error {
	if errors.Is(why, core.ErrUnavailable) {
		return why
	}
	return core.ErrNotAcquired
}

// ask asks the backend for a claim, and waits for it unless this is a Try. A wait ends
// when there is a claim, when its context ends, when the engine is closed, or by an error
// that waiting cannot cure.
func (a *attempt) ask(ctx context.Context, try bool) (Claim, error) {
	e, claimer, queuer := a.side.engine, a.side.claimer, a.side.queuer
	pause := e.trouble()
	trouble := error(nil) // of the first attempt
	if try || queuer == nil || e.cfg.NeverBlocks {
		// An attempt that does not block costs less than to prepare for a wait.
		first := ctx
		if !e.cfg.BoundsItself && !e.cfg.NeverBlocks {
			closable, stop := e.UntilClosed(ctx)
			defer stop()
			first = closable
		}
		c, err := claimer.Claim(first)
		passes, why := mayPass(err)
		switch {
		case try && passes:
			return nil, e.explain(ctx, why, nil)
		case passes && ctx.Err() == nil && e.ctx.Err() == nil:
			trouble = why
		case err == nil || try || !errors.Is(err, core.ErrNotAcquired):
			return c, a.failure(ctx, why)
		}
	}
	busy := func(err error) {
		if err == nil {
			err = core.ErrNotAcquired
		}
		if errors.Is(err, core.ErrUnavailable) && expired(ctx) {
			return // The caller's deadline cut the request short: no news for those behind.
		}
		if a.turn != nil {
			a.turn.Waiting(err)
		}
		a.held = err
		a.waitsFor(ctx, err)
	}
	waiting := ctx
	if !e.cfg.BoundsItself {
		w, stop := e.UntilClosed(ctx)
		defer stop()
		waiting = w
	}
	for {
		if trouble != nil {
			busy(trouble)
			if e.pause(ctx, pause.Next()) != nil {
				return nil, a.failure(ctx, trouble)
			}
		}
		var c Claim
		var err error
		if queuer != nil {
			c, err = queuer.Wait(waiting, busy)
		} else {
			waker, _ := claimer.(Waker)
			c, err = e.Retry(waiting, waker, busy, claimer.Claim)
		}
		passes, why := mayPass(err)
		if !passes || ctx.Err() != nil || e.ctx.Err() != nil {
			return c, a.failure(ctx, why)
		}
		trouble = why
	}
}

// reportWait tells core.AcquireAll, if that is the caller, what an attempt waits for. It
// passes a function under the key core.EventWaiting.
func reportWait(ctx context.Context, why error) {
	if report, ok := ctx.Value(core.EventWaiting).(func(error)); ok {
		report(why)
	}
}

// waitsFor notes what the attempt waits for, and tells the observer so, once.
func (a *attempt) waitsFor(ctx context.Context, err error) {
	reportWait(ctx, err)
	a.side.engine.mu.Lock()
	a.why = err
	a.side.engine.mu.Unlock()
	if a.told {
		return
	}
	a.told = true
	ev := a.side.event(core.EventWaiting)
	ev.Err = err
	a.side.observe(ctx, ev)
}

// takeOver is run for the claim of another process. It stands in no line: nobody in front
// of it can have the lock.
func (a *attempt) takeOver(ctx context.Context, text string) (*handle, error) {
	s := a.side
	claimer := s.portable()
	switch {
	case s.invalid != nil:
		return nil, s.invalid
	case claimer == nil:
		return nil, fmt.Errorf("%w: this lock cannot take over the hold of another process", errors.ErrUnsupported)
	case ctx.Err() != nil:
		return nil, ended(ctx)
	}
	secret, err := s.open(text)
	if err != nil {
		return nil, err
	}
	if err := s.engine.arrive(&a.hold); err != nil {
		return nil, err
	}
	defer s.engine.depart(&a.hold)
	importing, stop := s.engine.UntilClosed(ctx)
	defer stop()
	c, err := claimer.Import(importing, secret)
	if errors.Is(err, core.ErrLost) {
		return nil, errTaken
	}
	if err != nil {
		_, why := mayPass(err)
		return nil, s.engine.explain(ctx, why, nil)
	}
	return a.granted(c)
}

// ended returns ctx.Err(), with the cause if that says more.
func ended(ctx context.Context) error {
	if cause := context.Cause(ctx); cause != ctx.Err() { //nolint:errorlint // Is it the same one?
		return fmt.Errorf("%w: %w", ctx.Err(), foreign{cause})
	}
	return ctx.Err()
}

// A foreign error is why a caller's context has ended. The program's own errors can be
// found in it. What core gives a meaning to cannot, because it was said of something
// else: the cause may be the error of another lock, as errgroup makes it.
type foreign struct{ cause error }

func (f foreign) Error() string { return f.cause.Error() }

func (f foreign) Is(target error) bool {
	return !slices.Contains(meanings(), target) && errors.Is(f.cause, target)
}

// meanings returns the errors that core gives a meaning to.
func meanings() []error {
	return []error{
		core.ErrNotAcquired, core.ErrLost, core.ErrReleased, core.ErrClosed, core.ErrDeadlock, core.ErrInvalid, core.ErrUnavailable, core.ErrDone,
		fs.ErrPermission, errors.ErrUnsupported, context.Canceled, context.DeadlineExceeded,
	}
}

func (f foreign) As(target any) bool {
	switch target.(type) {
	case **core.Error, **core.HeldError, **core.DoneError, *passing:
		return false
	}
	return errors.As(f.cause, target)
}

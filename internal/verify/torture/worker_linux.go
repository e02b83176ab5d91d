package torture

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/lockurl"
	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/internal/verify/judge"
)

// A worker is one of the processes.
type worker struct {
	WorkerConfig
	first   int // its first actor
	conn    *connection
	objects []*workerObject
	record  *history.Recorder
	lag     lagMeter
	fencer  *fencer // or nil
}

// A workerObject is an object with its locks in one process.
type workerObject struct {
	Object
	number int
	arena  *judge.Arena
	modes  []core.Lock // The first one is exclusive; the others are shared.
}

// ordered reports whether holds follow each other, and so do their tokens.
func (o *workerObject) ordered() bool { return o.Kind != core.KindSemaphore || o.Limit == 1 }

// hasValue reports whether the processes write and read a value themselves.
func (o *workerObject) hasValue() bool { return o.Kind == core.KindLock && o.Use == Values }

// maxOps is the capacity of a process's history. The file is sparse.
const maxOps = 1 << 20

// run stands by until it reads its first actor, if ever, and then competes until the controller says
// stop. After that the provider must have left no goroutine or descriptor.
func (c WorkerConfig) run(schemes []lockurl.Scheme) error {
	disableDriverLogs()
	clean := leakCheck()
	p, err := c.Client.open(schemes)
	if err != nil {
		return err
	}
	w := &worker{WorkerConfig: c, conn: p, lag: lagMeter{tick: tickFor(c.Rest)}}
	if w.record, err = history.Create(c.History, maxOps); err != nil {
		return err
	}
	for i, o := range c.Objects {
		arena, err := o.arena(c.Dir)
		if err != nil {
			return err
		}
		w.objects = append(w.objects, &workerObject{o, i, arena, modesOf(p.Provider, o)})
	}
	if c.Fence != nil {
		if w.fencer, err = c.Fence.open(w); err != nil {
			return err
		}
	}
	if _, err := fmt.Scanln(&w.first); err == nil {
		w.runActors()
	} else if !errors.Is(err, io.EOF) {
		return err
	}
	err = errors.Join(w.fencer.close(), p.Close(), w.record.Close())
	if leak := clean(); leak != nil {
		w.control().Leaked.Add(leak)
	}
	for _, r := range w.objects {
		err = errors.Join(err, r.arena.Close())
	}
	return err
}

func (w *worker) runActors() {
	ctx, cancel := context.WithCancel(context.Background())
	var beating sync.WaitGroup
	beating.Go(func() { w.lag.run(ctx, func() int64 { return w.control().ResumedAt[w.first].Load() }) })
	beating.Go(func() { w.conn.keepBusy(ctx, w.Lease) })
	defer beating.Wait()
	defer cancel()
	var all sync.WaitGroup
	for actor := w.first; actor < w.first+w.Actors; actor++ {
		// From the start, the history relies on what this process confirms about its holds, and not
		// on how long it lived: it may be killed before it first checks a handle.
		w.record.Assure(uint64(actor), 0)
		all.Go(func() { w.runActor(actor) })
	}
	all.Wait()
}

func modesOf(p core.Provider, o Object) []core.Lock {
	switch o.Kind {
	case core.KindRWLock:
		rw := p.NewRWLock(o.Name)
		return []core.Lock{core.Writer(rw), core.Reader(rw), core.Reader(rw)}
	case core.KindSemaphore:
		return []core.Lock{p.NewSemaphore(o.Name, o.Limit)}
	default:
		return []core.Lock{p.NewLock(o.Name)}
	}
}

// control returns the arena that also has the controller's signals.
func (w *worker) control() *judge.Arena { return w.objects[0].arena }

func (w *worker) runActor(actor int) {
	for w.control().Stop.Load() == 0 {
		s := &section{actor: actor, permits: 1, recovery: w.control().FaultsOver.Load() == 1}
		ctx, cancel := context.WithTimeout(context.Background(), w.timeout(s.recovery))
		err := w.step(ctx, s)
		// The timeout may also have been that of a single request.
		waitedInVain := err != nil && s.h == nil && ctx.Err() != nil
		cancel()
		w.checkError(s, err)
		if s.recovery && waitedInVain {
			s.arena.Failed.Add(fmt.Errorf("timeout in the recovery phase: %w", err))
		}
		if errors.Is(err, core.ErrUnavailable) {
			time.Sleep(rand.N(20 * time.Millisecond))
		}
		time.Sleep(rand.N(w.Rest + 1))
		if w.control().Settling.Load() == 1 {
			time.Sleep(rand.N(w.RecoveryRest + 1))
		}
	}
}

// step chooses an object, and does one operation on it.
func (w *worker) step(ctx context.Context, s *section) error {
	if r, letter := w.exported(); r != nil {
		s.workerObject = r
		return w.importHold(ctx, s, letter)
	}
	s.workerObject = w.objects[rand.IntN(len(w.objects))]
	switch {
	case s.Use == Jobs:
		return w.once(ctx, s)
	case s.Use == Election:
		return w.elect(ctx, s)
	case s.hasValue() && rand.IntN(6) == 0:
		return w.readValue(ctx, s)
	}
	return w.acquire(ctx, s)
}

// checkError classifies the error of an operation. A lost hold, an object held by others, a timeout
// and an unavailable backend are expected. Anything else is a failure.
func (w *worker) checkError(s *section, err error) {
	switch {
	case errors.Is(err, core.ErrUnavailable): // In the recovery phase this counts, unless the machine lagged.
		w.countUnavailable(s, err)
	case errors.Is(err, core.ErrLost) && (s.h != nil || s.permits > 1 || s.Use != Values):
	case err != nil && !errors.Is(err, core.ErrNotAcquired) && !errors.Is(err, context.DeadlineExceeded):
		s.arena.Failed.Add(err)
	}
}

// timeout returns the timeout of an operation.
func (w *worker) timeout(recovery bool) time.Duration {
	switch {
	case recovery:
		return w.Patience
	case w.control().Patient.Load() == 1:
		return 2*w.Lease + randomTimeout()
	}
	return randomTimeout()
}

// randomTimeout is the timeout in the fault phase: up to four seconds, but mostly less than one.
// Otherwise all workers would soon wait behind the few that are partitioned.
func randomTimeout() time.Duration {
	r := rand.Float64()
	return 5*time.Millisecond + time.Duration(r*r*r*float64(4*time.Second))
}

// acquire acquires or tries, in one of the object's modes, and runs a critical section.
func (w *worker) acquire(ctx context.Context, s *section) error {
	way := rand.IntN(len(s.modes))
	lock := s.modes[way]
	s.shared = way > 0
	if s.Limit > 1 && rand.IntN(4) == 0 {
		s.permits = 2
		lock = core.Permits(lock.(core.Semaphore), s.permits)
	}
	lock = w.withTerms(s, lock)
	op, call := history.Op{Action: history.Acquire, Shared: s.shared, Permits: s.permits}, lock.Acquire
	if rand.IntN(8) == 0 {
		op.Action, call = history.Try, lock.TryAcquire
	}
	return w.hold(ctx, s, op, call)
}

// withTerms gives every fourth hold its own lease duration, if the backend supports that, and
// applies w.RecoveryLease.
func (w *worker) withTerms(s *section, lock core.Lock) core.Lock {
	switch {
	case s.recovery && w.RecoveryLease > 0:
		s.ownLease = w.RecoveryLease
	case len(w.OwnLeases) > 0 && rand.IntN(4) == 0:
		s.ownLease = w.OwnLeases[rand.IntN(len(w.OwnLeases))]
	default:
		return lock
	}
	return core.WithTerms(lock, core.Terms{Lease: s.ownLease})
}

// hold acquires by call, runs a critical section, and ends the hold.
func (w *worker) hold(ctx context.Context, s *section, op history.Op, call func(context.Context) (core.Handle, error)) error {
	ticket := w.begin(s, op)
	s.calledAt = history.Now()
	s.arena.Waiting.Or(1 << s.actor)
	h, err := call(ctx)
	s.arena.Waiting.And(^(1 << s.actor))
	if err != nil {
		w.record.End(ticket, history.OutcomeOf(err), 0)
		return err
	}
	token := h.Token()
	if several, ok := h.(core.Composite); ok {
		token = several.Handles()[s.permits-1].Token()
	}
	if w.tokenless(s, token) {
		w.record.End(ticket, history.Unknown, 0)
		s.h = h
		return h.Release(context.Background())
	}
	w.record.End(ticket, history.OK, token)
	s.h = h
	w.runSection(s)
	defer s.doneWatcher.Wait()
	// Nothing is exported in the recovery phase: a hold that nobody imports would be a leftover.
	if w.Exports && s.hasValue() && w.control().FaultsOver.Load() == 0 && rand.IntN(5) == 0 && w.export(s) {
		return nil
	}
	w.release(s)
	return nil
}

// tokenless reports whether a hold has no token because its role may not allocate one right now.
// Nothing is done under such a hold. Any other hold without a token is judged as it is, and so is
// one in the recovery phase, when all rights have been granted again.
func (w *worker) tokenless(s *section, token uint64) bool {
	if token != 0 || !w.Client.Tokenless || s.recovery {
		return false
	}
	s.arena.Tokenless.Add(1)
	return true
}

// begin records that the actor starts an operation on its object.
func (w *worker) begin(s *section, op history.Op) history.Ticket {
	op.Object, op.Actor = s.number, uint64(s.actor)
	return w.record.Begin(op)
}

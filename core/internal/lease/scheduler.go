// Package lease keeps the leases of one provider alive: one scheduler, one
// timer and a bounded number of goroutines for any number of leases.
package lease

import (
	"container/heap"
	"context"
	"sync"
	"time"
)

// A Holder is the hold that a lease keeps alive.
type Holder interface {
	// Lost is called once, without any mutex held, when the lease has ended other than by
	// Remove.
	Lost(cause error)

	// Renewed reports an attempt to renew the lease: how long after its due
	// time it was sent, and why it failed, or nil.
	Renewed(late time.Duration, err error)

	// Server returns the server that has the lease now: any comparable value, nil
	// if there is only one. It is called with the scheduler's mutex held.
	Server() any
}

// Config says how a Scheduler works.
type Config struct {
	Terms // the default
	Clock Clock

	// RenewEach extends the leases of the holders by their duration, and reports each result as soon as it is
	// known. All holders have the same server and the same duration. RenewEach must return when ctx ends.
	RenewEach func(ctx context.Context, holders []Holder, report func(...Result))

	// Renew is used if RenewEach is nil, and returns an error for each holder. One lease without a reply would
	// hold back the results of the others, so ctx ends when the call is overdue.
	Renew func(ctx context.Context, holders []Holder) []error
}

// Terms are the settings of a lease.
type Terms struct {
	Duration time.Duration // of a renewed lease
	MaxHold  time.Duration // beyond which it is not renewed; 0: no limit
}

// A Scheduler renews leases when a third of their duration has passed, or a little earlier with
// others, and ends those whose deadline passes. It drops a lease only when Remove is called, when the
// server replies that the lease is lost, or at the deadline; no other error makes it drop one.
//
// Slow is not dead. If a reply is late, the scheduler sends another attempt, because the connection may be dead; see
// [Entry.resendDelay]. But the earlier attempts go on, for as long as their replies can extend the lease. Each reply
// counts from before its own request, so neither its delay nor the order of the replies can make a lease outlast
// that of the server. A lease thus survives any number of renewals that each take almost half of its duration.
type Scheduler struct {
	cfg Config

	mu        sync.Mutex
	heap      entryHeap
	running   bool          // the goroutine of run exists
	wakeAt    time.Time     // when run checks again, unless it is woken
	wake      chan struct{} // of capacity 1: the heap's top has changed
	groups    map[groupKey]*group
	lastCheck Instant // when run last read the clocks
	wg        sync.WaitGroup
	ctx       context.Context // ends with Close
	stop      context.CancelFunc
}

// NewScheduler returns a scheduler without leases. It starts a goroutine when a lease is
// added. The goroutine ends at most a third of a lease duration after the last lease was
// removed: waking it at once would cost a short hold more than everything else.
func NewScheduler(cfg Config) *Scheduler {
	s := &Scheduler{cfg: cfg, wake: make(chan struct{}, 1), groups: make(map[groupKey]*group)}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// AddWith starts to renew a lease that began at from, and that the server has granted for the given duration. from
// must have a monotonic reading. If the lease has already ended, AddWith calls Lost before it returns.
func (s *Scheduler) AddWith(terms Terms, holder Holder, from time.Time, granted time.Duration) *Entry {
	start := s.cfg.Clock.At(from)
	e := &Entry{holder: holder, deadline: start.After(granted), granted: granted, duration: terms.Duration, index: notInHeap}
	e.streaming = s.cfg.RenewEach != nil
	e.due = from.Add(granted / 3)
	if granted < e.duration { // A short grant, as from a hand-over, is extended to a whole lease almost at once.
		e.due = s.cfg.Clock.Now().Add(e.confirmDelay())
	}
	if terms.MaxHold > 0 {
		e.maxHold = terms.MaxHold
		// MaxHold counts from the present, because a lease that several holds share began long before this hold.
		now := s.cfg.Clock.Read()
		e.holdEnd = Deadline{mono: now.mono.Add(e.maxHold), wall: now.wall.Add(e.maxHold)}
		e.applyMaxHold()
	}
	s.push(e)
	return e
}

// Inherit moves what is left of a lease to a new holder, and removes the old
// entry. If the lease had already been lost, Inherit calls Lost of the new holder.
func (s *Scheduler) Inherit(holder Holder, from *Entry) *Entry {
	s.mu.Lock()
	e := new(Entry)
	*e = *from
	e.holder = holder
	e.index = notInHeap
	e.throttled = false // Only the old entry is on the list of leases that wait for a batch.
	alreadyLost := !from.inHeap()
	s.removeLocked(from)
	s.mu.Unlock()
	if alreadyLost {
		holder.Lost(s.Cause(e))
		return e
	}
	s.push(e)
	return e
}

// push adds e to the heap, and makes sure that the scheduler's goroutine wakes in time for it. If the lease has
// expired or the scheduler is closed, push tells the holder of the loss instead.
func (s *Scheduler) push(e *Entry) {
	now := s.cfg.Clock.Read()
	s.mu.Lock()
	if s.ctx.Err() != nil || e.deadline.Passed(now) {
		s.mu.Unlock()
		e.holder.Lost(s.Cause(e))
		return
	}
	e.scheduled = true
	heap.Push(&s.heap, e)
	first := e.index == 0
	if !s.running {
		s.running = true
		s.lastCheck = now
		s.wakeAt = e.nextCheck()
		s.wg.Add(1)
		go s.run(s.wakeAt.Sub(now.mono))
	} else if first && e.nextCheck().Before(s.wakeAt) {
		s.signal() // The goroutine would sleep for too long.
	}
	s.mu.Unlock()
}

// Remove takes a lease out of the scheduler. Once it has returned, no renewal
// of the lease will be sent, and the holder will not be called for it, except
// by a call that is in progress.
func (s *Scheduler) Remove(e *Entry) {
	s.mu.Lock()
	s.removeLocked(e)
	s.mu.Unlock()
}

func (s *Scheduler) removeLocked(e *Entry) {
	if e.inHeap() {
		heap.Remove(&s.heap, e.index)
	}
}

// Passed reports whether the deadline of e has come, by the clocks alone.
func (s *Scheduler) Passed(e *Entry) bool {
	now := s.cfg.Clock.Read()
	s.mu.Lock()
	defer s.mu.Unlock()
	return e.deadline.Passed(now)
}

// Cause returns why a lease whose deadline has passed could not be renewed.
func (s *Scheduler) Cause(e *Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return e.cause(s.cfg.Clock.Now())
}

// Close stops everything and waits for it. The leases are left to expire: their
// owners must have removed them.
func (s *Scheduler) Close() {
	s.mu.Lock()
	s.stop()
	s.signal()
	s.mu.Unlock()
	s.wg.Wait()
}

func (s *Scheduler) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// run sleeps until the next lease is due or ends, handles all leases that are due or have ended,
// and returns when no lease is left. It begins with the sleep: otherwise it would find a short hold
// ended, and each hold would start another goroutine.
func (s *Scheduler) run(sleep time.Duration) {
	defer s.wg.Done()
	timer := time.NewTimer(sleep)
	defer timer.Stop()
	for {
		// A lease that is already due needs no wait.
		if sleep > 0 {
			select {
			case <-timer.C:
			case <-s.wake:
			}
		}
		s.mu.Lock()
		if len(s.heap) == 0 || s.ctx.Err() != nil {
			s.running = false
			s.mu.Unlock()
			return
		}
		lost, due := s.collect()
		sleep = s.nextDelay()
		s.wakeAt = s.cfg.Clock.Now().Add(sleep)
		s.mu.Unlock()

		s.reportLosses(lost)
		for _, b := range due {
			go b.send()
		}
		timer.Reset(sleep)
	}
}

// collect removes and returns the leases that have expired, and puts those that are due for renewal into batches,
// which the caller must send. The caller holds s.mu.
func (s *Scheduler) collect() (lost []*Entry, due []*batch) {
	now := s.cfg.Clock.Read()
	if s.wallClockJumped(now) { // As after a suspend: any lease may have expired, not only the first of the heap.
		lost = s.heap.removeExpired(now)
	}
	for len(s.heap) > 0 {
		e := s.heap[0]
		if e.deadline.Passed(now) {
			heap.Pop(&s.heap)
			lost = append(lost, e)
			continue
		}
		if !s.shouldRenew(e, now) {
			break // The first entry of the heap is not due, so no other entry is.
		}
		newBatch := s.addToBatch(e, now)
		heap.Fix(&s.heap, 0) // addToBatch has put off the next check of e.
		if newBatch != nil {
			due = append(due, newBatch)
			s.endWaits(newBatch.group)
		}
	}
	s.startBatches(due)
	return lost, due
}

// shouldRenew reports whether a renewal of e is to be sent with the batches that are being collected.
func (s *Scheduler) shouldRenew(e *Entry, now Instant) bool {
	if e.atMaxHold {
		return false
	}
	if e.throttled {
		return !now.mono.Before(e.waitLimit())
	}
	isDue := !e.due.After(now.mono.Add(e.batchWindow()))
	return isDue || s.joinsEarly(e, now)
}

// joinsEarly reports whether a lease that is not yet due joins a small batch that is about to be sent, which it
// does up to a tenth of its duration early. An early renewal cannot affect exclusion. But a slow store
// that renews one lease after the other takes longer for a larger batch, and then loses a few more holds.
//
// Otherwise leases that began at different times would keep a slow server busy with one small batch after
// the other. On a store with compare-and-swap, other processes could then never renew their holds on that record.
func (s *Scheduler) joinsEarly(e *Entry, now Instant) bool {
	if e.inRound || e.due.After(now.mono.Add(e.duration/10)) {
		return false
	}
	g := s.groups[e.groupKey()]
	if g == nil || g.filling == nil {
		return false
	}
	return !g.filling.retry && len(g.filling.renewals) < smallBatch
}

// wallClockJumped reports whether the wall clock went ahead of the monotonic one since
// the last check: it was set, or the machine was suspended. The heap is in order
// of the monotonic clock, so only then must every lease be checked.
func (s *Scheduler) wallClockJumped(now Instant) bool {
	ahead := now.wall.Sub(s.lastCheck.wall) - now.mono.Sub(s.lastCheck.mono)
	s.lastCheck = now
	return ahead > time.Millisecond
}

// nextDelay returns how long run may sleep.
func (s *Scheduler) nextDelay() time.Duration {
	if len(s.heap) == 0 {
		return 0
	}
	return s.heap[0].nextCheck().Sub(s.cfg.Clock.Now())
}

// addToBatch adds a lease that is due to the batch that is being filled for its group, and plans another attempt in
// case this one gets no reply. It returns the batch if it has had to create one, and otherwise nil. If the group
// has too many batches in flight, the lease waits for one of them to end instead, or until its waitLimit.
func (s *Scheduler) addToBatch(e *Entry, now Instant) (created *batch) {
	g := s.groupOf(e)
	e.notBefore = g.lastCall.Add(e.retryDelay())
	hasRoom := g.batches < maxBatches || g.filling != nil
	e.throttled = !hasRoom && now.mono.Before(e.waitLimit())
	if e.throttled {
		g.waiting = append(g.waiting, e)
		return nil
	}
	if g.filling == nil {
		created = &batch{scheduler: s, group: g, timeout: e.duration / 4, retry: e.inRound}
		g.filling = created
		g.lastCall = now.mono
	}
	b := g.filling
	b.timeout = min(b.timeout, e.overdueAfter()) // The most urgent lease decides.
	b.renewals = append(b.renewals, renewal{Entry: e, late: max(0, now.mono.Sub(e.due))})
	e.recordAttempt(now.mono)
	return created
}

// groupOf returns the group of the leases that may share a batch with e, and creates it if there is none.
func (s *Scheduler) groupOf(e *Entry) *group {
	key := e.groupKey()
	g := s.groups[key]
	if g == nil {
		g = &group{key: key}
		s.groups[key] = g
	}
	return g
}

// startBatches counts batches that are about to be sent.
func (s *Scheduler) startBatches(batches []*batch) {
	for _, b := range batches {
		b.group.batches++
		b.group.filling = nil
	}
	s.wg.Add(len(batches))
}

// finishBatch records that a batch of the group has ended or is overdue.
func (s *Scheduler) finishBatch(g *group) {
	s.endWaits(g)
	g.batches--
	if g.batches == 0 {
		delete(s.groups, g.key)
	}
}

// endWaits makes the scheduler check the leases next that have waited for room in the group.
func (s *Scheduler) endWaits(g *group) {
	for _, e := range g.waiting {
		e.throttled = false
		if e.inHeap() {
			heap.Fix(&s.heap, e.index)
		}
	}
	g.waiting = nil
}

// reportLosses tells the holders of entries that have left the heap. The caller does not hold s.mu.
func (s *Scheduler) reportLosses(lost []*Entry) {
	for _, e := range lost {
		e.holder.Lost(s.Cause(e))
	}
}

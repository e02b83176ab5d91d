package core

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"github.com/distlock/distlock-go/core/internal/balance"
	"github.com/distlock/distlock-go/core/internal/roster"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// A groupMember is one call of PartitionGroup.Run. It makes the requests that package balance decides on. One goroutine
// keeps the member in the roster, one watches the other members, and a partitionRunner takes and runs partitions.
type groupMember struct {
	*groupStore

	fail   context.CancelCauseFunc // ends Run
	news   wakeup                  // wakes keepRoster
	joined wakeup                  // wakes watchPeers
	report memberReport
	handle Handle // of the member lock, or nil; only keepRoster uses it, and leave after that

	mu         sync.Mutex // guards the rest; see decide
	membership *balance.Membership
	watch      *balance.Watch
	balancer   *balance.Balancer
	hasRun     bool // a partition has started, which is possible without joining if the roster is unavailable
}

// writeDelay comes before each round, so that releases which come together share a write.
const writeDelay = 50 * time.Millisecond

func newGroupMember(g *PartitionGroup, fail context.CancelCauseFunc) *groupMember {
	store := newGroupStore(g)
	membership := balance.NewMembership(g.name, store.times, rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())))
	return &groupMember{
		groupStore: store,
		fail:       fail,
		news:       newWakeup(),
		joined:     newWakeup(),
		report:     memberReport{timeout: store.times.Recheck, writing: make(chan struct{}, 1)},
		membership: membership,
		watch:      balance.NewWatch(membership),
		balancer:   balance.NewBalancer(time.Now(), membership, g.list.Load().List),
	}
}

// decide calls f, which uses package balance and must not block. What f has for the roster is written soon.
func (m *groupMember) decide(f func(now time.Time)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(time.Now())
	if m.membership.TakeNews() {
		m.news.signal()
	}
}

// run works until ctx ends and all functions have returned. The other goroutines outlast ctx, because a member that is
// stopping still offers what it releases.
func (m *groupMember) run(ctx context.Context, fn partitionFunc) {
	detached := wait.With(context.WithoutCancel(ctx), wait.Settings{})
	alive, stop := context.WithCancel(detached)
	var tasks sync.WaitGroup
	tasks.Go(func() { m.keepRoster(alive) })
	tasks.Go(func() { m.watchPeers(alive) })
	if m.times.Watched {
		tasks.Go(func() { m.report.sendHeartbeats(alive, m.times.Heartbeat()) })
	}
	newPartitionRunner(m, fn).run(ctx)
	stop()
	tasks.Wait()
	m.leave(detached)
	m.observe(detached, Event{Type: EventGroupLeft, Name: m.group.name})
}

// A holdLimitError says that a provider has as many holds as its options allow. Package postgres makes such errors.
type holdLimitError interface {
	error
	HoldLimit() int
}

// requestFailed ends Run, unless the row wait.Member retries the error.
func (m *groupMember) requestFailed(ctx context.Context, err error) {
	result := failure(err)
	switch {
	case errors.Is(err, ErrClosed): // That is in no column of the row.
	case errors.Is(err, ErrInvalid), errors.Is(err, errors.ErrUnsupported): // such as a damaged roster
		result.Class = wait.Mistake
	case result.Class == wait.Other: // such as a roster that is busy or full
		result.Class = wait.Refusal
	}
	var retrier wait.Retrier
	m.decide(func(time.Time) {
		if m.membership.Joined() || m.hasRun {
			retrier.MarkReached()
		}
		if _, atMaxHolds := errors.AsType[holdLimitError](err); atMaxHolds || errors.Is(err, syscall.EMFILE) {
			m.balancer.HitLimit(result.Err)
		}
	})
	if !retrier.Retry(ctx, wait.Member, result) {
		m.fail(m.group.wrapError(result.Err))
	}
}

// keepRoster makes a round in each tick, and when there is news.
func (m *groupMember) keepRoster(ctx context.Context) {
	problem := groupProblem{begins: "a partition group cannot update its members", ends: "the partition group can update its members again"}
	for {
		began := time.Now()
		err := m.round(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			m.requestFailed(ctx, err)
		}
		var lasting error
		m.decide(func(now time.Time) { lasting = m.membership.EndRound(began, now, err, errors.Is(err, ErrNotAcquired)) })
		m.group.changed.signal()
		m.setProblem(ctx, &problem, lasting)
		m.news.sleep(ctx, m.times.Tick-writeDelay-time.Since(began))
		if sleepJittered(ctx, writeDelay) != nil {
			return
		}
	}
}

// round reads the roster, and writes what it lacks.
func (m *groupMember) round(ctx context.Context) error {
	current, err := readStored[roster.Roster](ctx, m.rosterLock, m.times.Timeout)
	if err != nil {
		return err
	}
	m.decide(func(now time.Time) { m.membership.SetRoster(now, current) })
	m.group.changed.signal() // The write may take a while.
	return cmp.Or(m.takeID(ctx), m.updateRoster(ctx), m.readReports(ctx))
}

func (m *groupMember) hasID() bool { return m.handle != nil && m.handle.Err() == nil }

func (m *groupMember) releaseID(ctx context.Context) {
	if m.handle != nil {
		release(ctx, m.handle)
	}
}

// takeID acquires a member lock, unless the member has one.
func (m *groupMember) takeID(ctx context.Context) error {
	if m.hasID() {
		return nil
	}
	m.releaseID(ctx)
	var ids []int
	m.decide(func(time.Time) { ids = m.membership.IDsToTry() })
	for _, id := range ids {
		h, err := m.tryMemberLock(ctx, id)
		if err == nil {
			m.handle = h
			m.decide(func(time.Time) { m.membership.SetID(id) })
			m.report.setHandle(ctx, h)
		}
		if !errors.Is(err, ErrNotAcquired) {
			return err
		}
	}
	return fmt.Errorf("the group has %d members already, so this one takes only partitions that stay free", roster.MaxMembers)
}

func (m *groupMember) updateRoster(ctx context.Context) error {
	var w *balance.Write
	hasID := m.hasID()
	m.decide(func(now time.Time) { w = m.membership.NextWrite(now, m.group.list.Load().List, hasID) })
	if w == nil {
		return nil
	}
	stored, err := m.write(ctx, w)
	m.decide(func(now time.Time) {
		if err != nil {
			m.membership.WriteFailed(w)
		} else if joins := m.membership.Wrote(now, w, stored); joins {
			m.joined.signal() // The roster may be full of members that died long ago.
		}
	})
	return err
}

func (m *groupMember) write(ctx context.Context, w *balance.Write) (roster.Roster, error) {
	return updateStored(ctx, m.groupStore, m.rosterLock, func(r *roster.Roster) {
		m.decide(func(now time.Time) { m.membership.Apply(now, w, r) })
	})
}

func (m *groupMember) readReports(ctx context.Context) error {
	var ids []int
	m.decide(func(time.Time) { ids = m.membership.MissingReports() })
	for _, id := range ids {
		report, err := m.readReport(ctx, id)
		if err != nil {
			return err
		}
		m.decide(func(time.Time) { m.membership.SetReport(id, report) })
	}
	return nil
}

// leave takes the member out of the roster, and releases its lock. If the write fails, the others treat the member
// as one that has crashed.
func (m *groupMember) leave(ctx context.Context) {
	defer m.releaseID(ctx)
	if !m.hasID() {
		return
	}
	var last *balance.Write
	m.decide(func(now time.Time) { last = m.membership.LastWrite(m.balancer.HoldsNothing(now)) })
	m.writeLast(ctx, last)
}

// writeLast makes a write that no later round will repeat. It waits for a busy roster for a few ticks.
func (m *groupMember) writeLast(ctx context.Context, last *balance.Write) {
	ctx, cancel := context.WithTimeout(ctx, 3*m.times.Tick)
	defer cancel()
	for ctx.Err() == nil {
		if _, err := m.write(ctx, last); !errors.Is(err, ErrNotAcquired) {
			return
		}
	}
}

// watchPeers makes the rounds of the balance.Watch.
func (m *groupMember) watchPeers(ctx context.Context) {
	for ctx.Err() == nil {
		var next time.Time
		m.decide(func(now time.Time) { next = now.Add(m.watch.BeginRound()) })
		for more := true; more; {
			more = m.probe(ctx)
		}
		m.joined.sleep(ctx, max(time.Until(next), writeDelay))
	}
}

// probe checks the next member, and reports whether the round goes on.
func (m *groupMember) probe(ctx context.Context) (more bool) {
	var probe balance.Probe
	m.decide(func(now time.Time) { probe, more = m.watch.Next(now) })
	if !more {
		return false
	}
	if probe.Heartbeat {
		sent := time.Now()
		report, err := m.readReport(ctx, probe.ID)
		if err != nil {
			return false
		}
		m.decide(func(time.Time) { m.watch.SawHeartbeat(sent, probe.ID, report.Heartbeat) })
		return true
	}
	h, err := m.tryMemberLock(ctx, probe.ID)
	if err == nil {
		release(ctx, h)
	} else if !errors.Is(err, ErrNotAcquired) {
		return false
	}
	m.decide(func(now time.Time) { m.watch.SawLock(now, probe.ID, err == nil) })
	return true
}

// A groupProblem is a state of a member that is reported when it begins, once a minute, and when it ends.
type groupProblem struct {
	begins, ends string    // the messages
	reportedAt   time.Time // zero while there is no problem
}

// setProblem takes the current cause of a problem, or nil.
func (m *groupMember) setProblem(ctx context.Context, p *groupProblem, cause error) {
	switch {
	case cause != nil && time.Since(p.reportedAt) >= time.Minute:
		p.reportedAt = time.Now()
		m.warn(ctx, p.begins, m.group.name, withoutName(cause))
	case cause == nil && !p.reportedAt.IsZero():
		p.reportedAt = time.Time{}
		defaultLogOf(m.rosterLock).Resolved(ctx, p.begins, p.ends, m.group.name)
		m.observe(ctx, Event{Type: EventRecovered, Name: m.group.name})
	}
}

// warn tells the observer or the default log of a problem of the group or the partition with that name.
func (m *groupMember) warn(ctx context.Context, message, name string, err error) {
	defaultLogOf(m.rosterLock).Problem(ctx, slog.LevelWarn, message, name, "err", err)
	m.observe(ctx, Event{Type: EventDegraded, Name: name, Err: fmt.Errorf("%s: %w", message, err)})
}

func (m *groupMember) observe(ctx context.Context, ev Event) {
	if e, ok := engineOf(m.rosterLock); ok {
		ev.Kind = KindLock
		e.Observe(ctx, ev)
	}
}

// A memberReport writes the roster.Report of this member. A report that is lost only makes the others search
// for the partitions after a crash, so no error stops the member. It is safe for concurrent use.
type memberReport struct {
	timeout time.Duration // limits a write, which delays the start of partitions
	writing chan struct{} // has an element while a goroutine uses the fields below
	handle  Handle        // of the member lock, or nil
	value   roster.Report
	stored  bool // the backend has confirmed the last write
}

// setHandle stores the report under a new member lock.
func (r *memberReport) setHandle(ctx context.Context, h Handle) {
	r.update(ctx, func() {
		r.handle = h
		r.stored = false
	})
}

func (r *memberReport) setPartitions(ctx context.Context, partitions roster.Filter) {
	r.update(ctx, func() {
		r.stored = r.stored && partitions == r.value.Partitions
		r.value.Partitions = partitions
	})
}

func (r *memberReport) sendHeartbeats(ctx context.Context, interval time.Duration) {
	for began := time.Now(); sleep(ctx, max(interval-time.Since(began), writeDelay)) == nil; {
		began = time.Now()
		r.update(ctx, func() { r.stored = false })
	}
}

// update calls change, and then writes the report unless it is stored.
func (r *memberReport) update(ctx context.Context, change func()) {
	select {
	case r.writing <- struct{}{}:
		defer func() { <-r.writing }()
	case <-ctx.Done():
		return
	}
	if change(); r.stored || r.handle == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	r.value.Heartbeat++
	r.stored = WriteValue(ctx, r.handle, roster.Encode(r.value)) == nil
}

// A wakeup ends the sleep of one goroutine early. A signal is kept until that goroutine sleeps.
type wakeup chan struct{}

func newWakeup() wakeup { return make(wakeup, 1) }

func (w wakeup) signal() {
	select {
	case w <- struct{}{}:
	default:
	}
}

// sleep waits for a signal, for d, or until ctx ends.
func (w wakeup) sleep(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-w:
	case <-timer.C:
	case <-ctx.Done():
	}
}

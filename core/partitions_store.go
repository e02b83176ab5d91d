package core

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/distlock/distlock-go/core/internal/roster"
	"github.com/distlock/distlock-go/core/internal/wait"
)

// A groupStore makes the requests of one member of a PartitionGroup. It needs only TryAcquire and values, so
// groups work on every backend, and need no connection to wait on. Inspect would not do: files show only 14
// readers, and PostgreSQL opens a connection for each call.
//
// Beside the lock of each partition, a group has these internal locks:
//
//   - group:KEY is held only for a write. Its value is the roster.Roster.
//   - member:KEY:ID is held for as long as that member lives. Its value is the member's roster.Report.
//   - failures:KEY2 is held only for a write. Its value is the roster.Failures of one partition.
type groupStore struct {
	groupTimes

	group      *PartitionGroup
	key        string      // see internalKey
	hash       roster.Hash // of the name
	rosterLock Lock

	lease         time.Duration // of the provider, or 0
	watchedLeases bool          // see driver.Config.WatchedLeases
}

func newGroupStore(g *PartitionGroup) *groupStore {
	s := &groupStore{group: g, key: internalKey(g.name), hash: roster.HashOf(g.name)}
	s.rosterLock = g.locks.NewLock(internalPrefix + "group:" + s.key)
	s.groupTimes = newGroupTimes(0)
	if e, ok := engineOf(s.rosterLock); ok {
		s.lease, s.watchedLeases = e.Expiry()
		s.groupTimes = newGroupTimes(e.WriteInterval())
	}
	return s
}

// expirySpread is how much later than its member's lock a partition of a dead process may become free. Each hold
// is renewed at its own time, and the timers of watched leases start a few seconds apart.
func (s *groupStore) expirySpread() time.Duration { return s.lease/3 + 4*s.rosterInterval }

func (s *groupStore) memberLock(id int) Lock {
	return s.group.locks.NewLock(internalPrefix + "member:" + s.key + ":" + strconv.Itoa(id))
}

func (s *groupStore) tryMemberLock(ctx context.Context, id int) (Handle, error) {
	ctx, cancel := context.WithTimeout(ctx, s.requestTimeout)
	defer cancel()
	return tryBriefly(ctx, s.memberLock(id))
}

// tryPartition tries the lock of a partition. The try counts as a part of a wait, and its context gets no
// deadline. So it never ends a hold by a server's clock, just like the wait of Elect.
func (s *groupStore) tryPartition(ctx context.Context, p partition) (Handle, error) {
	ctx, cancel := context.WithCancel(wait.With(ctx, wait.Settings{WaitFollows: true, Probe: true}))
	defer cancel()
	limit := time.AfterFunc(s.requestTimeout, cancel)
	h, err := s.group.locks.NewLock(s.group.lockName(p.name)).TryAcquire(ctx)
	if !limit.Stop() && errors.Is(err, context.Canceled) {
		err = &BackendError{Class: Unreachable, Err: fmt.Errorf("no reply within %v", s.requestTimeout)}
	}
	return h, err
}

// readStored returns the value of an internal lock of a group.
func readStored[T roster.Stored](ctx context.Context, s *groupStore, lock Lock) (v T, err error) {
	value, err := ReadValue(ctx, Within(lock, s.requestTimeout))
	if err != nil {
		return v, err
	}
	return decodeStored[T](value.Text)
}

func decodeStored[T roster.Stored](text string) (T, error) {
	v, err := roster.Decode[T](text)
	if err != nil {
		return v, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return v, nil
}

// updateStored changes the value of an internal lock of a group, and returns the result. After an error the change
// may have been stored, so it must do no harm twice. The error matches ErrNotAcquired if the lock was busy for rosterInterval.
func updateStored[T roster.Stored](ctx context.Context, s *groupStore, lock Lock, change func(*T)) (v T, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.requestTimeout)
	defer cancel()
	update := func(text string) (_ string, err error) {
		if v, err = decodeStored[T](text); err != nil {
			return "", err
		}
		change(&v)
		return roster.Encode(v), nil
	}
	done, err := swapValue(ctx, lock, nil, update)
	if !done {
		err = updateValue(ctx, lock, s.pollBriefly, update)
	}
	return v, err
}

// pollBriefly is an acquireFunc that repeats its try for rosterInterval. A wait would cost each member another
// connection to PostgreSQL, and a waiter that has died may be granted the lock.
func (s *groupStore) pollBriefly(ctx context.Context, lock Lock) (Handle, error) {
	began := time.Now()
	for pause := s.rosterInterval / 50; ; pause = min(2*pause, s.rosterInterval/3) {
		h, err := tryBriefly(ctx, lock)
		if !errors.Is(err, ErrNotAcquired) || time.Since(began) >= s.rosterInterval || sleep(ctx, rand.N(pause)) != nil {
			return h, err
		}
	}
}

// countFailure returns the pause after a failure of a partition. The count is stored, because each failure may be
// on another member. If the backend fails too, the pause is that of a first failure.
func (s *groupStore) countFailure(ctx context.Context, p partition) time.Duration {
	lock := s.group.locks.NewLock(internalPrefix + "failures:" + internalKey(s.group.lockName(p.name)))
	failures, _ := updateStored(ctx, s, lock, func(f *roster.Failures) { f.Add(time.Now()) })
	return failures.Pause()
}

// reportProblem tells the observer or the default log of a problem of the group or the partition with that name.
func (s *groupStore) reportProblem(ctx context.Context, message, name string, err error) {
	defaultLogOf(s.rosterLock).Problem(ctx, slog.LevelWarn, message, name, "err", err)
	s.observe(ctx, Event{Type: EventDegraded, Kind: KindLock, Name: name, Err: fmt.Errorf("%s: %w", message, err)})
}

func (s *groupStore) observe(ctx context.Context, ev Event) {
	if e, ok := engineOf(s.rosterLock); ok {
		e.Observe(ctx, ev)
	}
}

// A lastingProblem reports the errors of a step that a member repeats: when they have lasted for requestTimeout,
// once a minute from then on, and their end. One goroutine uses it.
type lastingProblem struct {
	store           *groupStore
	problem, solved string // the messages

	since      time.Time // when the first step in a row that has failed began; zero after a success
	reportedAt time.Time // zero if nothing was reported since then
}

// record takes the result of a step that began at that time, and reports whether the problem has lasted.
func (p *lastingProblem) record(ctx context.Context, began time.Time, err error) (lasted bool) {
	name := p.store.group.name
	if err == nil {
		if !p.reportedAt.IsZero() {
			defaultLogOf(p.store.rosterLock).Resolved(ctx, p.problem, p.solved, name)
			p.store.observe(ctx, Event{Type: EventRecovered, Kind: KindLock, Name: name})
		}
		p.since = time.Time{}
		p.reportedAt = time.Time{}
		return false
	}
	if p.since.IsZero() {
		p.since = began
	}
	lasted = time.Since(p.since) >= p.store.requestTimeout
	if lasted && time.Since(p.reportedAt) >= time.Minute {
		p.reportedAt = time.Now()
		p.store.reportProblem(ctx, p.problem, name, withoutName(err))
	}
	return lasted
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

// sleep waits for a signal, for d, or until ctx ends. It reports whether ctx is still alive.
func (w wakeup) sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-w:
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

package haproxytest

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

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/distlock"
	"github.com/distlock/distlock-go/internal/verify/history"
)

// The locks for which all clients of a service compete.
const (
	leaderLock = "leader" // held until it is lost
	busyLock   = "busy"   // held briefly, and awaited again
	triedLock  = "tried"  // held briefly, and tried again
)

const (
	clientsPerService = 4
	briefly           = 200 * time.Millisecond
)

// A service is several clients with the same URL, each on its own machine.
type service struct {
	setting
	t        *testing.T
	machines []*machine
	stop     func() // returns when all holds have ended

	mu    sync.Mutex
	holds []*hold // in the order of their grants
}

// A hold is what a client saw of one grant. Its times are those of history.Now.
type hold struct {
	lock    string
	client  int
	token   uint64
	called  int64
	granted int64
	valid   int64 // when the handle last reported holding the lock, or called; the hold may have ended at any later time
	ended   int64 // when the client had released it or knew of its loss; 0 before
	died    int64 // when the client's machine died during the hold, or 0
	lost    bool  // no release has succeeded
}

func startService(t *testing.T, proxy string, how setting) *service {
	ctx, cancel := context.WithCancel(t.Context())
	var actors sync.WaitGroup
	s := &service{setting: how, t: t, stop: func() {
		cancel()
		actors.Wait()
	}}
	for client := range clientsPerService {
		m := newMachine(t, proxy)
		s.machines = append(s.machines, m)
		var p core.Provider
		await(t, "HAProxy leads to the primary", func() bool {
			var err error
			p, err = distlock.Open(ctx, fmt.Sprintf(how.urlFormat, m.listener.Addr()))
			require.True(t, err == nil || core.Retryable(err), err)
			return err == nil
		})
		t.Cleanup(func() {
			s.stop()
			_ = p.Close()
		})
		actors.Go(func() { s.compete(ctx, client, p.NewLock(leaderLock).Acquire, time.Hour) })
		actors.Go(func() { s.compete(ctx, client, p.NewLock(busyLock).Acquire, briefly) })
		actors.Go(func() { s.compete(ctx, client, p.NewLock(triedLock).TryAcquire, 3*briefly) })
	}
	return s
}

// compete acquires a lock again and again, and holds it for that long.
func (s *service) compete(ctx context.Context, client int, acquire func(context.Context) (core.Handle, error), length time.Duration) {
	for ; ctx.Err() == nil; time.Sleep(briefly + rand.N(briefly)) {
		called := history.Now()
		handle, err := acquire(ctx)
		if err != nil {
			expected := ctx.Err() != nil || errors.Is(err, core.ErrNotAcquired) || core.Retryable(err)
			assert.True(s.t, expected, "%s: an outage is reported as %v", s.name, err)
			continue
		}
		s.mu.Lock()
		h := &hold{lock: handle.Name(), client: client, token: handle.Token(), called: called, granted: history.Now()}
		s.holds = append(s.holds, h)
		s.mu.Unlock()
		valid := watch(ctx, handle, length)
		err = handle.Release(ctx)
		s.mu.Lock()
		h.valid = max(valid, called)
		h.ended = history.Now()
		h.lost = err != nil
		s.mu.Unlock()
	}
}

// watch returns the last time at which the handle reported holding its lock, or 0. A busy machine can only make that
// earlier.
func watch(ctx context.Context, handle core.Handle, length time.Duration) (valid int64) {
	for end := time.Now().Add(length); ; time.Sleep(10 * time.Millisecond) {
		now := history.Now()
		if handle.Err() != nil {
			return valid
		}
		valid = now
		if ctx.Err() != nil || time.Now().After(end) {
			return valid
		}
	}
}

// find returns the client of a hold that matches, or nobody.
func (s *service) find(matches func(*hold) bool) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.IndexFunc(s.holds, matches); i >= 0 {
		return s.holds[i].client
	}
	return nobody
}

const nobody = -1

// awaitService waits until each client but the dead one has got the busy lock again, and the other locks have had a
// living holder. It returns the leader.
func (s *service) awaitService(since int64, dead int) (leader int) {
	for client := range clientsPerService {
		await(s.t, fmt.Sprintf("%s: client %d gets the busy lock", s.name, client), func() bool {
			return client == dead || s.find(func(h *hold) bool { return h.lock == busyLock && h.client == client && h.called > since }) != nobody
		})
	}
	await(s.t, s.name+": a try succeeds", func() bool {
		return s.find(func(h *hold) bool { return h.lock == triedLock && h.called > since }) != nobody
	})
	await(s.t, s.name+": there is a leader", func() bool {
		leader = s.find(func(h *hold) bool { return h.lock == leaderLock && h.ended == 0 && h.client != dead })
		return leader != nobody
	})
	return leader
}

// kill lets the machine of a client die. Its handles stay, as those of a process that is cut off.
func (s *service) kill(client int) {
	s.machines[client].die()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, h := range s.holds {
		if h.client == client && h.ended == 0 {
			h.died = history.Now()
		}
	}
}

// holdsOf returns the holds of one lock. The service has stopped.
func (s *service) holdsOf(lock string) []*hold {
	return slices.DeleteFunc(slices.Clone(s.holds), func(h *hold) bool { return h.lock != lock })
}

// check gives the history of each lock to the checker, without the holds that are excused. A handle gets no
// time to learn of a loss.
func (s *service) check(excused func(*hold) bool) {
	for _, lock := range []string{leaderLock, busyLock, triedLock} {
		var ops []history.Op
		for i, h := range slices.DeleteFunc(s.holdsOf(lock), excused) {
			actor := uint64(i + 1)
			end := history.Op{Actor: actor, Action: history.Release, Call: h.valid, Return: h.ended, Outcome: history.OK}
			if h.lost {
				end.Action = history.Lost
			}
			ops = append(ops, history.Op{Actor: actor, Action: history.Acquire, Call: h.called, Return: h.granted, Outcome: history.OK, Token: h.token}, end)
		}
		history.Require(s.t, history.Object{Name: s.name + ": " + lock, Kind: history.Lock, Tokens: history.Increasing}, ops)
	}
}

// measure returns how often a lock was granted in that time while another handle reported holding it, and the longest
// time in which none on a living machine did.
func (s *service) measure(lock string, during span) (overlaps int, vacant time.Duration) {
	var heldUntil, usedUntil int64
	for _, h := range s.holdsOf(lock) {
		if during.contains(h.granted) {
			vacant = max(vacant, time.Duration(h.granted-max(usedUntil, during.began)))
			if h.granted < min(heldUntil, h.valid) {
				overlaps++
			}
		}
		heldUntil = max(heldUntil, h.valid)
		usedUntil = max(usedUntil, cmp.Or(h.died, h.valid))
	}
	return overlaps, vacant.Round(100 * time.Millisecond)
}

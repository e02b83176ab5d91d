package server

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core/driver"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// An exportSweeper removes the guards of exported holds, such as those of core.HoldFor, when their time has ended.
// Nobody releases such a hold, and its guard has no TTL; see guarded.lua.
//
// The guards are listed in one sorted set of the namespace, the index. Each request that adds to the index
// reserves twice as many ended entries as it may add, so guards are removed at least as fast as they are made.
// A provider works on the index until its own holds have ended, and at each sweep. So later processes remove
// what an earlier one has left. All of this runs in the background.
//
// The index is only a hint: sweep.lua reads the guard itself, and leaves a hold that lasts. So nothing here can
// end a hold, whatever is lost or repeated, and however the clocks of a cluster differ. If a process dies before
// it has listed a guard, the scan of Provider.sweep finds that guard.
type exportSweeper struct {
	provider *Provider
	wake     chan struct{} // ends the sleep of run

	mu       sync.Mutex
	running  bool            // the goroutine of run exists
	unlisted []exportedGuard // not yet in the index
	lastEnd  time.Time       // when the last of this provider's exported holds ends
}

// An exportedGuard is the key of a guard, and a time that is not before the end of its hold.
type exportedGuard struct {
	key string
	end time.Time
}

const (
	listBatch   = 200                    // how many guards one script adds
	reserveFor  = time.Minute            // after which an entry that was reserved and not removed is due again
	listPause   = 100 * time.Millisecond // collects the exports of a busy provider into one request
	removePause = time.Second            // the shortest sleep without a new export
	retryPause  = reserveFor / 10        // after a round that has failed
	maxUnlisted = 100_000                // while the index cannot be written; further guards are left to the scan
)

// add lists the guard of a hold that ends within lease.
func (s *exportSweeper) add(key string, lease time.Duration) {
	end := time.Now().Add(lease)
	s.mu.Lock()
	if len(s.unlisted) < maxUnlisted {
		s.unlisted = append(s.unlisted, exportedGuard{key, end})
	}
	if end.After(s.lastEnd) {
		s.lastEnd = end
	}
	s.mu.Unlock()
	s.start()
}

// start makes sure that a round begins soon.
func (s *exportSweeper) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running {
		driver.Signal(s.wake)
		return
	}
	s.running = true
	s.provider.background.Go(s.run)
}

// run is the sweeper's goroutine. Each round lists the guard keys of newly exported holds in an index at the
// server, and removes those whose holds have ended. run returns when all of this provider's guards are listed
// and their holds have ended. After Close it waits neither for holds to end, nor to retry a failed round.
func (s *exportSweeper) run() {
	const minWorkTime = sweepTime / 2
	untilClose := s.provider.engine.Context()
	began := time.Now()
	for {
		roundBegan := time.Now()
		untilDue, failed := s.round()

		// If more guards are due already, the next round follows at once. Close waits for this goroutine, so it
		// cuts that work short, but not before minWorkTime: a process that closes right away must remove some
		// guards too.
		backlog := untilDue == 0 && !failed
		hasTime := untilClose.Err() == nil || time.Since(began) < minWorkTime
		if backlog && hasTime {
			continue
		}
		if s.stopIfDone(roundBegan, failed) { // This is also the exit after Close.
			return
		}
		if failed {
			_ = driver.Sleep(untilClose, retryPause)
		} else {
			s.waitForWork(untilClose, untilDue)
		}
	}
}

// waitForWork sleeps until there is a new export, the next entry of the index is due, or ctx ends.
func (s *exportSweeper) waitForWork(ctx context.Context, untilDue time.Duration) {
	if driver.Sleep(ctx, listPause) != nil {
		return
	}
	select {
	case <-s.wake:
	case <-time.After(max(untilDue, removePause)):
	case <-ctx.Done():
	}
}

// stopIfDone decides after a round whether the sweeper's goroutine ends, and records that.
func (s *exportSweeper) stopIfDone(roundBegan time.Time, failed bool) (done bool) {
	closing := s.provider.engine.Context().Err() != nil
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unlisted) > 0 {
		done = closing && failed // Close waits for the listing of guards, but not for a retry.
	} else {
		allHoldsEnded := !roundBegan.Before(s.lastEnd.Add(removePause))
		done = closing || allHoldsEnded
	}
	s.running = !done
	return done
}

// round adds the guards of newly exported holds to the index at the server, in parallel batches, and removes guards
// whose holds have ended. It returns the time until the next entry is due, or reserveFor if the index is empty.
func (s *exportSweeper) round() (untilDue time.Duration, failed bool) {
	s.mu.Lock()
	batches := slices.Collect(slices.Chunk(s.unlisted, listBatch))
	s.unlisted = nil
	s.mu.Unlock()
	if len(batches) == 0 {
		batches = append(batches, nil) // An empty batch still removes guards.
	}

	ctx, cancel := context.WithTimeout(context.Background(), s.provider.opts.Timeout)
	defer cancel()
	waits := make([]time.Duration, len(batches))
	errs := make([]error, len(batches))
	var all sync.WaitGroup
	for i, batch := range batches {
		all.Go(func() {
			waits[i], errs[i] = s.listAndRemove(ctx, batch)
			if errs[i] != nil {
				s.putBack(batch)
			}
		})
	}
	all.Wait()
	return slices.Min(waits), errors.Join(errs...) != nil
}

// putBack keeps a batch that may not be in the index for the next round, as far as there is room.
func (s *exportSweeper) putBack(batch []exportedGuard) {
	s.mu.Lock()
	defer s.mu.Unlock()
	room := maxUnlisted - len(s.unlisted)
	s.unlisted = append(s.unlisted, batch[:min(len(batch), room)]...)
}

// listAndRemove adds a batch of guards to the index, a sorted set by the end of their holds. The same script reserves
// entries that are due, which hides them from other processes for reserveFor, and their guards are then removed.
// It returns the time until the next entry is due. An error means that the batch may not be in the index.
func (s *exportSweeper) listAndRemove(ctx context.Context, batch []exportedGuard) (untilDue time.Duration, err error) {
	const (
		maxReserved    = 2 * listBatch // so that guards are removed faster than they are added
		roundingMillis = 2             // Both our times and the server's are truncated.
	)
	p := s.provider
	index := p.opts.Namespace + ":sweep:{exports}"
	args := []any{maxReserved, reserveFor.Milliseconds()}
	for _, guard := range batch {
		args = append(args, guard.key, time.Until(guard.end).Milliseconds()+roundingMillis)
	}
	call := p.Servers.Script(p.Constants.Unguarded("sweep_reserve"), []string{index, script.ScratchKey(index)}, args...)
	if err := p.Servers.Call(ctx, call); err != nil {
		return 0, err
	}

	reply := call.Reply()
	reservedUntil := reply.Int(0)
	millisUntilDue := reply.Int(1)
	reserved := reply.List(2)
	s.remove(ctx, index, reservedUntil, reserved)
	if len(reply) == 0 || millisUntilDue < 0 { // The index is empty.
		return reserveFor, nil
	}
	return time.Duration(millisUntilDue) * time.Millisecond, nil
}

// remove deletes the guards that this process has reserved from the index, unless their holds still last, and then
// the index entries of the guards that are gone. Errors are ignored, because an entry that stays is due again at
// reservedUntil, a time of the server.
func (s *exportSweeper) remove(ctx context.Context, index string, reservedUntil int64, reserved wire.Reply) {
	if len(reserved) == 0 {
		return
	}
	p := s.provider
	var guards []string
	for i := range reserved {
		guards = append(guards, reserved.Text(i))
	}
	_, gone, _ := p.removeGuards(ctx, guards)
	args := []any{reservedUntil}
	for _, guard := range gone {
		args = append(args, guard)
	}
	_ = p.Servers.Call(ctx, p.Servers.Script(p.Constants.Unguarded("sweep_finish"), []string{index}, args...))
}

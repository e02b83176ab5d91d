package server

import (
	"context"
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
// claims twice as many ended entries as it may add, so guards are removed at least as fast as they are made.
// A provider works on the index until its own holds have ended, and at each sweep. So later processes remove
// what an earlier one has left. All of this runs in the background.
//
// The index is only a hint: sweep.lua reads the guard itself, and leaves a hold that lasts. So nothing here can
// end a hold, whatever is lost or repeated, and however the clocks of a cluster differ. If a process dies before
// it has listed a guard, the scan of Provider.sweep finds that guard.
type exportSweeper struct {
	p    *Provider
	wake chan struct{} // ends the sleep of run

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
	claimTime   = time.Minute            // after which an entry that was claimed and not removed is due again
	listPause   = 100 * time.Millisecond // collects the exports of a busy provider into one request
	removePause = time.Second            // the shortest sleep without a new export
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
	s.p.background.Go(s.run)
}

// run makes rounds until the provider has nothing to list or to wait for, and no entry is due. Close waits
// for it, so after Close it only lists what is left. It goes on removing only in its first half second, which
// is the share of a short-lived process.
func (s *exportSweeper) run() {
	open := s.p.engine.Context()
	for began := time.Now(); ; {
		sent := time.Now()
		next, failed := s.round()
		backlog := next == 0 && !failed
		mayGoOn := open.Err() == nil || time.Since(began) < sweepTime/2
		if backlog && mayGoOn {
			continue
		}
		if s.stopIfDone(sent, failed) {
			return
		}
		if failed {
			_ = driver.Sleep(open, claimTime/10)
		} else if driver.Sleep(open, listPause) == nil {
			select {
			case <-s.wake:
			case <-time.After(max(next, removePause)):
			case <-open.Done():
			}
		}
	}
}

// stopIfDone reports whether run ends after a round that began at the time sent.
func (s *exportSweeper) stopIfDone(sent time.Time, failed bool) bool {
	closing := s.p.engine.Context().Err() != nil
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.unlisted) > 0 {
		s.running = !closing || !failed
	} else {
		s.running = !closing && sent.Before(s.lastEnd.Add(removePause))
	}
	return !s.running
}

// round lists all new guards, and removes ended ones. It returns the time until the next entry is due, which
// is at most claimTime if the index is empty.
func (s *exportSweeper) round() (next time.Duration, failed bool) {
	s.mu.Lock()
	batches := slices.Collect(slices.Chunk(s.unlisted, listBatch))
	s.unlisted = nil
	s.mu.Unlock()
	if len(batches) == 0 {
		batches = append(batches, nil)
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.p.opts.Timeout)
	defer cancel()
	waits := make([]time.Duration, len(batches))
	var all sync.WaitGroup
	for i, batch := range batches {
		all.Go(func() {
			var err error
			if waits[i], err = s.listAndRemove(ctx, batch); err != nil {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.unlisted = append(s.unlisted, batch[:min(len(batch), maxUnlisted-len(s.unlisted))]...)
				failed = true
			}
		})
	}
	all.Wait()
	return slices.Min(waits), failed
}

// listAndRemove is the part of a round for one batch. An error means that the batch may not be listed.
func (s *exportSweeper) listAndRemove(ctx context.Context, batch []exportedGuard) (next time.Duration, err error) {
	p := s.p
	index := p.opts.Namespace + ":sweep:{exports}"
	args := []any{2 * listBatch, claimTime.Milliseconds()}
	for _, guard := range batch {
		args = append(args, guard.key, time.Until(guard.end).Milliseconds()+2) // The server's times are rounded too.
	}
	claim := p.Servers.Script(p.Constants.Unguarded("sweep_claim"), []string{index, script.ScratchKey(index)}, args...)
	if err := p.Servers.Call(ctx, claim); err != nil {
		return 0, err
	}
	reply := claim.Reply()
	s.remove(ctx, index, reply.Int(0), reply.List(2))
	if len(reply) == 0 || reply.Int(1) < 0 {
		return claimTime, nil
	}
	return time.Duration(reply.Int(1)) * time.Millisecond, nil
}

// remove removes the guards of a claim and their entries. What fails is due again at the end of the claim.
func (s *exportSweeper) remove(ctx context.Context, index string, claimEnd int64, claimed wire.Reply) {
	if len(claimed) == 0 {
		return
	}
	p := s.p
	var guards []string
	for i := range claimed {
		guards = append(guards, claimed.Text(i))
	}
	_, gone, _ := p.removeGuards(ctx, guards)
	args := []any{claimEnd}
	for _, guard := range gone {
		args = append(args, guard)
	}
	_ = p.Servers.Call(ctx, p.Servers.Script(p.Constants.Unguarded("sweep_finish"), []string{index}, args...))
}

package torture

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/distlock/distlock-go/internal/verify/history"
)

// partition cuts a process that is in a critical section off from its servers, until its holds must
// have ended and others have had time to acquire. Then it reconnects the process.
func (c *controller) partition() error {
	if err := c.withVictim(true, c.partitionVictim); err != nil {
		return fmt.Errorf("cut off a worker: %w", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.report.CutOffs++
	return nil
}

// partitionVictim partitions one process. If only is set and the process has left all critical
// sections, it returns errLeftSection. Holders stay in their critical sections until the partition
// ends: see worker.checkPartition.
func (c *controller) partitionVictim(a *actorRange, only bool) error {
	master := c.arenas[0]
	join := a.route.partition(c.backend.partitionsAll)
	since := history.Now() // Requests from now on get no reply.
	for i := range a.actors {
		master.CutOff[a.first+i].Store(since)
	}
	defer func() {
		for i := range a.actors {
			master.ReconnectedAt[a.first+i].Store(history.Now())
			master.CutOff[a.first+i].Store(0)
		}
		join()
	}()
	time.Sleep(time.Millisecond) // Holders that were leaving have left.
	if only && c.inside()&a.mask() == 0 {
		return errLeftSection
	}
	time.Sleep(c.backend.maxSilence)
	c.awaitHandles(a, since)
	if c.backend.holdsLocks != nil && rand.IntN(2) == 0 {
		c.awaitSessionsEnded(a)
	} else if c.backend.killSessions != nil {
		if err := c.backend.killSessions(a.cmd.Process.Pid); err != nil {
			return err
		}
	}
	time.Sleep(c.backend.maxIdle/2 + rand.N(c.backend.maxIdle/2))
	return nil
}

// awaitSessionsEnded waits until the server has freed the locks of a silent process. Otherwise it records a failure.
func (c *controller) awaitSessionsEnded(a *actorRange) {
	pid := a.cmd.Process.Pid
	// A server that is shutting down must get no new connections.
	if !c.await(c.serversHealthy, func() bool { return c.serversHealthy() && !c.backend.holdsLocks(pid) }) {
		c.arenas[0].Failed.Add(fmt.Errorf("the server has not ended the silent sessions of the pid %d within %v", pid, c.Patience))
	}
}

// awaitHandles waits until all holders of a process have checked their handles, which may take a
// while on a busy machine.
func (c *controller) awaitHandles(a *actorRange, since int64) {
	for deadline := time.Now().Add(c.backend.maxSilence); time.Now().Before(deadline); time.Sleep(tick) {
		wanted := c.inside() & a.mask()
		for i := range a.actors {
			if c.arenas[0].CutOffChecked[a.first+i].Load() == since {
				wanted &^= 1 << (a.first + i)
			}
		}
		if wanted == 0 {
			return
		}
	}
}

// A partitionState is what a holder has seen of a partition of its process.
type partitionState struct {
	since   int64
	noticed timestamp
	over    bool // The hold must have ended.
}

// checkPartition reports whether the process is cut off from its servers. A holder then keeps
// working until the controller reconnects the process. Once the hold cannot have been renewed in
// time, its handle must report the loss, whether or not another process has acquired.
func (w *worker) checkPartition(s *section) bool {
	since := w.control().CutOff[s.actor].Load()
	if since == 0 {
		return false
	}
	if s.partition.since != since {
		s.partition = partitionState{since: since, noticed: w.lag.now()}
	}
	passed := history.Now() - since
	if w.Lease == 0 { // A timer reports the loss, so only the time in which the process could run counts.
		passed = w.lag.now().since(s.partition.noticed)
	}
	if s.partition.over || passed <= int64(w.maxSilence(s)) {
		return true
	}
	s.partition.over = true
	s.arena.Partitions.Add(1)
	if s.h.Err() == nil {
		s.arena.PartitionsUnnoticed.Add(1)
	}
	w.control().CutOffChecked[s.actor].Store(since)
	return true
}

// countPartitionOverlap counts a holder that was cut off for so long that a later holder has
// entered.
func (s *section) countPartitionOverlap() {
	if s.partition.over && s.ordered() && s.arena.MaxExclusiveToken.Load() > s.h.Token() {
		s.arena.PartitionOverlaps.Add(1)
	}
}

package torture

import (
	"fmt"
	"slices"

	"github.com/distlock/distlock-go/internal/verify/history"
	"github.com/distlock/distlock-go/internal/verify/judge"
)

// checkFailover implements backend.checkFailover. Without it, a process that does not follow its
// servers to a new address would be killed before anybody noticed, and its replacement would find
// them.
func (c *controller) checkFailover(move func() error) error {
	a := c.pick(false)
	defer a.mu.Unlock()
	served := func(since int64) (all bool) {
		return c.await(func() bool { return true }, func() bool {
			return !slices.ContainsFunc(c.shards(), func(shard []*judge.Arena) bool { return !a.served(shard, since) })
		})
	}
	if !served(history.Now()) { // The process must have connections to the old addresses.
		return errNoTarget
	}
	if err := move(); err != nil {
		return err
	}
	if !served(history.Now()) {
		c.arenas[0].Failed.Add(fmt.Errorf("a process that was running when a master was replaced has not acquired again for %v", c.Patience))
	}
	return nil
}

// shards returns the arenas, by the server that has their objects.
func (c *controller) shards() [][]*judge.Arena {
	var shards [][]*judge.Arena
	index := make(map[int]int)
	for i, o := range c.Objects {
		shard := c.backend.shard(o.Name)
		if _, ok := index[shard]; !ok {
			index[shard], shards = len(shards), append(shards, nil)
		}
		shards[index[shard]] = append(shards[index[shard]], c.arenas[i])
	}
	return shards
}

// served reports whether an actor of the range has acquired an object of the arenas since the given
// time.
func (s *actorRange) served(arenas []*judge.Arena, since int64) bool {
	for _, arena := range arenas {
		for actor := s.first; actor < s.first+s.actors; actor++ {
			if arena.EnteredBy[actor].Load() > since {
				return true
			}
		}
	}
	return false
}

package bucket

import (
	"errors"
	"sync"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/core/errclass"
)

// Conflicts notices that a server's reads and conditions disagree. A provider reads again after a lost swap, so on a sound
// server it does not keep losing with one version. The zero value is ready for use.
type Conflicts struct {
	mu    sync.Mutex
	byKey map[string]streak
}

// A streak is a series of lost swaps.
type streak struct {
	version     uint64 // that all have expected
	count       int
	first, last time.Time
}

const (
	streakCount = 10              // A streak is an error if it has more swaps than this,
	streakTime  = 3 * time.Second // and lasts longer than this.
	streakGap   = time.Minute     // A longer pause ends it.
	maxStreaks  = 4096
)

// Note counts a swap whose condition has failed. It returns a transient error if that keeps happening with one version.
func (c *Conflicts) Note(key string, version uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.byKey[key]
	if s.version != version || time.Since(s.last) > streakGap {
		s = streak{version: version, first: time.Now()}
	}
	s.count++
	s.last = time.Now()
	if c.byKey == nil || len(c.byKey) >= maxStreaks {
		c.byKey = make(map[string]streak)
	}
	c.byKey[key] = s
	if s.count <= streakCount || time.Since(s.first) <= streakTime {
		return nil
	}
	return errclass.New(core.NotReady, errors.New("the server keeps refusing a write, although reads show no change"),
		`remove any proxy that caches replies or changes ETags, and run "distlock doctor"`)
}

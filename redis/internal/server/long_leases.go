package server

import (
	"sync"
	"time"

	"github.com/distlock/distlock-go/redis/internal/script"
)

// maxLongLeases is the size of each generation of longLeases.
const maxLongLeases = 4096

// longLeases remembers the longest lease with which the provider has used an object, if that is longer
// than the provider's own. After an eviction a hold with that lease may still last, so a use of the
// object with a shorter lease must be held back for as long.
//
// An object is forgotten only if it is not used or renewed while maxLongLeases others are.
type longLeases struct {
	mu     sync.RWMutex
	recent map[string]time.Duration // by the key of the state
	older  map[string]time.Duration // the previous generation, dropped when recent is full
}

// note records a use of an object with that lease.
func (l *longLeases) note(state string, lease time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.recent[state] >= lease {
		return
	}
	lease = max(lease, l.older[state])
	if l.recent == nil || len(l.recent) == maxLongLeases {
		l.older = l.recent
		l.recent = make(map[string]time.Duration)
	}
	l.recent[state] = lease
}

// of returns the longest lease of an object, or 0.
func (l *longLeases) of(state string) time.Duration {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return max(l.recent[state], l.older[state])
}

// noteLease remembers that the object is used with the claimer's lease, if that is longer than the provider's.
func (c *Claimer) noteLease() {
	if c.lease <= c.provider.opts.Lease {
		return
	}
	if c.leaseKind == fixedTime {
		c.provider.fixedTimes.note(c.Keys[script.StateKey], c.lease)
	} else {
		c.provider.longLeases.note(c.Keys[script.StateKey], c.lease)
		c.provider.owners.outlast(c.lease)
	}
}

// longestLease returns the longest lease that a hold of the claimer's object is known to have.
func (c *Claimer) longestLease() time.Duration {
	state := c.Keys[script.StateKey]
	return max(c.lease, c.provider.longLeases.of(state), c.provider.fixedTimes.of(state))
}

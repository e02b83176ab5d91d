package record

import (
	"sync"
	"time"
)

// A recordCache has the latest records that this process has seen. A change that starts from a
// cached record needs no read: the swap fails if the record is outdated. The cache also exposes a
// read that returns an older version, which must not be trusted; see batchWriter.attemptOn.
//
// Evicting a record is safe: it costs a read, and restarts the timers of its leases.
type recordCache struct {
	limit   int
	mu      sync.Mutex
	records map[string]cachedRecord
}

// A cachedRecord is a record and the time at which it was known to be current.
type cachedRecord struct {
	Record
	at      time.Time
	timers  leaseTimers // never modified, only replaced
	traffic traffic

	previousAt time.Time // when the version that was cached before was known to be current, or zero
}

// replace stores a record that was current at that time.
func (c *cachedRecord) replace(r Record, at time.Time) {
	if r.Version > c.Version {
		c.previousAt = c.at
	}
	c.Record = r
	c.at = at
}

const maxCached = 4096

func (c *recordCache) get(key string) cachedRecord {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.records[key]
}

// put caches the result of a request that was sent at that time, unless the cache has a later record.
// An external write keeps the version. So an event that came within the same tick of the clock counts as later.
func (c *recordCache) put(key string, r Record, sent time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.records[key]
	seenAgainLater := old.Version == r.Version && old.at.Before(sent)
	if old.Version < r.Version || seenAgainLater {
		old.replace(r, sent)
		c.set(key, old)
	}
}

// putEvent caches the record of an event that has just come, unless the cache has a greater version.
func (c *recordCache) putEvent(key string, r Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.records[key]; old.Version <= r.Version {
		old.replace(r, time.Now())
		c.set(key, old)
	}
}

// observe sets the deadlines of the entries of s, and starts timers for leases that have none.
func (c *recordCache) observe(key string, s *state) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cached := c.records[key]; len(cached.timers)+len(s.entries) > 0 {
		lastLook := cached.previousAt
		if s.version > cached.Version {
			lastLook = cached.at
		}
		cached.timers = cached.timers.observe(s, lastLook, time.Now())
		c.set(key, cached)
	}
}

// updateTraffic lets f change the traffic of a record, and returns the result.
func (c *recordCache) updateTraffic(key string, f func(*traffic)) traffic {
	c.mu.Lock()
	defer c.mu.Unlock()
	cached := c.records[key]
	f(&cached.traffic)
	c.set(key, cached)
	return cached.traffic
}

// set stores a record, and makes room for it if the cache is full. The caller holds c.mu.
func (c *recordCache) set(key string, r cachedRecord) {
	if _, ok := c.records[key]; !ok && len(c.records) >= c.limit {
		c.evictOne()
	}
	c.records[key] = r
}

// evictOne removes a random record, if possible of an unused object, so that a stream of short-lived names does not
// keep restarting the lease timers of waiters. The caller holds c.mu.
func (c *recordCache) evictOne() {
	triesLeft := 32
	for key, cached := range c.records {
		triesLeft--
		knownFree := cached.Version != 0 && cached.Holder.Identity == ""
		if knownFree || len(cached.timers) == 0 || triesLeft == 0 {
			delete(c.records, key)
			return
		}
	}
}

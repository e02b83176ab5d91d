package server

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/distlock/distlock-go/core"
	"github.com/distlock/distlock-go/redis/internal/script"
	"github.com/distlock/distlock-go/redis/internal/wire"
)

// On a server that may evict, every script is guarded: see guarded.lua. That is enough for the
// volatile policies. An allkeys policy may evict any key, so such a server grants only if it has
// evicted nothing for a lease: a hold that was evicted before then has ended, because a renewal
// restores nothing without its guard.
//
// The provider reads the count of evicted keys with the settings. Once its longest lease has passed
// since the server first had that count, it passes the count to its scripts, which grant only if that is still the
// server's. So a reading that is late or lost only delays grants. But the count is that of one
// run of one server: a restart, a failover or a slot migration within a lease of an eviction is not
// covered, nor is a reset of the count or a change of the policy.

// evictionsMaxAge is how old the count may be when a script has found another one.
const evictionsMaxAge = 250 * time.Millisecond

// evictions is what is known of the evictions of a server with an allkeys policy.
type evictions struct {
	policy string    // "": the server need not hold back grants
	count  string    // evicted_keys; "" without a policy
	since  time.Time // not before the count last changed; zero: nothing was ever evicted
}

// evictionPolicy returns the policy of a server with this reply to INFO, or "" for noeviction.
func evictionPolicy(info string) string {
	if policy := infoField(info, "maxmemory_policy"); policy != "noeviction" {
		return policy
	}
	return ""
}

// mayEvict reports whether a server evicts when it is full. Some hosted ones report no limit.
func mayEvict(info string) bool {
	return evictionPolicy(info) != "" && infoField(info, "maxmemory") != "0"
}

// evictsAnyKey reports whether a policy also evicts keys without a TTL.
func evictsAnyKey(policy string) bool { return policy != "" && !strings.HasPrefix(policy, "volatile-") }

// watchEvictions returns what is known after a reply to INFO. If the count is new to the provider,
// it asks the server since when other processes have seen that count.
func (p *Provider) watchEvictions(last evictions, info string) evictions {
	e := evictions{policy: evictionPolicy(info), count: cmp.Or(infoField(info, "evicted_keys"), script.NoCount), since: last.since}
	if !mayEvict(info) || !evictsAnyKey(e.policy) || p.opts.AllowEviction {
		return evictions{}
	}
	if e.count != last.count {
		ctx, cancel := context.WithTimeout(p.engine.Context(), p.opts.Timeout)
		defer cancel()
		call := p.Servers.Script(p.Constants.Unguarded("evictions"), []string{p.opts.Namespace + ":evictions:" + infoField(info, "run_id")}, e.count)
		err := p.Servers.Call(ctx, call)
		e.since = time.Now()
		switch {
		case err != nil:
			e.count = script.NoCount // The next reading asks again.
		case call.Int() >= 0:
			e.since = e.since.Add(-time.Duration(call.Int()) * time.Millisecond)
		case last.count == "" || last.count == script.NoCount:
			e.since = time.Time{}
		}
	}
	return e
}

// holdsBack reports whether a hold may still last that a server has evicted before it had its count.
// The clocks of holders may be 1 % slower.
func (s *settingsCache) holdsBack(e evictions) bool {
	lease := time.Duration(s.longestLease.Load())
	return e.policy != "" && time.Since(e.since) < lease+lease/100
}

// noteLease makes servers hold back grants for at least that lease.
func (s *settingsCache) noteLease(lease time.Duration) {
	for old := s.longestLease.Load(); old < int64(lease) && !s.longestLease.CompareAndSwap(old, int64(lease)); {
		old = s.longestLease.Load()
	}
}

// evictionsOf returns what is known of the server of key. Of a server that has only just become
// a master of the cluster, nothing is: it holds back grants if any other one might.
func (s *settingsCache) evictionsOf(key string) evictions {
	master := s.p.Servers.Master(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.servers[master]; e != nil && !e.read.IsZero() {
		return e.evictions
	}
	for _, e := range s.servers {
		if e.evictions.policy != "" {
			return evictions{policy: e.evictions.policy, count: script.NoCount}
		}
	}
	return evictions{}
}

// Variant implements wire.Adapter.
func (s *settingsCache) Variant(c *wire.Call) wire.Variant {
	if !s.guarded.Load() {
		return wire.Variant{}
	}
	e := s.evictionsOf(c.Keys[script.StateKey])
	if s.holdsBack(e) {
		e.count = script.NoCount
	}
	return s.p.space.Guarded(c, e.count)
}

// holdBackEvent returns the event for the observer, if the first server has begun to hold back
// grants or the last one has stopped. The caller holds s.mu.
func (s *settingsCache) holdBackEvent() (ev core.Event, changed bool) {
	ev.Type = core.EventRecovered
	for _, e := range s.servers {
		if !e.outdated() && s.holdsBack(e.evictions) {
			ev = core.Event{Type: core.EventDegraded, Err: s.holdBackError(e.evictions)}
		}
	}
	changed, s.degraded = s.degraded != (ev.Err != nil), ev.Err != nil
	return ev, changed
}

func (s *settingsCache) holdBackError(e evictions) error {
	return s.p.explain(Evicting, "set maxmemory-policy to volatile-lru or noeviction, or accept two holders by "+core.Option("AllowEviction").String(),
		fmt.Errorf("maxmemory-policy is %s, so the server may have evicted a lock that is held; it grants nothing until it has evicted no key for %v",
			e.policy, time.Duration(s.longestLease.Load())))
}

// HeldBack returns why the server of key has replied that it grants nothing for so long. If that
// may be because the provider's count of evictions is outdated, the next acquire waits for a new
// one, and retry is true.
func (p *Provider) HeldBack(key string, left time.Duration) (retry bool, err error) {
	s := &p.settings
	e := s.evictionsOf(key)
	if e.policy == "" || left > script.EvictingFor {
		return false, p.explain(Restarted, "", fmt.Errorf("the server has been up for less than a lease and may have forgotten holds; it grants nothing for another %v", left))
	}
	return s.expire(key, evictionsMaxAge), s.holdBackError(e)
}

// refreshForWaiters reads the count of evictions again, if the server of key may hold back grants.
// The waiters in its queues send no acquire that would find out.
func (s *settingsCache) refreshForWaiters(key string) {
	maxAge := settingsInterval
	if s.guarded.Load() && s.evictionsOf(key).policy != "" {
		maxAge = evictionsMaxAge
	}
	s.refresh(key, maxAge)
}
